//! The project `own` deploys its service `web` on `h1`, and that service has the name `app`. Everything else is on `h2`.

use catalog::names::Entry;
use serde_json::{Value, json};

use super::*;

const NOW_MS: u64 = 1000;

/// `PROJECT:WORD,…`, with an empty project outside Compose.
fn record(text: &str, host: &str) -> Record {
    let (project, words) = text.split_once(':').unwrap_or((text, ""));
    let has = |word: &str| words.split(',').any(|one| one == word);
    let container = json!({
        "id": "a", "name": "a", "image": "app:1", "port": 80, "started_at": "",
        "project": (!project.is_empty()).then_some(project), "service": "web",
    });
    let value = json!({
        "version": 1, "id": "a", "instance": "a", "name": "app", "node": if has("here") { "h1" } else { host },
        "address": "172.17.0.2", "addresses": [], "port": 80, "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10,
        "state": "up", "tags": [], "meta": {}, "updated_at": "", "container": (!has("static")).then_some(container),
        "origin": {"named": has("label"), "owns_name": has("owns"), "waits": has("waits").then(|| json!({"reason": "taken"}))},
    });
    let routes = ["a.test", "b.test"].into_iter().filter(|host| has(host));
    Record {
        routes: routes.map(|host| Route::parse(host).unwrap()).collect(),
        ..serde_json::from_value(value).unwrap()
    }
}

fn claim(text: &str, since: u64) -> Claim {
    let (project, word) = text.split_once(':').unwrap();
    Claim {
        project: project.to_owned(),
        since,
        labelled: word == "label",
        owned: ["owns", "removed"].contains(&word),
        waits: word == "waits",
        deaf: word == "deaf",
        containers: (word != "removed").then(String::new).into_iter().collect(),
        free_at: (word == "removed").then_some(NOW_MS + 1),
        ..Claim::default()
    }
}

/// `facts` are stored records, or begin with `claim=`, `present=`, `holder=` or `key=`.
fn names(planned: &str, facts: &str) -> Names {
    let mut names = Names {
        project: "own".to_owned(),
        planned: [(
            "web".to_owned(),
            vec![record(&format!("own:{planned}"), "h1")],
        )]
        .into(),
        now_ms: NOW_MS,
        ..Names::default()
    };
    let (mut entry, mut keys) = (Entry::default(), Vec::<(String, Value)>::new());
    for (since, fact) in (0..).zip(facts.split_whitespace()) {
        match fact.split_once('=') {
            Some(("claim", text)) => entry.claims.push(claim(text, since)),
            Some(("present", text)) => names.present.push(record(text, "h1")),
            Some(("holder", project)) => keys.push((
                "single/app".to_owned(),
                json!({"host": "h1", "project": project, "service": "web"}),
            )),
            Some((_, name)) => keys.push((format!("container/h2/{name}"), json!({}))),
            None => names.stored.push(record(fact, "h2")),
        }
    }
    let keys: Vec<(String, String)> = keys
        .iter()
        .map(|(key, value)| (format!("/muster/overrides/{key}"), value.to_string()))
        .collect();
    names.overrides = Overrides::read(keys.iter().map(|(key, value)| (&**key, value.as_bytes())));
    names.claims = [("app".to_owned(), [("h2".to_owned(), entry)].into())].into();
    names
}

fn meetings(planned: &str, facts: &str) -> String {
    let found = names(planned, facts).meetings("web");
    let texts: Vec<String> = found.iter().map(ToString::to_string).collect();
    texts.join("; ")
}

