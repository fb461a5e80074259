//! The agent with a real Consul: services with their checks, and keys on a session.

#![allow(clippy::unwrap_used, reason = "a test's own harness")]

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use store_client::access::ConnectionArgs;

use end_to_end::authority::{Authority, Holder};
use end_to_end::consul::Consul;
use end_to_end::wait;
use registrator::{Args, Config, StopPolicy};
use serde_json::Value;

use crate::fixture::{EXITS_ON_TERM, Fixture, Running};

/// The services this Consul has of the fixture, by id.
fn services(consul: &Consul, fixture: &Fixture) -> BTreeMap<String, Value> {
    let text = consul.get("/v1/agent/services");
    let mut all: BTreeMap<String, Value> = serde_json::from_str(&text).unwrap();
    all.retain(|_, service| service["Service"] == fixture.service.as_str());
    all
}

#[track_caller]
fn becomes(consul: &Consul, fixture: &Fixture, count: usize) -> BTreeMap<String, Value> {
    wait::until("the right services", wait::LONG, || {
        let found = services(consul, fixture);
        if found.len() == count {
            Ok(found)
        } else {
            Err(format!("{found:?}"))
        }
    })
}

/// Status of every check on the service with this id, by name of the check.
fn checks(consul: &Consul, id: &str) -> BTreeMap<String, String> {
    let all: BTreeMap<String, Value> =
        serde_json::from_str(&consul.get("/v1/agent/checks")).unwrap();
    all.into_iter()
        .filter(|(_, check)| check["ServiceID"] == id)
        .map(|(name, check)| (name, check["Status"].as_str().unwrap().to_owned()))
        .collect()
}

fn to_services(fixture: &Fixture, consul: &Consul) -> Config {
    fixture.config_for(&format!("consul://{}", consul.address()))
}

#[test]
fn a_service_with_its_checks_comes_and_goes() {
    let fixture = Fixture::new();
    let consul = Consul::start();
    let _agent = Running::start(to_services(&fixture, &consul)).ready();
    let web = format!("{EXITS_ON_TERM} & httpd -f -p 80");
    let container = fixture.container(
        &[
            "--label=SERVICE_TAGS=blue,a\\,b",
            "--env=SERVICE_REGION=us2",
            "--env=SERVICE_API_KEY=hunter22",
            "--label=SERVICE_80_CHECK_TCP=true",
            "--label=SERVICE_80_CHECK_INTERVAL=1s",
        ],
        &web,
    );
    let found = becomes(&consul, &fixture, 1);
    let (id, service) = found.first_key_value().unwrap();
    assert_eq!(service["Meta"]["muster-agent"], fixture.service.as_str());
    assert_eq!(service["Tags"], serde_json::json!(["blue", "a,b"]));
    assert_eq!(service["Meta"]["region"], "us2");
    assert!(!service.to_string().contains("hunter22"), "{service}");
    assert!(service["Meta"].get("check_tcp").is_none(), "{service}");
    assert_eq!(service["Port"], 80);
    let at = container.inspect("{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}");
    assert_eq!(service["Address"], at.trim());
    // One check that Consul makes and one that only the agent's heartbeats keep passing.
    wait::until("both checks to pass", wait::LONG, || {
        let checks = checks(&consul, id);
        if checks.len() == 2 && checks.values().all(|status| status == "passing") {
            Ok(())
        } else {
            Err(format!("{checks:?}"))
        }
    });
    container.docker(&["stop"]);
    becomes(&consul, &fixture, 0);
}

