//! Tables for the rules of a worker. `w` is the worker, `w-2` another one and `m` a member.

use bytes::Bytes;
use catalog::fleet::{Host, Limits, Role};
use catalog::record::Record;
use catalog::route::{ForwardAuth, Protection, Route};
use serde_json::json;
use store_machine::reply::KeyValue;
use store_machine::request::{CompareTarget, DeleteRequest, KeyRange, PutRequest, RangeEnd, TxnOp};
use store_machine::revision::{LeaseId, Revision};

use super::keys::{LOCKS, Stored, below, check_read};
use super::leases::Leases;
use super::rights::Rights;

const ALLOWED: &str = "";

struct Fleet {
    hosts: Vec<Host>,
    pairs: Vec<KeyValue>,
}

impl Fleet {
    fn new() -> Self {
        let host = |(number, name, role): (u8, &str, Role)| Host {
            version: 1,
            id: format!("{number:02x}").repeat(16),
            name: name.to_owned(),
            role,
            address: [10, 0, 0, number].into(),
            port: 4380,
            certificate: String::new(),
            limits: Limits::default(),
            leaving: false,
            joined_at: number.to_string(),
        };
        let hosts = [
            (2, "w", Role::Worker),
            (3, "w-2", Role::Worker),
            (1, "m", Role::Member),
        ];
        Self {
            hosts: hosts.map(host).to_vec(),
            pairs: Vec::new(),
        }
    }

    fn limited(routes: &[&str], services: &[&str]) -> Self {
        let list = |all: &[&str]| all.iter().map(|one| (*one).to_owned()).collect();
        let mut fleet = Self::new();
        fleet.hosts[0].limits = Limits {
            routes: list(routes),
            services: list(services),
        };
        fleet
    }

    fn lease(&self, node: &str) -> LeaseId {
        let host = self
            .hosts
            .iter()
            .find(|host| host.name == node && host.role == Role::Worker);
        host.map_or(LeaseId(7), |host| Leases::of(host).id(7))
    }

    fn with_key(mut self, node: &str, key: &str, value: &str) -> Self {
        let revision = Revision(i64::try_from(self.pairs.len()).unwrap() + 1);
        self.pairs.push(KeyValue {
            key: key.to_owned().into(),
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            value: value.to_owned().into(),
            lease: self.lease(node),
        });
        self
    }

    fn with(self, record: &Record) -> Self {
        self.with_key(&record.node, &key(record), &record.to_json())
    }

    fn with_lock(self, node: &str, name: &str, service: &str) -> Self {
        self.with_key(node, &format!("{LOCKS}{name}"), &lock(service))
    }

    /// The keys whose revisions the write depends on. The rules see only the ranges that they asked for.
    fn decide(&self, write: &TxnOp) -> Result<Vec<(Bytes, CompareTarget)>, String> {
        let rights = Rights::new(&self.hosts[0].id, &self.hosts)?;
        let ranges = rights.ranges(&[write])?;
        let is_read = |pair: &&KeyValue| ranges.iter().any(|range| range.contains(&pair.key));
        let stored = Stored::new(self.pairs.iter().filter(is_read).cloned());
        let compares = rights.check(&[write], &stored)?.into_iter();
        Ok(compares.map(|one| (one.keys.start, one.target)).collect())
    }

    #[track_caller]
    fn check(&self, write: &TxnOp, expected: &str) {
        match self.decide(write) {
            Ok(_) => assert_eq!(expected, ALLOWED, "allowed: {write:?}"),
            Err(reason) => assert!(
                expected != ALLOWED && reason.contains(expected),
                "{reason}, expected {expected:?}"
            ),
        }
    }

    #[track_caller]
    fn put(&self, key: &str, value: &str, expected: &str) {
        self.check(&TxnOp::Put(put(key, value, self.lease("w"))), expected);
    }

    #[track_caller]
    fn register(&self, record: &Record, expected: &str) {
        self.put(&key(record), &record.to_json(), expected);
    }

