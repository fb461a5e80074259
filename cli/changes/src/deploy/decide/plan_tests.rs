//! Tables for the plan of a service:
//! its order, the containers that go, and its image.

use serde_json::{Value, json};

use super::container::Container;
use super::plan::{Facts, Image, Pull, pulls};
use super::project::Project;

fn project(services: &Value) -> Project {
    serde_json::from_value(json!({"name": "shop", "services": services})).unwrap()
}

fn container(name: &str, status: &str) -> Container {
    Container(json!({"Id": name, "Name": name, "State": {"Status": status, "ExitCode": 0}}))
}

fn plan(services: &Value, containers: Vec<Container>, rehearsal: &str) -> String {
    let (project, rehearsal) = (&project(services), Some(rehearsal.to_owned()));
    let has_route = services["web"]["routed"] != false;
    let facts = Facts {
        project,
        name: "web",
        containers,
        rehearsal,
        has_route,
    };
    facts
        .plan()
        .map_or_else(|refusal| refusal.message, |plan| plan.to_string())
}

#[test]
fn a_gap_or_a_second_writer_must_be_asked_for() {
    const FREE: &str = "without a gap";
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
            (Some("stop-first"), "with a gap"),
        ] {
            let mut services = json!({"web": service});
            services["web"]["deploy"] = json!({"update_config": {"order": order}});
            let found = plan(
                &services,
                vec![container("a", "running")],
                " Container a Recreate",
            );
            assert!(found.contains(expected), "{services}: {found}");
        }
    }
}

#[test]
fn a_volume_that_only_the_image_declares_counts_too() {
    let mut old = container("a", "running");
    old.0["Mounts"] = json!([{"Name": "f".repeat(64), "Destination": "/data"}]);
    let found = plan(&json!({"web": {}}), vec![old], " Container a Recreate");
    assert_eq!(found, "it has the writable volume /data");
}

#[test]
fn composes_dry_run_decides_which_containers_go() {
    let web = json!({"web": {}});
    let job = json!({"web": {}, "app": {"depends_on": {"web": {"condition": "service_completed_successfully"}}}});
    let tied = json!({"web": {}, "vpn": {"network_mode": "service:web"}});
    for (services, states, rehearsal, expected) in [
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
            &json!({"web": {"deploy": {"replicas": 3}}}),
            "running",
            "Container a Running",
            "add 2 new",
        ),
        (&job, "exited", "", "unchanged"),
        (&job, "exited", "Container a Recreate", "start"),
        (&tied, "running", "Container a Recreate", "vpn shares"),
    ] {
        let containers = ["a", "b"].into_iter().zip(states.split_whitespace());
        let found = plan(
            services,
            containers
                .map(|(name, state)| container(name, state))
                .collect(),
            rehearsal,
        );
        assert!(
            found.starts_with(expected),
            "{states}, {rehearsal}: {found}"
        );
    }
}

#[test]
fn dependencies_come_first_even_through_a_service_that_is_not_named() {
    let project = project(
        &json!({"a": {"depends_on": {"b": {}}}, "b": {"depends_on": {"c": {}, "off": {}}}, "c": {}}),
    );
    assert_eq!(project.in_order(&[]), ["c", "b", "a"]);
    assert_eq!(project.in_order(&["a".into(), "c".into()]), ["c", "a"]);
}

#[test]
fn an_image_that_was_built_here_is_pulled_only_on_request() {
    for (service, flag, expected) in [
        (json!({"image": "a"}), None, [true, false, true]),
        (json!({"image": "a"}), Some(Pull::Always), [true; 3]),
        (
            json!({"image": "a", "pull_policy": "always"}),
            Some(Pull::Never),
            [false; 3],
        ),
        (
            json!({"image": "a", "pull_policy": "missing"}),
            None,
            [true, false, false],
        ),
        (
            json!({"image": "a", "build": {}}),
            None,
            [true, false, false],
        ),
        (json!({"build": {}}), Some(Pull::Always), [false; 3]),
    ] {
        let parsed = serde_json::from_value(service.clone()).unwrap();
        let found =
            [Image::Absent, Image::Local, Image::Pulled].map(|image| pulls(&parsed, image, flag));
        assert_eq!(found, expected, "{service}");
    }
}
