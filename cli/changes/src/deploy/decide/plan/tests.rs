//! Tables for the plan: the order of an update, the containers that go, and the sequence of the steps.

use serde_json::{Value, json};

use super::order::{Subject, expected_containers};
use super::steps::{Facts, Step, schedule};
use crate::deploy::decide::container::Container;
use crate::deploy::decide::project::Project;

fn project(services: &Value) -> Project {
    serde_json::from_value(json!({"name": "shop", "services": services})).unwrap()
}

/// One of `web`.
fn container(name: &str, status: &str) -> Container {
    of_service("web", name, status)
}

fn of_service(service: &str, name: &str, status: &str) -> Container {
    Container(
        json!({"Id": name, "Name": name, "Image": "same", "State": {"Status": status, "ExitCode": 0},
        "Config": {"Labels": {"com.docker.compose.service": service}}}),
    )
}

/// Every service has a route unless it says `routed: false`.
fn steps(services: &Value, containers: &[Container], dry_run: &str) -> Result<Vec<Step>, String> {
    let (project, mut steps) = (&project(services), Vec::new());
    for name in project.in_order(project.services.keys().map(String::as_str).collect(), |_| 0) {
        let is_served = services[name]["routed"] != false;
        let subject = Subject {
            project,
            name,
            containers,
            is_served,
        };
        let facts = Facts {
            subject,
            dry_run: Some(dry_run.to_owned()),
            earlier: &steps,
        };
        let step = facts.plan().map_err(|refusal| refusal.message)?;
        steps.push(step);
    }
    Ok(schedule(project, steps))
}

/// The step of `web`, or why it needs consent.
fn plan(services: &Value, containers: &[Container], dry_run: &str) -> String {
    let all = match steps(services, containers, dry_run) {
        Ok(all) => all,
        Err(refusal) => return refusal,
    };
    let step = all.into_iter().find(|step| step.name == "web").unwrap();
    step.gap
        .clone()
        .map_or_else(|| step.to_string(), |gap| gap.message)
}

#[test]
fn a_gap_or_a_second_writer_must_be_asked_for() {
    const FREE: &str = "without downtime";
    let volume = |source: &str, read_only: bool| json!({"volumes": [{"type": "bind", "source": source, "target": "/d", "read_only": read_only}]});
    for (service, by_default, start_first) in [
        (json!({}), FREE, FREE),
        (json!({"routed": false}), "has no route", FREE),
        (volume("/data", false), "writable volume /d", FREE),
        (volume("/data", true), FREE, FREE),
        (volume("/run/docker.sock", false), FREE, FREE),
        (
            json!({"volumes": [{"type": "tmpfs", "target": "/t"}]}),
            FREE,
            FREE,
        ),
        (
            json!({"volumes_from": ["db"]}),
            "writable volume of db",
            FREE,
        ),
        (
            json!({"labels": {"muster.single": "true"}}),
            "muster.single",
            "muster.single",
        ),
        (
            json!({"container_name": "w"}),
            "container_name",
            "container_name",
        ),
        (
            json!({"ports": [{"target": 1}, {"published": "80"}]}),
            "port 80",
            "port 80",
        ),
        (
            json!({"ports": [{"published": "0"}, {"published": "80-89"}]}),
            FREE,
            FREE,
        ),
        (
            json!({"network_mode": "host"}),
            "network_mode",
            "network_mode",
        ),
        (
            json!({"networks": {"a": null, "b": {"ipv4_address": "10.0.0.2"}}}),
            "fixed address",
            "fixed address",
        ),
        (json!({"pre_stop": [{}]}), "pre_stop", "pre_stop"),
    ] {
        for (order, expected) in [
            (None, by_default),
            (Some("start-first"), start_first),
            (Some("stop-first"), "with downtime"),
        ] {
            let mut services = json!({"web": service});
            services["web"]["deploy"] = json!({"update_config": {"order": order}});
            let found = plan(
                &services,
                &[container("a", "running")],
                " Container a Recreate",
            );
            assert!(found.contains(expected), "{services}: {found}");
        }
    }
}

#[test]
fn a_database_is_advised_only_to_stop_first() {
    let project = &project(
        &json!({"db": {"container_name": "db", "volumes": [{"source": "data", "target": "/data"}]}}),
    );
    let subject = Subject {
        project,
        name: "db",
        containers: &[],
        is_served: false,
    };
    let hint = subject.order().unwrap_err().hint.unwrap();
    assert_eq!(
        hint,
        "accept downtime with deploy.update_config.order: stop-first"
    );
}