    #[track_caller]
    fn delete(&self, key: &str, expected: &str) {
        let keys = KeyRange::single(key.to_owned().into());
        self.check(
            &TxnOp::Delete(DeleteRequest {
                keys,
                prev_kv: true,
            }),
            expected,
        );
    }
}

fn put(key: &str, value: &str, lease: LeaseId) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        lease,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    }
}

fn key(record: &Record) -> String {
    format!("/services/{}/{}", record.name, record.instance)
}

fn lock(service: &str) -> String {
    json!({"service": service}).to_string()
}

fn mark(record: &Record) -> String {
    let options = catalog::route::lock::digest(&record.routes[0]);
    json!({"owner": record.name, "options": options}).to_string()
}

/// A container at its own address.
fn record(node: &str, service: &str, routes: &[&str]) -> Record {
    let routes = Vec::from_iter(routes.iter().map(|text| Route::parse(text).unwrap()));
    let record = json!({
        "version": 1, "id": "id", "instance": format!("{node}-abc-80"), "name": service, "node": node,
        "address": "172.17.0.2", "addresses": [{"address": "172.17.0.2", "family": "ipv4"}], "port": 80,
        "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {},
        "routes": routes, "updated_at": "",
        "container": {"id": "abc", "name": "one", "image": "web", "port": 80, "started_at": "", "engine": "boot"},
    });
    serde_json::from_value(record).unwrap()
}

fn changed(mut record: Record, change: impl FnOnce(&mut Record)) -> Record {
    change(&mut record);
    record
}

fn with_login(record: Record, host: &str) -> Record {
    let login = ForwardAuth {
        host: host.to_owned(),
        port: 80,
        uri: "/".to_owned(),
        ..ForwardAuth::default()
    };
    changed(record, |one| {
        one.routes[0].options.access = Protection::Login(login).into();
    })
}

#[test]
fn a_read_must_lie_within_one_prefix_of_the_catalogue() {
    for (start, end, is_allowed) in [
        ("/services/", "/services0", true),
        ("/services/web/a", "", true),
        ("/muster/fleet/hosts/", "/muster/fleet/hosts0", true),
        ("/muster/fleet/settings", "", true),
        ("/muster/fleet/settings", "/muster/fleet/z", false),
        ("/services/", "/services1", false),
        ("/services/", "\0", false),
        ("/services-old", "/services0", false),
        ("/services", "", false),
        ("/muster/fleet/", "/muster/fleet0", false),
        ("/muster/fleet/invitations/a", "", false),
        ("/muster/agents/", "/muster/status0", false),
        ("/muster/certificates/served/a", "", false),
        ("/app/password", "", false),
    ] {
        let end = match end {
            "" => RangeEnd::Single,
            "\0" => RangeEnd::Open,
            end => RangeEnd::Before(end.into()),
        };
        let mut keys = KeyRange {
            start: start.into(),
            end,
        };
        assert_eq!(check_read(&mut keys).is_ok(), is_allowed, "{keys:?}");
    }
    let mut tree = KeyRange {
        start: "/services".into(),
        ..below("/services/")
    };
    assert_eq!((check_read(&mut tree), tree), (Ok(()), below("/services/")));
}

