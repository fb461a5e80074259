use serde_json::json;

use super::*;

fn inspected(answer: serde_json::Value) -> Container {
    container(serde_json::from_value(answer).unwrap()).unwrap()
}

/// An inspection from engine 20.10 (API 1.41), reduced to the fields that are read.
fn of_20_10() -> serde_json::Value {
    json!({
        "Id": "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
        "Name": "/web",
        "RestartCount": 0,
        "State": {
            "Status": "running", "Running": true, "Paused": false, "Restarting": false,
            "StartedAt": "2026-11-20T04:48:44.123456789Z", "FinishedAt": "0001-01-01T00:00:00Z"
        },
        "Config": {
            "Image": "web:1", "Env": ["PATH=/bin", "SERVICE_NAME=web"],
            "Labels": {"SERVICE_TAGS": "a,b"},
            "ExposedPorts": {"80/tcp": {}, "53/udp": {}, "odd": {}}
        },
        "HostConfig": {"NetworkMode": "default"},
        "NetworkSettings": {
            "IPAddress": "172.17.0.2",
            "Ports": {
                "53/udp": null,
                "80/tcp": [
                    {"HostIp": "0.0.0.0", "HostPort": "49153"},
                    {"HostIp": "::", "HostPort": "49153"},
                    {"HostIp": "", "HostPort": "49154"},
                    {"HostIp": "10.0.0.1", "HostPort": ""}
                ]
            },
            "Networks": {"bridge": {"IPAddress": "172.17.0.2", "GlobalIPv6Address": ""}}
        }
    })
}

#[test]
fn an_inspection_by_engine_20_10() {
    let found = inspected(of_20_10());
    assert_eq!(
        (found.name.as_str(), found.image.as_str(), found.short_id()),
        ("web", "web:1", "0123456789ab")
    );
    assert_eq!(found.run, Run::Running);
    assert_eq!(found.started_nanos, Some(1_795_150_124_123_456_789));
    assert_eq!(found.exposed.len(), 2);
    let bindings = &found.published[&Port::parse("80").unwrap()];
    let text: Vec<String> = bindings
        .iter()
        .map(|b| format!("{} {}", b.address, b.port))
        .collect();
    assert_eq!(text, ["0.0.0.0 49153", "0.0.0.0 49154", ":: 49153"]);
    assert_eq!(found.published.len(), 1);
    assert_eq!(found.network_mode, NetworkMode::Own);
    assert_eq!(found.networks[0].v4, Some([172, 17, 0, 2].into()));
    assert_eq!((found.networks[0].v6, found.stop_signal), (None, 15));
    assert_eq!(found.stop_timeout_seconds, 10);
    assert_eq!(found.env[1], "SERVICE_NAME=web");
}

/// The differences in engine 29 (API 1.52): no legacy address, gateway priorities.
#[test]
fn an_inspection_by_engine_29() {
    let mut answer = of_20_10();
    answer["Config"]["StopSignal"] = json!("SIGQUIT");
    answer["Config"]["StopTimeout"] = json!(3);
    answer["NetworkSettings"] = json!({
        "SandboxID": "x", "SandboxKey": "/run/x", "Ports": {},
        "Networks": {
            "b": {"IPAddress": "10.0.2.2", "GwPriority": 0, "DNSNames": ["web"]},
            "a": {"IPAddress": "10.0.1.2", "GwPriority": 0},
            "z": {"IPAddress": "10.0.9.2", "GlobalIPv6Address": "fd00::2", "GwPriority": 5}
        }
    });
    let found = inspected(answer);
    let names: Vec<&str> = found
        .networks
        .iter()
        .map(|network| network.name.as_str())
        .collect();
    assert_eq!(names, ["z", "a", "b"]);
    assert_eq!(found.networks[0].v6, Some("fd00::2".parse().unwrap()));
    assert_eq!((found.stop_signal, found.stop_timeout_seconds), (3, 3));
}

