//! Which routes and forward auth services the containers of the simulated host keep.

use catalog::record::Record;
use catalog::route::lock::Owners;

use super::*;

impl Host {
    /// The services that want a lock.
    fn claimants(&self) -> String {
        let claimants = self.agent.as_ref().unwrap().status().claimants.into_iter();
        let services: BTreeSet<String> = claimants.map(|claimant| claimant.owner.service).collect();
        services.into_iter().collect::<Vec<_>>().join(" ")
    }

    /// Creates a container of a service with the same name.
    fn create_service(&mut self, name: &str, route: &str) {
        let labels = &mut self.create(name).labels;
        labels.insert("muster.name".into(), name.into());
        labels.insert("muster.route".into(), route.into());
    }

    fn play_all(&mut self, events: &str) {
        for event in events.split(' ') {
            let (name, word) = event.split_once(':').unwrap_or(("", event));
            self.play(name, word);
        }
    }
}

#[test]
fn a_protected_route_stays_held_after_a_crash_and_its_removal_until_it_is_dismissed() {
    for (name, words, is_held) in [
        ("rm-protected-site", "run exit=139", true),
        ("rm-protected-site", "run exit=1 wait=900 off on", true),
        ("rm-protected-site", "run exit=1 reboot", true),
        ("rm-protected-site", "run reboot=1", true),
        ("protected-site", "run exit=1 wait=60 prune", true),
        ("rm-protected-site", "run exit=1 drain", false),
        (
            "rm-protected-site",
            "run exit=1 drain undrain off on",
            false,
        ),
        ("rm-protected-site", "run exit=1 run stop=0", false),
        ("rm-protected-site", "run stop=0", false),
        ("rm-protected-site", "run remove", false),
        ("protected-site", "run exit=1 remove", false),
        ("rm-site", "run exit=1", false),
    ] {
        let host = lived(false, name, words);
        let holders = host.agent.as_ref().unwrap().status().tenure.holders;
        let found = (!host.claimants().is_empty(), !holders.is_empty());
        assert_eq!(found, (is_held, is_held), "{name}: {words}");
    }
}

#[test]
fn a_saved_hold_and_login_are_read() {
    let json = r#"{"version":1,"node":"n","registry":"/services/","boot":"","own_logins":{"2":["sso"]},"containers":[
        {"id":"1","name":"admin","routes":[{"host":"a.test","path":"/admin"}],
         "holds":{"a.test/admin":{"service":"admin","strip":true}},"is_site":true,"is_auto_removed":true}]}"#;
    let list: SavedList = serde_json::from_str(json).unwrap();
    let mut host = Host::new(false);
    (host.saved, host.saved_logins) = (list.containers, list.own_logins);
    host.start_muster();
    assert_eq!(host.claimants(), "admin");
    assert!(host.agent.unwrap().status().own_logins["2"].contains("sso"));
}

#[test]
fn a_stopped_container_leaves_a_free_route_only_to_another_service_that_has_it_unprotected() {
    let trial = "protected-trial:run protected-trial:stop=0";
    for (other, route, events, owner, expected) in [
        ("live", "a.test", "live:stop=0", None, ""),
        ("live", "a.test", "live:stop=0 off on", None, ""),
        ("live", "a.test", "live:unhealthy", None, ""),
        ("live", "a.test", "live:remove", None, "protected-trial"),
        (
            "live",
            "a.test",
            "live:stop=0 protected-trial:run",
            None,
            "protected-trial",
        ),
        (
            "live",
            "a.test",
            "live:stop=0",
            Some("protected-trial"),
            "protected-trial",
        ),
        ("live", "a.test/x", "live:stop=0", None, "protected-trial"),
        ("live", "*.test", "live:stop=0", None, "protected-trial"),
        (
            "protected-live",
            "a.test",
            "protected-live:stop=0",
            None,
            "protected-live protected-trial",
        ),
    ] {
        let mut host = Host::new(false);
        host.create_service(other, route);
        host.create_service("protected-trial", "a.test");
        host.play_all(&format!("{other}:run {trial} {events}"));
        let owners: Owners = owner
            .map(|owner| ("a.test/".into(), owner.into()))
            .into_iter()
            .collect();
        host.step(Input::Owners(owners));
        assert_eq!(host.claimants(), expected, "{route}: {events}");
    }
}

#[test]
fn a_removed_login_stays_the_projects_own_until_the_asking_container_is_replaced() {
    let name = "compose-site";
    let create = |host: &mut Host, services: &[&str]| {
        let container = host.create(name);
        container
            .labels
            .insert("muster.route.forward-auth".into(), "http://sso/".into());
        container.setup.project_services = services.iter().map(ToString::to_string).collect();
    };
    for (words, is_own) in [
        ("healthy", true),
        ("off on", true),
        ("off on off on", true),
        ("exit=1 start", true),
        ("reboot start", true),
        ("stop=0 off on start", true),
        ("remove", false),
    ] {
        let mut host = Host::new(false);
        create(&mut host, &[name, "sso"]);
        host.play(name, "run");
        create(&mut host, &[name]);
        words.split(' ').for_each(|word| host.play(name, word));
        if !host.is_running(name) {
            create(&mut host, &[name]);
            host.play(name, "run");
        }
        let records = host.agent.as_ref().unwrap().status().records;
        let origin = Record::from_json(&records[0])
            .unwrap()
            .origin
            .unwrap_or_default();
        assert_eq!(origin.own_logins == ["sso"], is_own, "{words}");
    }
}