#[test]
fn a_volume_that_only_the_image_declares_counts_too() {
    let mut old = container("a", "running");
    old.0["Mounts"] = json!([{"Name": "f".repeat(64), "Destination": "/data"}]);
    let found = plan(&json!({"web": {}}), &[old], " Container a Recreate");
    assert_eq!(found, "it has the writable volume /data");
}

#[test]
fn composes_dry_run_decides_which_containers_go() {
    let web = json!({"web": {}});
    let job = json!({"web": {}, "app": {"depends_on": {"web": {"condition": "service_completed_successfully"}}}});
    let tied = json!({"web": {}, "vpn": {"network_mode": "service:web"}});
    for (services, states, dry_run, expected) in [
        (&web, "", "", "start"),
        (&web, "restarting", "Container a Recreate", "start"),
        (
            &web,
            "running",
            " DRY-RUN MODE -  Container a  Running",
            "unchanged",
        ),
        (
            &web,
            "running",
            "other words",
            "Compose's dry run does not tell",
        ),
        (&web, "paused", "", "a is paused"),
        (
            &web,
            "running running",
            "Container a Recreate\nContainer b Running",
            "remove a",
        ),
        (
            &web,
            "running running",
            "Container a Running\nContainer b Running",
            "remove b",
        ),
        (
            &web,
            "running created",
            "Container a Recreate",
            "replace a, b with 1 new",
        ),
        (
            &web,
            "running",
            "Network n Removing\nContainer a Recreate",
            "the network n has changed",
        ),
        (
            &web,
            "running",
            "DRY-RUN MODE -  Network n  Removed\nDRY-RUN MODE -  Container a  Running",
            "the network n has changed",
        ),
        (
            &json!({"web": {"deploy": {"replicas": 3}}}),
            "running",
            "Container a Running",
            "add 2 new",
        ),
        (&job, "exited", "", "unchanged; run it again"),
        (&job, "running", "Container a Running", "still runs"),
        (
            &job,
            "running",
            "Container a Recreate",
            "a still runs an earlier version",
        ),
        (
            &json!({"web": {"routed": false, "scale": 2}}),
            "running",
            "Container a Running",
            "add 1 new",
        ),
        (&job, "exited", "Container a Recreate", "start"),
        (&tied, "running", "Container a Recreate", "vpn shares"),
    ] {
        let containers = ["a", "b"].into_iter().zip(states.split_whitespace());
        let found = plan(
            services,
            &Vec::from_iter(containers.map(|(name, state)| container(name, state))),
            dry_run,
        );
        assert!(found.starts_with(expected), "{states}, {dry_run}: {found}");
    }
}

#[test]
fn a_volume_is_safe_for_two_copies_if_a_running_service_of_the_same_image_shares_it() {
    let data = json!({"volumes": [{"type": "volume", "source": "data", "target": "/d"}]});
    for (image, status, expected) in [
        ("same", "running", "without downtime"),
        ("other", "running", "writable volume"),
        ("same", "exited", "writable volume"),
    ] {
        let mut worker = of_service("worker", "w", status);
        worker.0["Image"] = image.into();
        let containers = [container("a", "running"), worker];
        let found = plan(
            &json!({"web": data, "worker": data}),
            &containers,
            "Container a Recreate\nContainer w Running",
        );
        assert!(found.contains(expected), "{image} {status}: {found}");
    }
}

