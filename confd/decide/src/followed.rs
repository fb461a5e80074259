//! Pure: Decides which instances a file follows during an error. `held_back.rs` applies this rule to the keys.
//!
//! The protection of a new route, tag or attribute may be in the input that fails. So a new or changed instance is admitted only
//! if it publishes the same as a *model*: an instance of its service that was up before the error. It is admitted whole or not
//! at all, because a wider route would take the requests of a route that was left out.

use catalog::record::{Record, State};
use catalog::route::{Access, Options, Route, Tls};

/// How much an instance must have in common with a model.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Likeness {
    Whole,
    /// Its tags and metadata may differ.
    Routes,
}

impl Likeness {
    /// A file that was never written has protected no tag or attribute, so it must not keep a served service from its new container.
    pub(crate) fn of(is_written: bool) -> Self {
        if is_written {
            Self::Whole
        } else {
            Self::Routes
        }
    }
}

/// Whether an instance may take the place of one of `accepted`, the instances of its service before the error.
///
/// `None` is a value that is no native record. Such layouts have only the instances that are up, and nothing but their address.
pub(crate) fn admits(
    accepted: &[Option<Record>],
    instance: Option<&Record>,
    likeness: Likeness,
) -> bool {
    accepted.iter().any(|model| match (model, instance) {
        (Some(model), Some(instance)) => {
            model.state == State::Up && is_like(model, instance, likeness)
        }
        (None, None) => true,
        _ => false,
    })
}

fn is_like(model: &Record, instance: &Record, likeness: Likeness) -> bool {
    let is_kept = |old: &Route| instance.routes.iter().any(|new| replaces(old, new));
    let is_known = |new: &Route| model.routes.iter().any(|old| replaces(old, new));
    let is_marked = |old: &str| instance.marked_paths().any(|new| old.starts_with(new));
    instance.name == model.name
        && model.marked_paths().all(is_marked)
        && instance.port_name == model.port_name
        && (likeness == Likeness::Routes
            || (instance.tags == model.tags && instance.meta == model.meta))
        && model.routes.iter().all(is_kept)
        && instance.routes.iter().all(is_known)
}

/// Whether `new` differs from `old` at most by protections that were added or changed. Those apply at once, so that a revoked
/// password stops working.
fn replaces(old: &Route, new: &Route) -> bool {
    if new.match_key() != old.match_key() || (old.owned_by.is_some() && new.owned_by.is_none()) {
        return false;
    }
    let (before, now) = (&old.options, &new.options);
    let keeps_protections = now.access.replaces(&before.access)
        && (now.tls == before.tls || now.tls == Tls::Required)
        && (now.rate_limit.is_some() || before.rate_limit.is_none())
        && (before.closed_parts.iter()).all(|part| now.closed_parts.contains(part));
    now.access.is_closed()
        || (keeps_protections && without_protections(new) == without_protections(old))
}