#[test]
fn an_application_sends_its_own_heartbeats_and_leaves_no_check_behind() {
    let fixture = Fixture::new();
    let consul = Consul::start();
    let _agent = Running::start(to_services(&fixture, &consul)).ready();
    let id = format!("{}-one", fixture.service);
    let label = format!("--label=SERVICE_ID={id}");
    let beating = fixture.container(&[&label, "--label=SERVICE_CHECK_TTL=60s"], EXITS_ON_TERM);
    becomes(&consul, &fixture, 1);
    // The name that gliderlabs registrator's users know.
    let own = format!("service:{id}");
    consul.put(&format!("/v1/agent/check/pass/{own}"), "");
    assert_eq!(
        checks(&consul, &id).get(&own).map(String::as_str),
        Some("passing")
    );
    // Another container takes the id over, without a check of its own: the old one would stay, critical.
    let _plain = fixture.container(&[&label], EXITS_ON_TERM);
    beating.docker(&["stop"]);
    wait::until("only the agent's check to be left", wait::LONG, || {
        let checks = checks(&consul, &id);
        if checks.len() == 1 && !checks.contains_key(&own) {
            Ok(())
        } else {
            Err(format!("{checks:?}"))
        }
    });
}

#[test]
fn a_service_that_consul_refuses_is_reported_and_affects_no_other() {
    let fixture = Fixture::new();
    let consul = Consul::start();
    let agent = Running::start(to_services(&fixture, &consul)).ready();
    let bad = [
        "--name",
        "refused",
        "--label=SERVICE_CHECK_TCP=true",
        "--label=SERVICE_CHECK_INTERVAL=soon",
    ];
    let name = format!("{}-refused", fixture.service);
    let _bad = fixture.container(&[bad[0], &name, bad[2], bad[3]], EXITS_ON_TERM);
    let _good = fixture.container(&[], EXITS_ON_TERM);
    becomes(&consul, &fixture, 1);
    wait::until("the fault to be reported", wait::LONG, || {
        let faults = agent.status().faults;
        let is_reported = faults
            .iter()
            .any(|fault| fault.subject == name && fault.text.contains("duration"));
        if is_reported {
            Ok(())
        } else {
            Err(format!("{faults:?}"))
        }
    });
}