#[test]
fn muster_knows_the_order_of_its_own_links_and_sidecars() {
    let services = json!({"web": {"routed": false}});
    for (arguments, expected) in [
        (json!(["link", "db"]), "without downtime"),
        (json!(["confd", "--watch"]), "with downtime"),
        (json!(["confd", "--exec", "app"]), "has no route"),
    ] {
        let mut old = container("a", "running");
        (old.0["Path"], old.0["Args"]) = ("/usr/bin/muster".into(), arguments);
        let found = plan(&services, &[old], "Container a Recreate");
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn an_unchanged_service_is_renewed_only_for_what_it_refers_to() {
    let needs = |restart| json!({"api": {"restart": restart}});
    for (web, expected) in [
        (json!({"depends_on": needs(false)}), "unchanged"),
        (
            json!({"depends_on": needs(true)}),
            "replace a with 1 new container, without downtime, because it depends on api",
        ),
        (
            json!({"depends_on": needs(true), "routed": false}),
            "restart a, with downtime",
        ),
        (
            json!({"depends_on": needs(false), "links": ["api"]}),
            "unchanged",
        ),
        (
            json!({"depends_on": needs(false), "links": ["api:backend"]}),
            "replace a with 1 new container, without downtime, because its `links`",
        ),
        (
            json!({"depends_on": needs(false), "pid": "service:api"}),
            "replace together with api",
        ),
    ] {
        let mut linking = container("a", "running");
        linking.0["NetworkSettings"] = json!({"Networks": {"n": {"Links": ["b:backend"]}}});
        let containers = [linking, of_service("api", "b", "running")];
        let found = plan(
            &json!({"web": web, "api": {}}),
            &containers,
            "Container a Running\nContainer b Recreate",
        );
        assert!(found.starts_with(expected), "{web}: {found}");
    }
}

#[test]
fn a_dry_run_of_all_services_counts_unless_another_service_may_have_caused_its_events() {
    let project = &project(&json!({"api": {}, "web": {"depends_on": {"api": {}}}}));
    let containers = &[of_service("api", "a", "running"), container("w", "running")];
    for (dry_run, expected) in [
        ("Container a Running\nContainer w Running", [true, true]),
        ("Container a Recreate\nContainer w Stopping", [true, true]),
        ("Container a Recreate\nContainer w Recreate", [true, false]),
        ("Container a Running", [true, false]),
        (
            "Container a Running\nContainer w Stopping\nNetwork n Removed",
            [false, false],
        ),
    ] {
        let found = ["api", "web"].map(|name| {
            let subject = Subject {
                project,
                name,
                containers,
                is_served: true,
            };
            Facts {
                subject,
                dry_run: Some(dry_run.to_owned()),
                earlier: &[],
            }
            .holds_alone()
        });
        assert_eq!(found, expected, "{dry_run}");
    }
}

#[test]
fn the_order_of_later_updates_is_known_before_the_first_start() {
    let declaring = json!({"Volumes": {"/data": {}}});
    let data = json!([{"type": "volume", "source": "data", "target": "/data"}]);
    for (web, config, expected) in [
        (
            json!({}),
            &declaring,
            "(stop-first): it has the writable volume /data",
        ),
        (
            json!({"tmpfs": ["/data:size=1m"]}),
            &declaring,
            "without downtime",
        ),
        (
            json!({"volumes": data, "scale": 2}),
            &declaring,
            "stop-first declines)",
        ),
        (
            json!({"volumes": data, "command": ["link", "db"]}),
            &json!({"Entrypoint": ["/muster"]}),
            "without downtime",
        ),
    ] {
        let project = &project(&json!({"web": web}));
        let containers = &expected_containers(project, "web", &json!({"Config": config}));
        let found = Subject {
            project,
            name: "web",
            containers,
            is_served: true,
        }
        .outlook(true);
        assert!(found.ends_with(expected), "{web}: {found}");
    }
}

#[test]
fn dependencies_come_first_even_through_a_service_that_is_not_named() {
    let project = project(
        &json!({"a": {"depends_on": {"b": {}}}, "b": {"depends_on": {"c": {}, "off": {}}}, "c": {}}),
    );
    assert_eq!(
        project.in_order(vec!["a", "b", "c"], |_| 0),
        ["c", "b", "a"]
    );
    assert_eq!(project.in_order(vec!["a", "c"], |_| 0), ["c", "a"]);
}

#[test]
fn a_service_comes_before_those_that_may_call_it_and_a_group_after_the_jobs_of_its_members() {
    let after_job = json!({"job": {"condition": "service_completed_successfully"}, "net": {}});
    let services = json!({"a-web": {}, "db": {"routed": false}, "job": {}, "new": {}, "net": {"routed": false},
        "tied": {"network_mode": "service:net", "depends_on": after_job}});
    let running = ["a-web", "db", "net", "tied"];
    let containers = running.map(|name| of_service(name, name, "running"));
    let dry_run = running
        .map(|name| format!("Container {name} Recreate\n"))
        .concat();
    let names = steps(&services, &containers, &dry_run)
        .unwrap()
        .into_iter()
        .map(|step| step.name);
    assert_eq!(
        Vec::from_iter(names),
        ["new", "job", "db", "net", "tied", "a-web"]
    );
}