#[test]
fn a_first_meeting_is_found_on_any_host() {
    let joins = "share the service app and its traffic with the Compose project prod on h2";
    let displaces = "take the name app from the Compose project prod on h2";
    let shares_route = "share the requests for a.test with the Compose project prod on h2";
    for (planned, facts, expected) in [
        ("label", "prod:label", joins),
        ("label,a.test", "prod:label,a.test prod:owns", joins),
        ("label", "claim=prod:label", joins),
        ("label", "prod:owns claim=prod:owns", displaces),
        ("label", "prod", displaces),
        ("label", "claim=prod:owns", displaces),
        (
            "label",
            "prod:owns own:waits present=own claim=prod:owns claim=own:waits",
            displaces,
        ),
        (
            "label",
            ":owns",
            "take the name app from a container outside Compose on h2",
        ),
        ("label", "prod:label key=shares:app:blue:own", joins),
        ("label", "prod:label key=shares:api:own:prod", joins),
        ("a.test", "prod:label,a.test", shares_route),
        ("a.test", "prod:label,a.test own:waits,b.test", shares_route),
        ("label,a.test", "prod:waits,a.test", shares_route),
    ] {
        assert_eq!(meetings(planned, facts), expected, "{planned} {facts}");
    }
}

#[test]
fn harmless_deployments_meet_no_project() {
    for (case, planned, facts) in [
        ("the first", "label", ""),
        ("a further host", "label", "own:label"),
        (
            "a later run of a pair",
            "label",
            "prod:label own:label,here",
        ),
        ("a pair's further host", "label", "prod:label own:label"),
        ("after a stop", "label", "prod:label present=own:label"),
        (
            "stopped on another host",
            "label",
            "prod:label claim=own:label",
        ),
        ("accepted", "label", "prod:label key=shares:app:own:prod"),
        (
            "accepted by the other",
            "label",
            "a:label key=shares:app:a:own",
        ),
        ("the owner gets a label", "label", "own:owns staging:waits"),
        ("served together by 0.8", "label", ":label own"),
        ("a second copy", "label", "prod:label holder=prod"),
        ("the holder", "label", "claim=staging:label holder=own"),
        ("the owner was removed", "label", "claim=prod:removed"),
        (
            "the other waits",
            "label",
            "staging:waits claim=staging:waits",
        ),
        ("a client", "label", ":owns claim=:deaf"),
        ("a static service", "label", ":static"),
        ("no label", "", "prod:label"),
        ("another route", "b.test", "prod:label,a.test"),
        ("a route that it cannot get", "a.test", "prod:owns,a.test"),
        (
            "a shared route",
            "a.test",
            "prod:label,a.test present=own:a.test",
        ),
    ] {
        assert_eq!(meetings(planned, facts), "", "{case}");
    }
}

#[test]
fn a_service_is_told_why_it_will_not_get_its_name() {
    let taken = "the Compose project prod has it, as long as one of its containers exists; if it should have the name, run `muster services app --give-to own`";
    let labelled = "the Compose project prod has it by a label; to share the service";
    for (planned, facts, expected) in [
        ("", "prod:owns claim=prod:owns", taken),
        ("", "claim=prod:owns claim=own:waits", taken),
        ("", "prod", taken),
        ("", "prod:label", labelled),
        (
            "",
            "own:label,here claim=prod:label claim=own:label",
            labelled,
        ),
        (
            "",
            "claim=prod:removed",
            "is held for the Compose project prod",
        ),
        (
            "",
            "claim=own:owns claim=new:label",
            "has taken it with a label",
        ),
        ("", "a b key=shared:app", "another project has used it too"),
        ("label", "holder=prod", "second copy of app"),
        ("", "", ""),
        ("", "own", ""),
        (
            "",
            "own:owns staging:waits claim=own:owns claim=staging:waits",
            "",
        ),
        ("", "own:label claim=prod:label claim=own:label", ""),
        ("", ":owns claim=:deaf", ""),
        ("label", "prod:owns claim=prod:owns", ""),
        ("label", "holder=own", ""),
    ] {
        let notes = names(planned, facts).notes("web").concat();
        assert!(
            notes.contains(expected) && notes.is_empty() == expected.is_empty(),
            "{planned} {facts}: {notes}"
        );
    }
}

#[test]
fn consent_is_stored_under_the_key_that_later_runs_read() {
    let found = names("label", "prod:label").meetings("web");
    let (key, value) = found[0].acceptance("h1", "own");
    assert_eq!(key, "/muster/overrides/container/h1/shares:app:own:prod");
    let later = Names {
        overrides: Overrides::read([(&*key, value.as_bytes())]),
        ..names("label", "prod:label")
    };
    assert_eq!(later.meetings("web"), []);
}