#[test]
fn consul_with_tls_and_acls_accepts_an_authorized_agent() {
    const TOKEN: &str = "0b1e5f1c-6a0e-4f5b-9a60-0d9f2c3a4b5c";
    let fixture = Fixture::new();
    let folder = tempfile::tempdir().unwrap();
    let mut authority = Authority::new(folder.path(), "ca");
    let own = authority.issue("server", Holder::default());
    let client = authority.issue("client", Holder::default());
    let ca = folder.path().join("ca.pem");
    let consul = Consul::guarded(folder.path(), &ca, &own, TOKEN);
    let _container = fixture.container(&[], EXITS_ON_TERM);
    let with = |scheme: &str, token: &str| {
        let args = Args {
            consul_token: Some(token.to_owned()),
            connection: ConnectionArgs {
                cacert: Some(ca.clone()),
                cert: Some(client.certificate.clone()),
                key: Some(client.key.clone()),
                ..ConnectionArgs::default()
            },

            ..fixture.args_for(&format!("{scheme}://{}", consul.secure_address()))
        };
        Config::resolve(&args).unwrap()
    };
    // With a certificate but without the right token the agent can connect, and reports the refusal.
    let outsider = Running::start(with("consul-tls", "0b1e5f1c-0000-0000-0000-0d9f2c3a4b5c"));
    wait::until("the unauthorized agent to be refused", wait::LONG, || {
        let status = outsider.status();
        let is_reported = |text: &str| text.contains("403") || text.contains("ACL not found");
        let refused =
            is_reported(&status.store.detail) || status.faults.iter().any(|f| is_reported(&f.text));
        if refused {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    });
    becomes(&consul, &fixture, 0);
    outsider.kill();
    let agent = Running::start(with("consul-tls", TOKEN)).ready();
    becomes(&consul, &fixture, 1);
    agent.stop(StopPolicy::Revoke);
    becomes(&consul, &fixture, 0);
    let agent = Running::start(with("consulkv-tls", TOKEN)).ready();
    agent.stop(StopPolicy::Revoke);
}

#[test]
fn a_restarted_agent_rewrites_nothing_and_removes_stale_services() {
    let fixture = Fixture::new();
    let consul = Consul::start();
    let stays = fixture.container(&[], EXITS_ON_TERM);
    let stopped = fixture.container(&[], EXITS_ON_TERM);
    // A foreign service, with its own id and name.
    consul.put(
        "/v1/agent/service/register",
        r#"{"ID":"other:web:80","Name":"other","Port":1}"#,
    );
    let agent = Running::start(to_services(&fixture, &consul)).ready();
    let before = becomes(&consul, &fixture, 2);
    agent.kill();
    stopped.docker(&["stop"]);
    let index = |consul: &Consul| {
        let path = format!("/v1/health/service/{}", fixture.service);
        let text = consul.get(&path);
        let all: Vec<Value> = serde_json::from_str(&text).unwrap();
        let mut indexes: Vec<(String, i64)> = all
            .iter()
            .map(|entry| {
                let service = &entry["Service"];
                let id = service["ID"].as_str().unwrap().to_owned();
                (id, service["ModifyIndex"].as_i64().unwrap())
            })
            .collect();
        indexes.sort();
        indexes
    };
    let in_catalog = |count: usize| {
        wait::until("the catalog to follow", wait::LONG, || {
            match index(&consul) {
                now if now.len() == count => Ok(now),
                now => Err(format!("{now:?}")),
            }
        })
    };
    let written = in_catalog(2);
    let agent = Running::start(to_services(&fixture, &consul)).ready();
    let after = becomes(&consul, &fixture, 1);
    let (id, service) = after.first_key_value().unwrap();
    assert_eq!(before.get(id), Some(service));
    let name = stays.inspect("{{.Name}}");
    assert!(id.contains(name.trim().trim_start_matches('/')), "{id}");
    assert!(written.contains(&in_catalog(1)[0]), "it was written again");
    agent.stop(StopPolicy::Revoke);
    becomes(&consul, &fixture, 0);
    assert!(consul.get("/v1/agent/services").contains("other:web:80"));
}

#[test]
fn services_are_registered_again_after_consul_loses_its_data() {
    let fixture = Fixture::new();
    let mut consul = Consul::start();
    let _container = fixture.container(&[], EXITS_ON_TERM);
    for scheme in ["consul", "consulkv"] {
        let path = if scheme == "consul" { "" } else { "/services" };
        let config = fixture.config_for(&format!("{scheme}://{}{path}", consul.address()));
        let agent = Running::start(config).ready();
        consul.kill();
        consul.restart();
        if scheme == "consul" {
            becomes(&consul, &fixture, 1);
        } else {
            keys_become(&consul, &fixture, 1);
        }
        agent.stop(StopPolicy::Revoke);
    }
}

/// Keys and values of the fixture's service, with the session that holds them.
fn keys(consul: &Consul, fixture: &Fixture) -> Vec<(String, Value)> {
    let text = consul.get(&format!("/v1/kv/services/{}/?recurse", fixture.service));
    if text.is_empty() {
        return Vec::new();
    }
    let all: Vec<Value> = serde_json::from_str(&text).unwrap();
    all.into_iter()
        .map(|found| (found["Key"].as_str().unwrap().to_owned(), found))
        .collect()
}

#[track_caller]
fn keys_become(consul: &Consul, fixture: &Fixture, count: usize) -> Vec<(String, Value)> {
    wait::until("the right keys", wait::LONG * 2, || {
        let found = keys(consul, fixture);
        if found.len() == count {
            Ok(found)
        } else {
            Err(format!("{found:?}"))
        }
    })
}

#[test]
fn keys_are_bound_to_a_session_that_a_restarted_agent_reuses() {
    let fixture = Fixture::new();
    let consul = Consul::start();
    let config = || fixture.config_for(&format!("consulkv://{}/services", consul.address()));
    let agent = Running::start(config()).ready();
    let first = fixture.container(&[], EXITS_ON_TERM);
    let second = fixture.container(&[], EXITS_ON_TERM);
    let before = keys_become(&consul, &fixture, 2);
    let node = &fixture.service;
    for (key, found) in &before {
        assert!(
            key.starts_with(&format!("services/{node}/{node}:")),
            "{key}"
        );
        assert!(found["Session"].is_string(), "{found}");
    }
    first.docker(&["stop"]);
    let before_kill = keys_become(&consul, &fixture, 1);
    agent.kill();
    let agent = Running::start(config()).ready();
    assert_eq!(keys(&consul, &fixture), before_kill, "it was written again");

    // The guard of the delete fails, and the agent deletes the key at its new index.
    consul.put(&format!("/v1/kv/{}", before_kill[0].0), "mine now");
    second.docker(&["stop"]);
    keys_become(&consul, &fixture, 0);
    second.docker(&["start"]);
    keys_become(&consul, &fixture, 1);

    agent.stop(StopPolicy::Revoke);
    keys_become(&consul, &fixture, 0);
}

#[test]
fn a_resync_restores_an_overwritten_key() {
    let fixture = Fixture::new();
    let consul = Consul::start();
    let _container = fixture.container(&[], EXITS_ON_TERM);
    let config = Config {
        resync: Duration::from_secs(1),
        ..fixture.config_for(&format!("consulkv://{}/services", consul.address()))
    };
    let _agent = Running::start(config).ready();
    let (key, before) = keys_become(&consul, &fixture, 1).remove(0);
    // The key stays on the agent's session.
    consul.put(&format!("/v1/kv/{key}"), "mine now");
    wait::until("the agent's value", wait::LONG, || {
        match &keys(&consul, &fixture)[..] {
            [(_, found)] if found["Value"] == before["Value"] && found["Session"].is_string() => {
                Ok(())
            }
            found => Err(format!("{found:?}")),
        }
    });
}

#[test]
fn only_one_agent_is_active_for_a_node() {
    let fixture = Fixture::new();
    let consul = Consul::start();
    let key = format!("/v1/kv/muster/agents/{}", fixture.service);
    // As an agent on another machine writes itself.
    let other = r#"{"host":"elsewhere","pid":7,"boot":"b","namespace":"n","ticks":1,"nonce":1}"#;
    consul.put(&key, other);
    let config = fixture.config_for(&format!("consulkv://{}/services", consul.address()));
    let agent = Running::start(config.clone());
    wait::until("the agent to become a standby", wait::LONG, || {
        let detail = agent.status().store.detail;
        if detail.contains("another agent is active for node") {
            Ok(())
        } else {
            Err(detail)
        }
    });
    assert!(!agent.status().store.up);
    agent.kill();
    let takes = Config {
        takeover: true,
        ..config
    };
    let agent = Running::start(takes).ready();
    agent.stop(StopPolicy::Keep);
    assert_eq!(consul.get(&key), "", "a clean stop removes the agent's key");
}

#[test]
fn upstream_s_leftover_entries_are_adopted_or_removed_on_request() {
    let fixture = Fixture::new();
    let consul = Consul::start();
    let node = &fixture.service;
    let name = format!("{node}-stays");
    let _stays = fixture.container(&["--name", &name], EXITS_ON_TERM);
    // Entries of a running container, of a stopped one, of another host, and one with a custom name.
    let ids = [format!("{node}:{name}:80"), format!("{node}:gone:80")];
    let others = ["elsewhere:gone:80".to_owned(), format!("{node}-by-hand")];
    for id in ids.iter().chain(&others) {
        let body = serde_json::json!({"ID": id, "Name": node, "Port": 1, "Address": "10.0.0.1"});
        consul.put("/v1/agent/service/register", &body.to_string());
        let key = format!("/v1/kv/services/{node}/{id}");
        consul.put(&key, "10.0.0.1:1");
    }
    let present = || -> Vec<String> { services(&consul, &fixture).into_keys().collect() };
    let mut left: Vec<String> = others.iter().chain(&ids[..1]).cloned().collect();
    left.sort();
    let config = to_services(&fixture, &consul);
    // By default, running containers are registered and all other entries are treated as foreign.
    Running::start(config.clone()).ready().kill();
    assert_eq!(present().len(), 4);
    let cleanup = Config {
        cleanup: true,
        ..config
    };
    let agent = Running::start(cleanup.clone()).ready();
    wait::until(
        "stale services to be removed",
        wait::LONG,
        || match present() {
            found if found == left => Ok(()),
            found => Err(format!("{found:?}, want {left:?}")),
        },
    );
    let found = services(&consul, &fixture);
    assert_eq!(found[&ids[0]]["Meta"]["muster-agent"], node.as_str());
    assert_eq!(found[&ids[0]]["Port"], 80);
    agent.stop(StopPolicy::Revoke);

    let keys = fixture.config_for(&format!("consulkv://{}/services", consul.address()));
    let agent = Running::start(Config {
        cleanup: true,
        ..keys
    });
    let left: Vec<String> = left
        .iter()
        .map(|id| format!("services/{node}/{id}"))
        .collect();
    wait::until("stale keys to be removed", wait::LONG, || {
        let found = keys_and_holders(&consul, &fixture);
        let held = found.iter().find(|(key, _)| key.ends_with(&ids[0]));
        let names: Vec<&String> = found.iter().map(|(key, _)| key).collect();
        if names == left.iter().collect::<Vec<_>>() && held.is_some_and(|(_, session)| *session) {
            Ok(())
        } else {
            Err(format!("{found:?}, want {left:?}"))
        }
    });
    agent.stop(StopPolicy::Revoke);
}

/// Keys of the fixture's service, and whether a session holds each.
fn keys_and_holders(consul: &Consul, fixture: &Fixture) -> Vec<(String, bool)> {
    let mut found: Vec<(String, bool)> = keys(consul, fixture)
        .into_iter()
        .map(|(key, found)| (key, found["Session"].is_string()))
        .collect();
    found.sort();
    found
}

/// A proxy for Consul: answers the first request with 429 and a wait time, and counts the requests that come too early.
fn limited(consul: std::net::SocketAddr) -> (std::net::SocketAddr, Arc<AtomicUsize>) {
    const PAUSE: Duration = Duration::from_secs(1);
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let at = listener.local_addr().unwrap();
    let impatient = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&impatient);
    // Ends with the test's process.
    std::thread::spawn(move || {
        let mut until: Option<Instant> = None;
        for mut client in listener.incoming().flatten() {
            match until {
                Some(until) if Instant::now() < until => drop(count.fetch_add(1, Relaxed)),
                Some(_) => {
                    let server = TcpStream::connect(consul).unwrap();
                    let ways = [
                        (client.try_clone().unwrap(), server.try_clone().unwrap()),
                        (server, client),
                    ];
                    for (mut from, mut to) in ways {
                        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
                    }
                }
                None => {
                    // The request is read, or its sender would see a broken connection.
                    let _ = client.read(&mut [0; 4096]).unwrap();
                    let head = "HTTP/1.1 429 Too Many Requests\r\nRetry-After: 1";
                    let answer =
                        format!("{head}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
                    client.write_all(answer.as_bytes()).unwrap();
                    until = Some(Instant::now() + PAUSE);
                }
            }
        }
    });
    (at, impatient)
}

#[test]
fn the_agent_waits_for_consul_s_retry_after() {
    let fixture = Fixture::new();
    let consul = Consul::start();
    let (at, impatient) = limited(consul.address());
    let _agent = Running::start(fixture.config_for(&format!("consul://{at}"))).ready();
    let _container = fixture.container(&[], EXITS_ON_TERM);
    becomes(&consul, &fixture, 1);
    assert_eq!(impatient.load(Relaxed), 0);
}