#[test]
fn keys_that_name_a_host_are_written_only_by_that_host() {
    let fleet = Fleet::new();
    let dns = |node: &str| {
        json!({"agent": "dns", "version": 1, "node": node, "program": "", "since": "", "revision": 1, "domains": [], "services": 0}).to_string()
    };
    for (key, value) in [
        ("/muster/agents/NODE", "{}"),
        ("/muster/status/dns/NODE/53", &dns("w")),
        ("/muster/overrides/node/NODE", "{}"),
        ("/muster/overrides/container/NODE/web", "{}"),
        (
            "/muster/routes/services/a.test/#NODE",
            &mark(&record("w", "web", &["a.test"])),
        ),
    ] {
        for (node, expected) in [
            ("w", ALLOWED),
            ("w-2", "not this host's"),
            ("m", "not this host's"),
        ] {
            fleet.put(&key.replace("NODE", node), value, expected);
            fleet.delete(&key.replace("NODE", node), expected);
        }
    }
    fleet.put("/muster/status/dns/w/53", &dns("m"), "its node must be w");
    fleet.put("/muster/overrides/node/w", "text", "not valid");
    for key in [
        "/muster/overrides/service/web",
        "/muster/policies/a",
        "/muster/fleet/hosts/w",
        "/muster/routes/traefik/a.test/",
        "/traefik/a",
    ] {
        fleet.put(key, "{}", "may not write");
        fleet.delete(key, "may not write");
    }
    let keys = below("/services/");
    fleet.check(
        &TxnOp::Delete(DeleteRequest {
            keys,
            prev_kv: false,
        }),
        "single keys",
    );
}

