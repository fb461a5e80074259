//! Permissions that are revoked while an agent runs: a denied read removes no registration and cancels no manual override.

#![allow(clippy::unwrap_used, reason = "a test's own harness")]

use end_to_end::authority::{Authority, Holder};
use end_to_end::consul::Consul;
use end_to_end::wait;
use serde_json::{Value, json};

use crate::fixture::{EXITS_ON_TERM, Fixture, Running};

#[track_caller]
fn wait_for_fault(agent: &Running, word: &str) {
    wait::until("the agent to report the denied read", wait::LONG, || {
        let faults = agent.status().faults;
        match faults.iter().any(|fault| fault.text.contains(word)) {
            true => Ok(()),
            false => Err(format!("{faults:?}")),
        }
    });
}

#[test]
fn a_revoked_etcd_permission_removes_no_registration() {
    let mut fixture = Fixture::new();
    let client = fixture.store.client();
    let root = |words: &[&str]| client.run(&[&["--user", "root:word"], words].concat());
    let grant = ["role", "grant-permission", "agent", "readwrite", "--prefix"];
    for line in [
        &["user", "add", "root:word"][..],
        &["user", "grant-role", "root", "root"],
        &["role", "add", "agent"],
        &[&grant[..], &["/services/"]].concat()[..],
        &[&grant[..], &["/muster/"]].concat()[..],
        &["user", "add", "nora:word"],
        &["user", "grant-role", "nora", "agent"],
        &["auth", "enable"],
    ] {
        let _ = client.run(line);
    }
    let registered = |count: usize| {
        let below = format!("/services/{}/", fixture.service);
        let reported = root(&["get", "--prefix", "--keys-only", &below]);
        match reported.lines().filter(|line| !line.is_empty()).count() {
            found if found == count => Ok(()),
            _ => Err(reported),
        }
    };
    let mut config = fixture.config();
    config.store.user = Some(("nora".to_owned(), "word".to_owned()));
    config.ttl_seconds = 10;
    let agent = Running::start(config).ready();
    let _first = fixture.container(&[], EXITS_ON_TERM);
    wait::until("the first one", wait::LONG, || registered(1));

    let _ = root(&[
        "role",
        "revoke-permission",
        "agent",
        "--prefix",
        "/services/",
    ]);
    let _second = fixture.container(&[], EXITS_ON_TERM);
    wait_for_fault(&agent, "permission denied");
    // A new session finds the same, and keeps the lease alive on which all hangs.
    let link = |up: bool| {
        wait::until("the agent and its store", wait::LONG, || {
            let store = agent.status().store;
            match store.up == up {
                true => Ok(()),
                false => Err(format!("{store:?}")),
            }
        });
    };
    fixture.store.kill();
    link(false);
    fixture.store.restart();
    link(true);
    let leases = root(&["lease", "list"]);
    let lease = leases.lines().last().unwrap().to_owned();
    let mut lowest = i64::MAX;
    wait::until("the lease to be renewed", wait::LONG, || {
        let reported = root(&["lease", "timetolive", &lease]);
        let left = reported.split("remaining(").nth(1);
        let left = left.and_then(|rest| rest.split('s').next()?.parse::<i64>().ok());
        match left.ok_or_else(|| reported.clone())? {
            left if left > lowest => Ok(()),
            left => {
                lowest = left;
                Err(reported)
            }
        }
    });
    registered(1).unwrap();
    let _ = root(&[&grant[..], &["/services/"]].concat());
    wait::until("both", wait::LONG, || registered(2));
}

#[test]
fn a_revoked_consul_permission_cancels_no_override() {
    let fixture = Fixture::new();
    let folder = tempfile::tempdir().unwrap();
    let mut authority = Authority::new(folder.path(), "ca");
    let server = authority.issue("server", Holder::default());
    let ca = folder.path().join("ca.pem");
    let consul = Consul::guarded(folder.path(), &ca, &server, "the-token");
    let put = |path: &str, body: &Value| {
        consul.put(&format!("{path}?token=the-token"), &body.to_string());
    };
    let policy = |rest: &str| {
        let rules = format!(
            "key_prefix \"services/\" {{ policy = \"write\" }} key_prefix \"muster/agents/\" {{ policy = \"write\" }} \
             session_prefix \"\" {{ policy = \"write\" }} node_prefix \"\" {{ policy = \"read\" }} {rest}"
        );
        json!({"Name": "agent", "Rules": rules})
    };
    let reads = "key_prefix \"muster/overrides/\" { policy = \"read\" }";
    put("/v1/acl/policy", &policy(reads));
    let token = "11111111-1111-1111-1111-111111111111";
    put(
        "/v1/acl/token",
        &json!({"SecretID": token, "Policies": [{"Name": "agent"}]}),
    );
    let over = format!("/v1/kv/muster/overrides/service/{}", fixture.service);
    put(&over, &json!({"state": "maintenance"}));

    let mut args = fixture.args_for(&format!("consulkv://{}/services", consul.address()));
    args.consul_token = Some(token.to_owned());
    let agent = Running::start(registrator::Config::resolve(&args).unwrap()).ready();
    let _web = fixture.container(&[], EXITS_ON_TERM);
    let registered = |service: &str| {
        let below = format!("/v1/kv/services/{service}/?keys");
        !consul.get(&below).is_empty()
    };
    // A service without an override.
    let appears = |name: &str| {
        let service = format!("{}-{name}", fixture.service);
        let container =
            fixture.container(&[&format!("--label=SERVICE_NAME={service}")], EXITS_ON_TERM);
        wait::until(name, wait::LONG, || match registered(&service) {
            true => Ok(()),
            false => Err(format!("{:?}", agent.status())),
        });
        container
    };
    let _before = appears("before");
    assert!(!registered(&fixture.service));

    let found = consul.get("/v1/acl/policies");
    let found: Vec<Value> = serde_json::from_str(&found).unwrap();
    let id = found.iter().find(|policy| policy["Name"] == "agent");
    let id = id.unwrap()["ID"].as_str().unwrap();
    put(&format!("/v1/acl/policy/{id}"), &policy(""));
    // The question that waits is answered, and the next one finds that it may not be asked.
    put(&over, &json!({"state": "maintenance", "reason": "still"}));
    wait_for_fault(&agent, "overrides");
    let _after = appears("after");
    assert!(!registered(&fixture.service), "it is still in maintenance");
}
