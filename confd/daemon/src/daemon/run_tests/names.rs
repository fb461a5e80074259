//! A file for each name that the keys have: it comes and goes with its name.

use confd_decide::agent::Done;

use super::*;

/// A resource that makes `out/<name>.conf` for each name below `/sites`, and records each reload in `log`.
pub(super) fn sites(fixture: &Fixture, more: &str) {
    fixture.template("sites", "{{ vars.each }}={{ getv(key='/port') }}");
    let text = format!(
        "src: sites.tera\ndest: {}/{{{{name}}}}.conf\nfor_each: /sites\nprefix: '/sites/{{{{name}}}}'\nkeys: [/]\n\
         quiet_min: 0\nreload_cmd: echo {{{{name}}}} >> {}\n{more}",
        fixture.path("out").display(),
        fixture.path("log").display(),
    );
    fixture.write("confd/conf.d/sites.yaml", &text);
}

#[tokio::test]
async fn onetime_waits_for_the_for_each_names_and_their_keys() {
    let fixture = Fixture::new();
    fixture.template(
        "sites",
        "{% for key in ls(path='/') %}{{ key }}{% endfor %}",
    );
    let text = format!(
        "src: sites.tera\ndest: {}/{{{{name}}}}.conf\nfor_each: /sites\nkeys: [/]\n\
         prefix: '/ports/{{{{name}}}}'\n",
        fixture.path("out").display(),
    );
    fixture.write("confd/conf.d/sites.yaml", &text);
    fixture
        .memory
        .put(&[("/sites/a", ""), ("/ports/a/http", "1")]);
    let config = Config {
        onetime: true,
        ..fixture.config()
    };
    let agent = fixture.start_as(config).await;
    let status = wait_for(&agent, "end", |status| status.finished.is_some()).await;
    assert_eq!(
        (status.finished, fixture.read("out/a.conf").as_str()),
        (Some(true), "http")
    );
    agent.stop().await;
}

#[tokio::test]
async fn each_name_has_a_file_that_is_removed_with_it() {
    let fixture = Fixture::new();
    sites(&fixture, "");
    fixture
        .memory
        .put(&[("/sites/a/port", "1"), ("/sites/b/port", "2")]);
    fixture.write("out/foreign.conf", "nobody's");
    let agent = fixture.start().await;
    wait_for(&agent, "two files", |status| {
        status.ready && status.resources.len() == 2
    })
    .await;
    assert_eq!(fixture.read("out/a.conf"), "a=1");
    assert_eq!(fixture.read("out/b.conf"), "b=2");
    fixture.memory.put(&[("/sites/c/port", "3")]);
    wait_for(&agent, "a third", |status| {
        status.ready && status.resources.len() == 3
    })
    .await;
    fixture.memory.remove("/sites/b/port");
    wait_for(&agent, "the end of one", |status| {
        status.ready && status.resources.len() == 2
    })
    .await;
    assert_eq!(
        names(&fixture.path("out")),
        ["a.conf", "c.conf", "foreign.conf"]
    );
    let mut reloads: Vec<String> = fixture.read("log").lines().map(str::to_owned).collect();
    reloads.sort();
    assert_eq!(
        reloads,
        ["a", "b", "b", "c"],
        "the service is also reloaded after the removal"
    );
    agent.stop().await;
    // These changes happen while the agent is down: keys are deleted, and the destination moves.
    fixture.memory.remove("/sites/a/port");
    let text = fixture.read("confd/conf.d/sites.yaml");
    fixture.write(
        "confd/conf.d/sites.yaml",
        &text.replace("{{name}}.conf", "new-{{name}}.conf"),
    );
    let agent = fixture.start().await;
    wait_for(&agent, "the new place", |status| {
        status.ready && status.resources.len() == 1
    })
    .await;
    assert_eq!(names(&fixture.path("out")), ["foreign.conf", "new-c.conf"]);
    agent.stop().await;
}

#[tokio::test]
async fn a_removed_file_stays_pending_until_its_reload_succeeds() {
    let fixture = Fixture::new();
    let up = fixture.path("up");
    sites(&fixture, "rollback: false\n");
    let text = fixture.read("confd/conf.d/sites.yaml");
    let reloads = format!("reload_cmd: test -e {} && echo", up.display());
    fixture.write(
        "confd/conf.d/sites.yaml",
        &text.replace("reload_cmd: echo", &reloads),
    );
    fixture.memory.put(&[("/sites/a/port", "1")]);
    std::fs::write(&up, "").unwrap();
    let agent = fixture.start().await;
    wait_for(&agent, "the file", |status| {
        status.ready && status.resources.len() == 1
    })
    .await;
    std::fs::remove_file(&up).unwrap();
    fixture.memory.remove("/sites/a/port");
    wait_for(&agent, "the fault", |status| {
        resource(status, "sites/a").stale.is_some()
    })
    .await;
    assert_eq!(names(&fixture.path("out")), [""; 0]);
    agent.stop().await;
    std::fs::write(&up, "").unwrap();
    let agent = fixture.start().await;
    wait_for(&agent, "nothing left", |status| {
        status.finished.is_none() && status.source.revision > 0 && status.resources.is_empty()
    })
    .await;
    assert_eq!(fixture.read("log"), "a\na\n");
    agent.stop().await;
}