#[test]
fn a_status_may_not_offer_a_certificate_authority_or_another_hosts_address() {
    let common = r#""version":1,"node":"w","program":"","since":"","revision":1"#;
    for (proxy, expected) in [
        ("", ALLOWED),
        (r#""authority":"PEM""#, "run a proxy"),
        (r#""http":"10.0.0.9:80""#, "run a proxy"),
    ] {
        let resource =
            format!(r#"{{"name":"p","dest":"","state":"","revision":1,"proxy":{{{proxy}}}}}"#);
        let value =
            format!(r#"{{"agent":"confd",{common},"confdir":"","resources":[{resource}]}}"#);
        Fleet::new().put("/muster/status/confd/w/etc", &value, expected);
    }
    for (address, expected) in [("10.0.0.2", ALLOWED), ("10.0.0.1", "address of host m")] {
        let counts = r#""containers":0,"services":0,"instances":0,"pending":0"#;
        let value =
            format!(r#"{{"agent":"registrator",{common},{counts},"addresses":["{address}"]}}"#);
        Fleet::new().put("/muster/status/registrator/w", &value, expected);
    }
}

#[test]
fn only_an_override_may_lack_a_lease_of_the_worker() {
    let fleet = Fleet::new();
    let web = record("w", "web", &[]);
    let own = put(&key(&web), &web.to_json(), fleet.lease("w"));
    for write in [
        PutRequest {
            lease: LeaseId::NONE,
            ..own.clone()
        },
        PutRequest {
            lease: fleet.lease("m"),
            ..own.clone()
        },
        PutRequest {
            lease: fleet.lease("w-2"),
            ..own.clone()
        },
        PutRequest {
            ignore_lease: true,
            ..own.clone()
        },
        PutRequest {
            ignore_value: true,
            ..own
        },
        put("/muster/overrides/node/w", "{}", fleet.lease("m")),
    ] {
        fleet.check(&TxnOp::Put(write), "a lease of this host");
    }
    fleet.check(
        &TxnOp::Put(put("/muster/overrides/node/w", "{}", LeaseId::NONE)),
        ALLOWED,
    );
}

#[test]
fn lease_ids_of_hosts_never_overlap() {
    let mut fleet = Fleet::new();
    let (own, other) = (Leases::of(&fleet.hosts[0]), Leases::of(&fleet.hosts[1]));
    for chosen in [0, 1, -1, i64::MAX, other.id(1).0] {
        let id = own.id(chosen);
        assert!(
            id.0 < 0 && own.contains(id) && !other.contains(id) && own.id(id.0) == id,
            "{id:?}"
        );
    }
    fleet.hosts[0].id.replace_range(..8, "01010101");
    fleet.put("/muster/agents/w", "", ALLOWED);
    fleet.hosts[0].id.replace_range(..8, "03030303");
    fleet.put("/muster/agents/w", "", ALLOWED);
    fleet.hosts[0].joined_at = "9".to_owned();
    fleet.put("/muster/agents/w", "", "same lease ids");
    fleet.hosts[0].leaving = true;
    fleet.put("/muster/agents/w", "", "removed");
}

#[test]
fn leases_keys_and_bytes_are_bounded() {
    let mut fleet = Fleet::new();
    let leases = Leases::of(&fleet.hosts[0]);
    let all = Vec::from_iter((0..4_096).map(|chosen| leases.id(chosen)));
    assert_eq!(leases.check_grant(30, &all[1..]), Ok(()));
    assert!(leases.check_grant(30, &all).is_err() && leases.check_grant(i64::MAX, &[]).is_err());
    for number in 0..4_096 {
        fleet = fleet.with_key(
            "w",
            &format!("/muster/overrides/container/w/{number}"),
            "{}",
        );
    }
    fleet.put("/muster/overrides/container/w/0", "{}", ALLOWED);
    fleet.put(
        "/muster/overrides/container/w/new",
        "{}",
        "at most 4096 keys",
    );
    for (node, expected) in [("m", ALLOWED), ("w", "4 MiB")] {
        let fleet = Fleet::new().with_key(node, "/services/a/b", &"x".repeat(4 << 20));
        fleet.register(&record("w", "web", &[]), expected);
    }
}

#[test]
fn a_record_belongs_to_the_host_that_it_names() {
    let own = record("w", "web", &[]);
    for node in ["m", "w-2"] {
        let other = record(node, "web", &[]);
        let renamed = changed(other.clone(), |one| one.node = "w".to_owned());
        Fleet::new().register(&other, "its node must be w");
        Fleet::new().register(&renamed, "not an instance of this host");
        Fleet::new()
            .with(&other)
            .register(&renamed, "a record of host");
        Fleet::new()
            .with(&other)
            .delete(&key(&other), "a record of host");
        Fleet::new()
            .with_key(node, &key(&other), "text")
            .delete(&key(&other), "not an instance");
    }
    Fleet::new().with(&own).delete(&key(&own), ALLOWED);
    Fleet::new()
        .with_key("m", &key(&own), "text")
        .register(&own, ALLOWED);
    Fleet::new().put("/services/db/w-abc-80", &own.to_json(), "another service");
    Fleet::new().put(&key(&own), "10.0.0.2:80", "native layout");
    let unknown = own.to_json().replacen('{', r#"{"Address":"127.0.0.1","#, 1);
    Fleet::new().put(&key(&own), &unknown, "does not know");
}

#[test]
fn a_write_depends_on_its_key_and_on_the_locks_of_its_routes() {
    let web = record("w", "web", &["a.test"]);
    let fleet = Fleet::new().with_lock("m", "a.test/", "web");
    let write = TxnOp::Put(put(&key(&web), &web.to_json(), fleet.lease("w")));
    let expected = [(format!("{LOCKS}a.test/"), 1), (key(&web), 0)];
    let expected = expected.map(|(key, revision)| (key.into(), CompareTarget::Mod(revision)));
    assert_eq!(fleet.decide(&write), Ok(expected.to_vec()));
}

#[test]
fn a_record_has_the_workers_address_or_a_containers() {
    for (address, is_containers, expected) in [
        ("10.0.0.2", false, ALLOWED),
        ("172.17.0.2", true, ALLOWED),
        ("10.0.0.99", false, "--ip 10.0.0.2"),
        ("10.0.0.1", true, "address of host m"),
        ("::ffff:10.0.0.3", true, "address of host w-2"),
        ("127.0.0.1", true, "another machine"),
        ("::ffff:127.0.0.1", true, "another machine"),
        ("::1", true, "another machine"),
        ("::", true, "another machine"),
        ("0.0.0.0", true, "another machine"),
        ("169.254.1.1", true, "another machine"),
        ("fe80::1", true, "another machine"),
        ("224.0.0.1", true, "another machine"),
    ] {
        let fleet = Fleet::new();
        let mut web = record("w", "web", &[]);
        web.address = address.parse().unwrap();
        web.container = web.container.filter(|_| is_containers);
        fleet.register(&web, expected);
    }
    let second = std::net::IpAddr::from([10, 0, 0, 1]).into();
    let web = changed(record("w", "web", &[]), |one| one.addresses.push(second));
    Fleet::new().register(&web, "address of host m");
}

#[test]
fn another_services_route_is_claimed_only_as_lost() {
    let claim = record("w", "web", &["a.test"]);
    let lost = changed(claim.clone(), |one| {
        one.routes[0].owned_by = Some("shop".to_owned());
    });
    let shop = record("m", "shop", &["a.test"]);
    for fleet in [
        Fleet::new().with_lock("m", "a.test/", "shop"),
        Fleet::new().with(&shop),
        Fleet::new().with(&lost).with(&shop),
    ] {
        fleet.register(&claim, "belongs to service shop");
        fleet.register(&lost, ALLOWED);
    }
    Fleet::new()
        .with(&shop)
        .with_lock("w", "a.test/", "web")
        .register(&claim, ALLOWED);
}

#[test]
fn a_lock_is_taken_only_if_no_other_host_has_the_route() {
    let name = format!("{LOCKS}a.test/");
    for (fleet, expected) in [
        (Fleet::new(), "no record has the route"),
        (Fleet::new().with(&record("w", "web", &["a.test"])), ALLOWED),
        (Fleet::new().with_lock("w", "a.test/", "old"), ALLOWED),
        (Fleet::new().with(&record("m", "web", &["a.test"])), ALLOWED),
        (
            Fleet::new().with_lock("m", "a.test/", "web"),
            "another host holds",
        ),
        (
            Fleet::new().with(&record("m", "shop", &["a.test"])),
            "service shop",
        ),
        (
            Fleet::new().with_key(
                "m",
                &format!("{name}#m"),
                &mark(&record("m", "shop", &["a.test"])),
            ),
            "service shop",
        ),
        (Fleet::limited(&["b.test"], &[]), "only for b.test"),
        (Fleet::limited(&[], &["db"]), "only the services db"),
    ] {
        fleet.put(&name, &lock("web"), expected);
    }
    Fleet::new().put(&format!("{LOCKS}A.test/"), &lock("web"), "not the lock");
    Fleet::new()
        .with_lock("w-2", "a.test/", "web")
        .delete(&name, "another host holds");
    // The registrator tests its permission with this key.
    Fleet::new().delete(LOCKS, ALLOWED);
}

#[test]
fn a_protected_route_is_held_before_its_container_has_a_record() {
    let held = json!({"service": "web", "held_by": {"host": "w", "container": "web-1"}});
    for (fleet, expected) in [
        (Fleet::new(), ALLOWED),
        (
            Fleet::new().with(&record("m", "shop", &["a.test"])),
            "service shop",
        ),
        (Fleet::limited(&["b.test"], &[]), "only for b.test"),
        (Fleet::limited(&[], &["db"]), "only the services db"),
    ] {
        fleet.put(&format!("{LOCKS}a.test/"), &held.to_string(), expected);
    }
}

#[test]
fn a_shared_route_keeps_the_options_of_a_member_or_an_older_worker() {
    let open = |node| record(node, "web", &["a.test"]);
    let closed = |node| {
        changed(open(node), |one| {
            one.routes[0].options.access.close("no");
        })
    };
    for (fleet, expected) in [
        (Fleet::new().with(&closed("m")), ALLOWED),
        (Fleet::new().with(&open("m")), "same options as on host m"),
        (
            Fleet::new().with(&open("m")).with(&closed("w-2")),
            "same options",
        ),
        (
            Fleet::new().with(&open("w")).with(&open("m")),
            "same options",
        ),
        (
            Fleet::new().with(&open("w-2")).with(&open("w")),
            "same options",
        ),
        (Fleet::new().with(&open("w")).with(&open("w-2")), ALLOWED),
        (Fleet::new().with(&closed("w")).with(&open("m")), ALLOWED),
    ] {
        fleet.register(&closed("w"), expected);
    }
}

#[test]
fn a_members_stopped_container_still_sets_the_options() {
    let open = |node| record(node, "web", &["a.test"]);
    let closed = |node| {
        changed(open(node), |one| {
            one.routes[0].options.access.close("no");
        })
    };
    let stopped = |one: Record| {
        Fleet::new().with_key(
            &one.node,
            &format!("{LOCKS}a.test/#{}", one.node),
            &mark(&one),
        )
    };
    stopped(open("m")).register(&closed("w"), "same options as on host m");
    stopped(closed("m")).register(&open("w"), "same options as on host m");
    stopped(closed("m")).register(&closed("w"), ALLOWED);
    stopped(open("w-2")).register(&closed("w"), ALLOWED);
    // A policy has changed since the stop.
    stopped(open("m"))
        .with(&open("w"))
        .register(&closed("w"), ALLOWED);
    stopped(open("m"))
        .with(&closed("w-2"))
        .register(&closed("w"), ALLOWED);
}

#[test]
fn a_worker_neither_chooses_nor_plays_a_login_service() {
    let guarded = |host| with_login(record("m", "shop", &["shop.test"]), host);
    let own = |host| with_login(record("w", "web", &["a.test"]), host);
    let fleet = Fleet::new().with(&guarded("login"));
    fleet.register(&own("login"), ALLOWED);
    fleet.register(&own("10.0.0.1"), "has the forward auth service");
    fleet.register(&record("w", "Login", &[]), "--services Login");
    let container = changed(own("login"), |one| {
        one.container.as_mut().unwrap().name = "login".to_owned();
    });
    fleet.register(&container, "would answer");
    Fleet::new()
        .with(&guarded("id.test"))
        .register(&record("w", "web", &["id.test/x"]), "would answer");
    Fleet::limited(&[], &["login"])
        .with(&guarded("login"))
        .register(&record("w", "login", &[]), ALLOWED);
}

#[test]
fn a_worker_with_limits_claims_only_the_names_in_its_invitation() {
    const REFUSED: &str = "must name the service";
    for (fleet, expected) in [
        (Fleet::new(), ALLOWED),
        (Fleet::limited(&[], &["db"]), ALLOWED),
        (Fleet::limited(&[], &["web"]), REFUSED),
        (Fleet::limited(&["a.test"], &[]), REFUSED),
    ] {
        for name in ["name:/services/db", "shared:db"] {
            fleet.put(
                &format!("/muster/overrides/container/w/{name}"),
                "{}",
                expected,
            );
        }
    }
}

#[test]
fn limits_restrict_claims_and_joining() {
    let fleet = Fleet::limited(&["*.a.test", "b.test/api", "x.c.test"], &[]).with(&record(
        "m",
        "my_db",
        &[],
    ));
    let fleet = fleet.with(&record("m", "shop", &["shop.a.test"]));
    for (service, routes, expected) in [
        ("web", &["x.a.test", "b.test/api/v2"][..], ALLOWED),
        ("web", &["x.a.test", "b.test"], "claims b.test"),
        ("web", &["*"], "claims *"),
        ("shop", &[], ALLOWED),
        ("my_db", &[], "other hosts run"),
        ("my-db", &["x.a.test"], "other hosts run"),
    ] {
        fleet.register(&record("w", service, routes), expected);
    }
    let wildcard =
        |one: &mut Record| one.routes[0].options.certificate = Some("*.c.test".to_owned());
    fleet.register(
        &changed(record("w", "web", &["x.c.test"]), wildcard),
        "certificates only for",
    );
    let fleet = Fleet::limited(&[], &["web"]);
    fleet.register(&record("w", "web", &["a.test"]), ALLOWED);
    fleet.register(&record("w", "db", &[]), "only the services web");
}