#[test]
fn states() {
    for (state, want) in [
        (json!({"Status": "running", "Running": true}), Run::Running),
        (
            json!({"Status": "running", "Running": true, "Paused": true}),
            Run::Paused,
        ),
        (json!({"Status": "paused", "Running": true}), Run::Paused),
        (
            json!({"Status": "restarting", "Running": true, "Restarting": true}),
            Run::Restarting,
        ),
        (json!({"Status": "created"}), Run::Stopped),
        (json!({"Status": "exited"}), Run::Stopped),
        (json!({"Status": "removing", "Running": true}), Run::Stopped),
        (json!({"Running": true}), Run::Running),
        (json!({}), Run::Stopped),
    ] {
        let mut answer = of_20_10();
        answer["State"] = state.clone();
        assert_eq!(inspected(answer).run, want, "{state}");
    }
}

#[test]
fn health_checks() {
    for (health, want) in [
        (json!(null), None),
        (json!({"Status": "none"}), None),
        (json!({"Status": "", "Log": null}), None),
        (json!({"Status": "starting"}), Some(Health::Starting)),
        (json!({"Status": "reset"}), Some(Health::Starting)),
        (json!({"Status": "stopped"}), Some(Health::Starting)),
        (
            json!({"Status": "healthy", "FailingStreak": 0, "Log": []}),
            Some(Health::Healthy),
        ),
        (json!({"Status": "unhealthy"}), Some(Health::Unhealthy)),
    ] {
        let mut answer = of_20_10();
        answer["State"]["Health"] = health.clone();
        assert_eq!(inspected(answer).health, want, "{health}");
    }
}

#[test]
fn network_modes() {
    for (mode, want) in [
        ("host", NetworkMode::Host),
        ("none", NetworkMode::None),
        ("container:abc", NetworkMode::Container("abc".into())),
        ("shop_default", NetworkMode::Own),
    ] {
        let mut answer = of_20_10();
        answer["HostConfig"]["NetworkMode"] = json!(mode);
        assert_eq!(inspected(answer).network_mode, want, "{mode}");
    }
}

#[test]
fn an_inspection_without_an_id_yields_no_container() {
    for none in [json!({}), json!({"Id": ""})] {
        assert_eq!(container(serde_json::from_value(none).unwrap()), None);
    }
    let bare = inspected(json!({"Id": "x"}));
    assert_eq!(
        (bare.run, bare.short_id(), bare.started_nanos),
        (Run::Stopped, "x", None)
    );
}

#[test]
fn list_entries() {
    let of = |entry: serde_json::Value| summary(serde_json::from_value(entry).unwrap());
    let entry = json!({
        "Id": "x", "Names": ["/other/alias", "/web"], "State": "running",
        "Ports": [{"PrivatePort": 80, "PublicPort": 1080, "IP": "::", "Type": "tcp"},
                  {"PrivatePort": 80, "PublicPort": 1080, "IP": "0.0.0.0", "Type": "tcp"}],
        "NetworkSettings": {"Networks": {"bridge": {"IPAddress": "172.17.0.2"}}}
    });
    let found = of(entry.clone()).unwrap();
    assert_eq!((found.name.as_str(), found.running), ("web", true));
    // The order of the engine's lists does not matter; their content does.
    let mut turned = entry.clone();
    turned["Ports"].as_array_mut().unwrap().reverse();
    assert_eq!(of(turned).unwrap().fingerprint, found.fingerprint);
    let mut moved = entry;
    moved["NetworkSettings"]["Networks"]["bridge"]["IPAddress"] = json!("172.17.0.3");
    assert_ne!(of(moved).unwrap().fingerprint, found.fingerprint);
    assert!(!of(json!({"Id": "x", "State": "paused"})).unwrap().running);
    let shape = |status: &str| {
        of(json!({"Id": "x", "Status": status}))
            .map(|found| found.fingerprint)
            .unwrap()
    };
    let healthy = shape("Up 5 minutes (healthy)");
    assert_eq!(shape("Up 6 minutes (healthy)"), healthy);
    assert_ne!(shape("Up 6 minutes (unhealthy)"), healthy);
    assert_ne!(shape("Up 6 minutes (health: starting)"), healthy);
    assert_eq!(of(json!({"State": "running"})), None);
}

