use super::*;

const UPSTREAMS: &str = "upstreams";

/// Both files, with these lines after the edition, and the limit 60 unless the lines have another.
fn files(upstreams: &str, timeouts: &str) -> Files {
    let file = |lines: &str| {
        let text = format!("edition first, limit 60, {lines}").replace(", ", "\n");
        File::parse(text.as_bytes().into())
    };
    Files::from([
        (UPSTREAMS.to_owned(), file(upstreams)),
        ("timeouts".to_owned(), file(timeouts)),
    ])
}

/// A host whose proxy runs on current files, with the instance 1 of `web`.
struct Host {
    truth: Truth,
    followed: Followed,
    disk: Files,
}

impl Host {
    fn new() -> Self {
        let mut host = Self {
            truth: Truth::default(),
            followed: Followed::default(),
            disk: Files::new(),
        };
        for resource in Resource::ALL {
            host.set_limit(resource, "60");
        }
        host.truth.add_name("web".to_owned(), false);
        host.register("server 1 web ;");
        host.place("server 1 web ;");
        host.at_rest(Followed::settled);
        host
    }

    /// The limit 0 is invalid.
    fn set_limit(&mut self, resource: Resource, limit: &str) {
        let settings = Settings {
            edition: "first".to_owned(),
            limit: limit.to_owned(),
        };
        self.truth.set_settings(resource, settings, limit != "0");
        self.followed.changed(&self.truth);
    }

    fn register(&mut self, servers: &str) {
        self.truth.servers = listed(&files(servers, ""));
        self.followed.changed(&self.truth);
    }

    fn place(&mut self, upstreams: &str) {
        self.disk = files(upstreams, "");
        for (name, file) in &self.disk {
            self.followed.placed(name, Some(file), &self.truth);
        }
    }

    fn at_rest<T>(&mut self, check: impl FnOnce(&mut Followed, &Rest<'_>) -> T) -> T {
        let rest = Rest {
            truth: &self.truth,
            disk: &self.disk,
            loaded: Some(&self.disk),
        };
        check(&mut self.followed, &rest)
    }

    fn admitted(&mut self) -> Option<&'static str> {
        violated(self.at_rest(|followed, rest| followed.check_admitted(rest, false)))
    }
}

fn violated(check: Check) -> Option<&'static str> {
    check.err().map(|violation| violation.invariant)
}

#[test]
fn the_proxy_must_run_on_files_with_current_instances() {
    let mut host = Host::new();
    host.register("server 2 web ;");
    let (old, new) = (files("server 1 web ;", ""), files("server 2 web ;", ""));
    for (disk, loaded, expected) in [
        (&new, Some(&new), None),
        (&new, None, None),
        (&new, Some(&old), Some(CURRENT)),
        (&old, Some(&old), Some(CURRENT)),
        (&old, None, Some(CURRENT)),
    ] {
        let truth = &host.truth;
        assert_eq!(
            violated(check_current(&Rest {
                truth,
                disk,
                loaded
            })),
            expected
        );
    }
}

#[test]
fn a_dropped_instance_may_return_only_after_a_failure() {
    for (has_failed, expected) in [(true, None), (false, Some(DROPPED))] {
        let mut host = Host::new();
        host.register("server 2 web ;");
        host.place("server 2 web ;");
        if has_failed {
            host.followed.failed(&Files::new());
        }
        host.place("server 1 web ;");
        assert_eq!(violated(host.followed.check_reload()), expected);
    }
}

#[test]
fn only_an_instance_without_a_model_may_wait_and_only_during_an_error() {
    let mut host = Host::new();
    host.set_limit(Resource::Upstreams, "0");
    host.register("");
    host.register("server 2 web ;, server 3 api ;");
    host.place("");
    assert_eq!(host.admitted(), Some(ADMITTED));
    host.place("server 2 web ;");
    assert_eq!(host.admitted(), None);
    host.set_limit(Resource::Upstreams, "60");
    assert_eq!(host.admitted(), Some(ADMITTED));
    host.place("server 2 web ;, server 3 api ;");
    assert_eq!(host.admitted(), None);
    host.set_limit(Resource::Upstreams, "61");
    assert_eq!(host.admitted(), Some(ADMITTED));
}

#[test]
fn a_new_name_needs_the_keys_of_its_time_in_both_files() {
    let mut host = Host::new();
    host.set_limit(Resource::Timeouts, "61");
    host.truth.add_name("api".to_owned(), true);
    for (upstreams, timeouts, expected) in [
        ("server 1 web ;", "", None),
        ("auth api, server 3 api ;", "limit 61, auth api", None),
        ("auth api, server 3 api ;", "auth api", Some(NEW)),
        ("auth api, server 3 api ;", "limit 61", Some(NEW)),
        ("server 3 api ;", "limit 61, auth api", Some(NEW)),
    ] {
        let check = check_loaded(&files(upstreams, timeouts), &host.truth);
        assert_eq!(violated(check), expected, "{upstreams} with {timeouts}");
    }
}

#[test]
fn rejected_settings_may_return_only_if_the_user_sets_them_again() {
    let mut host = Host::new();
    host.set_limit(Resource::Upstreams, "0");
    host.place("limit 0");
    let mut rejected = host.disk.clone();
    assert_eq!(violated(host.followed.check_start(&rejected)), None);
    rejected.retain(|name, _| name == UPSTREAMS);
    host.followed.failed(&rejected);
    host.place("");
    host.at_rest(Followed::rested);
    assert_eq!(violated(host.followed.check_start(&host.disk)), None);
    assert_eq!(
        violated(host.followed.check_start(&rejected)),
        Some(REJECTED)
    );
    host.set_limit(Resource::Upstreams, "60");
    host.set_limit(Resource::Upstreams, "0");
    assert_eq!(violated(host.followed.check_start(&rejected)), None);
}

#[test]
fn inputs_that_are_valid_together_may_wait_only_after_a_false_proof() {
    let mut host = Host::new();
    let together = |host: &mut Host| {
        violated(host.at_rest(|followed, rest| followed.check_together(rest, false)))
    };
    host.truth.pairs = [2, 0];
    assert_eq!(together(&mut host), None);
    host.truth.pairs = [2, 2];
    assert_eq!(together(&mut host), Some(TOGETHER));
    host.followed.answered(true, true);
    host.followed.answered(false, false);
    assert_eq!(together(&mut host), Some(TOGETHER));
    host.followed.answered(true, true);
    host.place("server 1 web ;");
    host.followed.answered(false, false);
    assert_eq!(together(&mut host), None);
}

#[test]
fn haproxy_must_have_the_servers_of_its_files() {
    let host = Host::new();
    for (running, expected) in [
        ("server 1 web ;", None),
        ("", Some(SERVERS)),
        ("server 1 web ;, server 2 web ;", Some(SERVERS)),
    ] {
        let rest = Rest {
            truth: &host.truth,
            disk: &host.disk,
            loaded: Some(&files(running, "")),
        };
        assert_eq!(violated(check_servers(&rest)), expected, "{running}");
    }
}
