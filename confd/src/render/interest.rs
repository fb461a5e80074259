//! Pure: The records that matter to a worker's proxy. It delivers only to its own instances, so most changes of a fleet's
//! records need no render.

use std::collections::BTreeSet;

use catalog::record::{Record, State};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Interest {
    node: String,
    /// The hosts of this node's routes and of the routes with a login, and the names of login services; in lower case.
    names: BTreeSet<String>,
}

impl Interest {
    pub(crate) fn new(node: &str, records: &[&Record]) -> Self {
        let mut names = BTreeSet::new();
        for record in records {
            for route in &record.routes {
                let login = route.options.forward_auth.as_ref();
                names.extend(login.map(|login| login.host.to_ascii_lowercase()));
                if login.is_some() || record.node == node {
                    names.insert(route.host.to_ascii_lowercase());
                }
            }
        }
        Self {
            node: node.to_owned(),
            names,
        }
    }

    /// Whether the pools of this node, or its status, may depend on a key with this value.
    pub(crate) fn covers(&self, value: &[u8]) -> bool {
        let Ok(record) = Record::from_json(value) else {
            return true;
        };
        let (routes, container) = (record.routes.iter(), record.container.as_ref());
        let mut names = (routes.clone().map(|route| &route.host))
            .chain([&record.name])
            .chain(container.map(|one| &one.name))
            .chain(container.and_then(|one| one.service.as_ref()));
        record.node == self.node
            // A drain waits for every proxy's confirmation.
            || matches!(record.state, State::Draining | State::Maintenance)
            || routes.clone().any(|one| one.options.forward_auth.is_some())
            || names.any(|name| self.names.contains(&name.to_ascii_lowercase()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn record(node: &str, name: &str, host: &str, fields: &Value) -> Vec<u8> {
        let route = json!({"host": host, "path": "/", "options": fields.get("options").unwrap_or(&json!({}))});
        let record = json!({"version": 1, "id": name, "instance": name, "name": name, "node": node, "address": "10.0.0.1",
            "addresses": [{"address": "10.0.0.1", "family": "ipv4"}], "port": 80, "proto": "tcp", "port_name": "80",
            "weight": 100, "priority": 10, "state": fields.get("state").unwrap_or(&json!("up")), "tags": [], "meta": {},
            "updated_at": "", "container": fields.get("container"), "protected_routes": [route]});
        record.to_string().into_bytes()
    }

    #[test]
    fn a_worker_ignores_only_records_that_cannot_change_its_pools() {
        let plain = json!({});
        let login =
            |host| json!({"options": {"forward_auth": {"host": host, "port": 80, "uri": "/"}}});
        let known = [
            record("here", "shop", "shop.test", &plain),
            record("there", "wiki", "wiki.test", &login("Gate")),
            record("there", "mail", "mail.test", &login("id.test")),
            record("there", "blog", "blog.test", &plain),
        ];
        let known = known.map(|value| Record::from_json(&value).unwrap());
        let interest = Interest::new("here", &known.each_ref());
        let container = |name, service| json!({"container": {"id": "1", "name": name, "service": service, "image": "", "port": 80, "started_at": ""}});
        for (node, name, host, fields, expected) in [
            ("there", "blog", "blog.test", &plain, false),
            ("there", "new", "new.test", &container("a", "b"), false),
            ("here", "new", "new.test", &plain, true),
            ("there", "rival", "shop.test", &plain, true),
            ("there", "rival", "wiki.test", &plain, true),
            ("there", "new", "new.test", &login("other"), true),
            ("there", "gate", "new.test", &plain, true),
            ("there", "new", "id.test", &plain, true),
            ("there", "new", "new.test", &container("gate", "b"), true),
            ("there", "new", "new.test", &container("a", "gate"), true),
            (
                "there",
                "blog",
                "blog.test",
                &json!({"state": "draining"}),
                true,
            ),
        ] {
            let found = interest.covers(&record(node, name, host, fields));
            assert_eq!(found, expected, "{node} {name} {host} {fields}");
        }
        assert!(interest.covers(b"no record"));
    }
}