#[test]
fn events() {
    let of = |message: serde_json::Value| event(serde_json::from_value(message).unwrap());
    let about = |action: &str, attributes: serde_json::Value| {
        of(json!({
            "Type": "container", "Action": action, "time": 5, "timeNano": 5_000_000_001_i64,
            "Actor": {"ID": "x", "Attributes": attributes}
        }))
    };
    for (kind, want) in [("container", Some(Action::Prune)), ("network", None)] {
        let prune = of(json!({"Type": kind, "Action": "prune", "Actor": {"ID": ""}}));
        assert_eq!(prune.map(|event| event.action), want, "{kind}");
    }
    for (action, attributes, want) in [
        ("start", json!({}), Some(Action::Start)),
        ("die", json!({"exitCode": "0"}), Some(Action::Die)),
        ("die", json!({"exitCode": "1"}), Some(Action::Fail)),
        ("die", json!({"exitCode": "143"}), Some(Action::Die)),
        (
            "died",
            json!({"containerExitCode": "2"}),
            Some(Action::Fail),
        ),
        ("died", json!({}), Some(Action::Die)),
        (
            "kill",
            json!({"signal": "15"}),
            Some(Action::Kill { signal: 15 }),
        ),
        (
            "kill",
            json!({"signal": "SIGHUP"}),
            Some(Action::Kill { signal: 1 }),
        ),
        ("kill", json!({}), None),
        ("attach", json!({}), Some(Action::Attach)),
        ("pause", json!({}), Some(Action::Pause)),
        ("destroy", json!({}), Some(Action::Destroy)),
        ("exec_create: ls", json!({}), None),
        ("health_status: healthy", json!({}), Some(Action::Health)),
        (
            "health_status",
            json!({"health_status": "healthy"}),
            Some(Action::Health),
        ),
    ] {
        let found = about(action, attributes);
        assert_eq!(found.as_ref().map(|event| event.action), want, "{action}");
        assert!(found.is_none_or(|event| event.id == "x" && event.time_nanos == 5_000_000_001));
    }
    let network = |action: &str| {
        of(json!({
            "Type": "network", "Action": action, "time": 5,
            "Actor": {"ID": "net", "Attributes": {"container": "x", "name": "bridge"}}
        }))
    };
    let connected = network("connect").unwrap();
    assert_eq!(
        (connected.id.as_str(), connected.action),
        ("x", Action::Update)
    );
    assert_eq!(connected.time_nanos, 5_000_000_000);
    assert_eq!(network("create"), None);
    assert_eq!(of(json!({"Type": "network", "Action": "connect"})), None);
}

/// Recorded from Podman 4.3.1: the infra container of a pod, and a container in it.
#[test]
fn a_pod_of_podman() {
    let infra = inspected(json!({
        "Id": "ced298ffb825134d7700797bd43f8f299e3892e225f8c47720ccd06cec945347", "Name": "/1d7c0706a457-infra",
        "Path": "/catatonit", "State": {"Status": "running", "Running": true, "Health": {"Status": ""}},
        "Config": {
            "Image": "localhost/podman-pause:4.3.1-0", "Env": ["container=podman"], "ExposedPorts": {"80/tcp": {}},
            "StopSignal": "15", "StopTimeout": 10
        },
        "HostConfig": {"NetworkMode": "bridge"},
        "NetworkSettings": {
            "Ports": {"80/tcp": [{"HostIp": "", "HostPort": "8090"}]},
            "Networks": {"podman": {"IPAddress": "10.88.0.8", "NetworkID": "podman"}}
        }
    }));
    assert!(infra.is_pod_infra());
    let member = json!({
        "Id": "2c91d8ce40701db60a2090854953df69226ae974d9be3e2dde318a301b0cd1aa", "Name": "/web",
        "Image": "sha256:814bb6ecc108",
        "Config": {"Image": "web:1", "Env": ["container=podman"], "StopSignal": "15", "StopTimeout": 0},
        "HostConfig": {"NetworkMode": "container:ced298ffb825134d7700797bd43f8f299e3892e225f8c47720ccd06cec945347"},
        "NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "", "HostPort": "8090"}]}}
    });
    let answer: Inspection = serde_json::from_value(member.clone()).unwrap();
    assert_eq!(
        image_of_pod_member(&answer).as_deref(),
        Some("sha256:814bb6ecc108")
    );
    let member = inspected(member);
    assert!(!member.is_pod_infra());
    assert_eq!(member.network_mode, NetworkMode::Container(infra.id));
    // No time was named.
    assert_eq!(member.stop_timeout_seconds, STOP_TIMEOUT_SECONDS_DEFAULT);
}