fn without_protections(route: &Route) -> Route {
    let options = Options {
        access: Access::Open,
        tls: Tls::default(),
        rate_limit: None,
        closed_parts: Vec::new(),
        ..route.options.clone()
    };
    Route {
        options,
        owned_by: None,
        ..route.clone()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// An instance of `web` that is up, with these fields.
    pub(crate) fn record(fields: &Value) -> Record {
        let mut record = json!({"version": 1, "id": "a", "instance": "a", "name": "web", "node": "here",
            "address": "10.0.0.1", "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": 80,
            "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {},
            "updated_at": ""});
        for (name, value) in fields.as_object().unwrap() {
            record[name] = value.clone();
        }
        Record::from_json(record.to_string().as_bytes()).unwrap()
    }

    fn admits(models: &[Option<Record>], instance: Option<&Record>) -> bool {
        super::admits(models, instance, Likeness::Whole)
    }

    fn is_admitted(model: &Value, instance: &Value) -> bool {
        admits(&[Some(record(model))], Some(&record(instance)))
    }

    #[test]
    fn an_instance_must_publish_the_same_as_a_model() {
        let route = |host: &str, path: &str| json!({"host": host, "path": path});
        let (root, admin) = (route("a.test", "/"), route("a.test", "/admin"));
        let lost = json!({"host": "a.test", "path": "/", "owned_by": "api"});
        let moved = json!({"id": "b", "instance": "b", "node": "there", "address": "10.0.0.2", "port": 81, "weight": 5,
            "updated_at": "later", "container": {"id": "c", "name": "c", "image": "web:2", "port": 80, "started_at": ""}});
        let plain = json!({});
        let tagged = json!({"tags": ["a"], "meta": {"host": "a.test"}});
        let marked = json!({"origin": {"protected_paths": ["/admin"]}});
        #[rustfmt::skip]
        let table = [
            ("another identity, address, image and time", &plain, &moved, true),
            ("a drained instance", &plain, &json!({"state": "draining"}), true),
            ("the same tags and metadata", &tagged, &tagged, true),
            ("a model that was starting", &json!({"state": "starting"}), &plain, false),
            ("a model that was down", &json!({"state": "down"}), &plain, false),
            ("a port that has become protected", &plain, &marked, true),
            ("a port that is no longer protected", &marked, &plain, false),
            ("another name", &plain, &json!({"name": "api"}), false),
            ("another port", &plain, &json!({"port_name": "9090"}), false),
            ("a new tag", &plain, &json!({"tags": ["public"]}), false),
            ("a missing tag", &json!({"tags": ["private"]}), &plain, false),
            ("new metadata", &plain, &json!({"meta": {"host": "a.test"}}), false),
            ("changed metadata", &tagged, &json!({"tags": ["a"], "meta": {"host": "b.test"}}), false),
            ("routes in another order", &json!({"routes": [root, admin]}), &json!({"routes": [admin, root]}), true),
            ("a first route", &plain, &json!({"routes": [root]}), false),
            ("another host", &json!({"routes": [root]}), &json!({"routes": [route("b.test", "/")]}), false),
            ("a new path", &json!({"routes": [root]}), &json!({"routes": [root, admin]}), false),
            ("a missing path", &json!({"routes": [root, admin]}), &json!({"routes": [root]}), false),
            ("a route that another service has taken", &json!({"routes": [root]}), &json!({"routes": [lost]}), true),
            ("a route that another service had", &json!({"routes": [lost]}), &json!({"routes": [root]}), false),
        ];
        for (case, model, instance, expected) in table {
            assert_eq!(is_admitted(model, instance), expected, "{case}");
        }
    }

    #[test]
    fn a_protection_may_be_added_or_changed_but_not_removed() {
        let with = |options: &Value| json!({"routes": [{"host": "a.test", "path": "/", "options": options}]});
        let password = |user: &str| json!({"auth": {"users": {user: "$apr1$Nrd0QJO5$76RXggrPkOZlfhQmzlMKQ0"}}});
        let (open, office) = (json!({}), json!({"allow": ["10.0.0.0/8"]}));
        let closed = json!(Access::closed("a typo"));
        let limit = json!({"rate_limit": {"requests": 1, "period_seconds": 1, "burst": 1}});
        let part =
            json!({"closed_parts": [{"host": "a.test", "path": "/admin", "options": closed}]});
        let login = json!({"forward_auth": {"host": "login", "port": 80, "uri": "/"}});
        let required = json!({"tls": "required"});
        for protection in [
            &password("ann"),
            &office,
            &login,
            &closed,
            &limit,
            &part,
            &required,
        ] {
            assert!(is_admitted(&with(&open), &with(protection)), "{protection}");
            assert!(
                is_admitted(&with(protection), &with(protection)),
                "{protection}"
            );
            assert!(
                !is_admitted(&with(protection), &with(&open)),
                "{protection}"
            );
        }
        #[rustfmt::skip]
        let table = [
            ("a revoked password", &password("ann"), &password("bob"), true),
            ("another allowlist", &office, &json!({"allow": ["192.0.2.0/24"]}), true),
            ("a password for an allowlist", &office, &password("ann"), false),
            ("a password for a closed route", &closed, &password("ann"), false),
            ("a closed route that has lost its options", &json!({"prefix": "/public"}), &closed, true),
            ("plain HTTP", &open, &json!({"tls": "optional"}), false),
            ("a missing path prefix", &json!({"prefix": "/public"}), &open, false),
            ("a protection beside a new header", &open, &json!({"allow": ["10.0.0.0/8"], "request_headers": {"a": "b"}}), false),
        ];
        for (case, model, instance, expected) in table {
            assert_eq!(
                is_admitted(&with(model), &with(instance)),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn beside_a_file_that_was_never_written_only_the_routes_must_stay() {
        let instance = |host: &str, version: &str| {
            record(&json!({"routes": [{"host": host, "path": "/"}], "meta": {"version": version}}))
        };
        let models = [Some(instance("a.test", "1"))];
        let is_admitted = |new: Record| super::admits(&models, Some(&new), Likeness::of(false));
        assert!(is_admitted(instance("a.test", "2")));
        assert!(!is_admitted(instance("b.test", "1")));
    }

    #[test]
    fn any_one_model_of_the_same_layout_is_enough() {
        let tagged = |tags: &[&str]| record(&json!({"tags": tags}));
        let models = [Some(tagged(&["a"])), Some(tagged(&["b"]))];
        assert!(admits(&models, Some(&tagged(&["b"]))));
        assert!(!admits(&models, Some(&tagged(&["a", "b"]))));
        assert!(!admits(&[], Some(&tagged(&[]))));
        assert!(admits(&[None], None));
        assert!(!admits(&models, None));
        assert!(!admits(&[None], Some(&tagged(&[]))));
    }
}