#[tokio::test]
async fn on_missing_empties_or_keeps_the_file_of_a_deleted_name() {
    for (policy, left) in [("empty", ""), ("keep", "a=1")] {
        let fixture = Fixture::new();
        sites(&fixture, &format!("on_missing: {policy}\n"));
        fixture
            .memory
            .put(&[("/sites/a/port", "1"), ("/sites/b/port", "2")]);
        let agent = fixture.start().await;
        wait_for(&agent, "two files", |status| {
            status.ready && status.resources.len() == 2
        })
        .await;
        fixture.memory.remove("/sites/a/port");
        wait_for(&agent, "the leftover file", |status| {
            let seen = status.source.revision == 3 && status.ready;
            let there = status.resources.iter().any(|one| one.name == "sites/a");
            seen && there == (policy == "empty") && fixture.read("out/a.conf") == left
        })
        .await;
        assert!(fixture.path("out/a.conf").exists());
        agent.stop().await;
    }
}

#[tokio::test]
async fn files_of_names_that_are_all_gone_stay_until_the_loss_is_accepted() {
    for policy in ["delete", "empty"] {
        let fixture = Fixture::new();
        let guard = format!("on_missing: {policy}\nguard: {{lose_max: 50%, gone_max: 50%}}\n");
        sites(&fixture, &guard);
        let template = "upstream {{ vars.each }} { server x:{{ getv(key='/port') }}; }";
        fixture.template("sites", template);
        let keys = ["/sites/a/port", "/sites/b/port", "/sites/c/port"];
        fixture.memory.put(&keys.map(|key| (key, "1")));
        let agent = fixture.start().await;
        wait_for(&agent, "three files", |status| {
            status.ready && status.resources.len() == 3
        })
        .await;
        fixture.memory.remove(keys[0]);
        wait_for(&agent, "the end of one", |status| {
            let there =
                fixture.path("out/a.conf").exists() && !fixture.read("out/a.conf").is_empty();
            status.ready && !there
        })
        .await;
        fixture.memory.clear();
        let status = wait_for(&agent, "two refusals", |status| {
            let stale = status.resources.iter().filter(|one| one.stale.is_some());
            stale.count() == 2
        })
        .await;
        let refusal = resource(&status, "sites/b").stale.clone().unwrap().problem;
        let expected = "guard: upstream b would lose 1 of its 1 servers at once";
        assert!(refusal.message.starts_with(expected), "{}", refusal.message);
        assert!(refusal.hint.unwrap().ends_with("--resource sites"));
        assert!(!fixture.read("out/b.conf").is_empty() && !fixture.read("out/c.conf").is_empty());
        agent.stop().await;
        let mut accepting = fixture.config();
        accepting.accept_loss = true;
        accepting.only = Some("sites".to_owned());
        let agent = fixture.start_as(accepting).await;
        wait_for(&agent, "the loss", |status| {
            status.ready
                && fixture.read("out/b.conf").is_empty()
                && fixture.read("out/c.conf").is_empty()
        })
        .await;
        assert_eq!(fixture.path("out/b.conf").exists(), policy == "empty");
        agent.stop().await;
    }
}

/// Drives a runner by hand, so that a test decides the order of its inputs.
struct Driven {
    runner: Runner,
    effects: Vec<Effect>,
}

impl Driven {
    /// Writes `out/a.conf`, then deletes its name without performing the effects.
    async fn after_a_deletion(fixture: &Fixture, template: &str) -> Self {
        sites(fixture, "");
        fixture.template("sites", template);
        let backend = Box::new(fixture.memory.clone());
        let status = watch::channel(Status::default()).0;
        let mut driven = Self {
            runner: Runner::new(
                fixture.config(),
                backend,
                status,
                None,
                watch::channel(Default::default()).1,
            ),
            effects: Vec::new(),
        };
        driven.load(fixture);
        driven.list(&Keys::from([("/sites/a/port".into(), "1".into())]), 2);
        assert_eq!(driven.settle().await, ["1"]);
        driven.list(&Keys::new(), 3);
        driven
    }

    fn load(&mut self, fixture: &Fixture) {
        let resources = load(&fixture.config()).unwrap();
        self.runner.loaded(resources, &mut self.effects);
    }

    fn list(&mut self, keys: &Keys, revision: i64) {
        let listing = event(true, &Keys::new(), keys, revision);
        self.runner.event(listing, &mut self.effects);
    }

    /// Runs until no step is left. Returns the text or the error of each render.
    async fn settle(&mut self) -> Vec<String> {
        let mut renders = Vec::new();
        loop {
            self.runner.perform(&mut self.effects);
            if self.runner.jobs.running_steps() == 0 {
                return renders;
            }
            let result = self.runner.jobs.step_finished().await.unwrap();
            if let Done::Rendered(output) = &result.done {
                renders.push(match &output.result {
                    Ok(text) => String::from_utf8_lossy(text).into_owned(),
                    Err(fault) => fault.message.clone(),
                });
            }
            self.runner.step_finished(result, &mut self.effects);
        }
    }
}

#[tokio::test]
async fn a_deleted_name_is_removed_in_one_pass() {
    let fixture = Fixture::new();
    let mut driven = Driven::after_a_deletion(&fixture, "{{ getv(key='/port') }}").await;
    assert_eq!(driven.settle().await, [""]);
    assert_eq!(names(&fixture.path("out")), [""; 0]);
    assert_eq!(fixture.read("log"), "a\na\n");
}

#[tokio::test]
async fn a_pass_that_becomes_due_during_a_removal_does_not_start() {
    let fixture = Fixture::new();
    let mut driven = Driven::after_a_deletion(&fixture, "1").await;
    driven.load(&fixture);
    assert_eq!(driven.settle().await, [""]);
    assert_eq!(names(&fixture.path("out")), [""; 0]);
    assert!(driven.runner.machine.reports().is_empty());
}

#[tokio::test]
async fn a_deleted_name_leaves_no_data_behind() {
    let fixture = Fixture::new();
    let mut driven = Driven::after_a_deletion(&fixture, "1").await;
    assert_eq!(driven.runner.jobs.remembered(), 1);
    driven.settle().await;
    assert_eq!(driven.runner.jobs.remembered(), 0);
}