#[test]
fn unknown_states_and_kinds_are_tolerated() {
    let mut answer = of_20_10();
    answer["State"]["Status"] = json!("new");
    answer["HostConfig"] =
        json!({"Isolation": "new", "CgroupnsMode": "new", "RestartPolicy": {"Name": "new"}});
    answer["Mounts"] = json!([{"Type": "new"}]);
    assert_eq!(inspected(answer.clone()).run, Run::Running);
    answer["State"]["Running"] = json!(false);
    assert_eq!(inspected(answer).run, Run::Stopped);
    let entry = json!({"Id": "x", "State": "new", "Health": {"Status": "reset"}, "Ports": [{"Type": "new"}]});
    assert!(
        summary(serde_json::from_value(entry).unwrap())
            .unwrap()
            .running
    );
    let message =
        json!({"Type": "container", "scope": "new", "Action": "start", "Actor": {"ID": "x"}});
    assert_eq!(
        event(serde_json::from_value(message).unwrap())
            .unwrap()
            .action,
        Action::Start
    );
}

#[test]
fn the_engine_tells_whether_it_is_rootless_or_docker_desktop() {
    for (info, expected) in [
        (
            r#"{"OperatingSystem":"debian","SecurityOptions":["name=seccomp,profile=default","name=rootless"]}"#,
            Some(Isolation::Rootless),
        ),
        (
            r#"{"OperatingSystem":"Docker Desktop"}"#,
            Some(Isolation::Desktop),
        ),
        (
            r#"{"SecurityOptions":["name=seccomp,profile=default"]}"#,
            None,
        ),
        (r#"{"Rootless":true}"#, Some(Isolation::Rootless)),
        (r#"{"SecurityOptions":null,"Rootless":false}"#, None),
    ] {
        assert_eq!(
            isolation(&serde_json::from_str(info).unwrap()),
            expected,
            "{info}"
        );
    }
}

#[test]
fn the_last_run_of_a_failing_health_check_is_kept_as_one_short_line() {
    let long = format!("{} refused", "x".repeat(4_000));
    for (status, exit_code, output, end) in [
        (
            "unhealthy",
            7,
            "curl:\n refused\n",
            Some("status 7: curl: refused"),
        ),
        ("starting", 1, "", Some("status 1, without output")),
        ("unhealthy", 1, &long, Some("xx refused")),
        ("healthy", 1, "once", None),
        ("starting", 0, "fine", None),
    ] {
        let log = json!([{"ExitCode": 9}, {"ExitCode": exit_code, "Output": output}]);
        let mut answer = of_20_10();
        answer["State"]["Health"] = json!({"Status": status, "Log": log});
        let failure = inspected(answer).setup.health_failure;
        assert_eq!(failure.is_some(), end.is_some(), "{status} {exit_code}");
        let failure = failure.unwrap_or_default();
        assert!(failure.ends_with(end.unwrap_or_default()), "{failure}");
        assert!(failure.len() < 300, "{failure}");
    }
}
