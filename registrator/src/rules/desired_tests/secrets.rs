//! `SERVICE_*` variables and other secrets, in records and warnings.

use super::*;
use crate::rules::advice::{self, Surroundings};
use crate::rules::explain::Explanation;

const SECRET: &str = "hunter2";

/// What `explain` prints and the registry gets for a container with two ports, two secrets, a region and this label.
fn explained(label: &str, kind: Kind, is_gliderlabs: bool) -> String {
    let mut container = base();
    container.exposed.extend([port("80/tcp"), port("81/tcp")]);
    container.env = vec![
        format!("SERVICE_KEY={SECRET}"),
        format!("SERVICE_80_DB=postgres://ann:{SECRET}@db"),
        "SERVICE_REGION=eu".to_owned(),
    ];
    if let Some((name, value)) = label.split_once('=') {
        container.labels.insert(name.to_owned(), value.to_owned());
    }
    let rules = Rules {
        internal: true,
        upstream_names: is_gliderlabs,
        ..Rules::new("h1", vec![Layout::new(kind, "s")])
    };
    let evaluation = evaluate(&container, &rules, State::Up, "now");
    let mut explanation = Explanation::new("a", "a", &evaluation, &BTreeMap::new());
    let warnings = advice::warnings(&container, &rules, &evaluation, Surroundings::default());
    let warnings = warnings.into_iter().map(|warning| warning.text);
    explanation.warnings.extend(warnings);
    // The explanation redacts what the registry would get.
    explanation.to_text() + &evaluation.wanted.into_values().collect::<String>()
}

#[test]
fn a_native_record_takes_metadata_only_from_labels() {
    for is_gliderlabs in [false, true] {
        let text = explained("SERVICE_TEAM=a", Kind::Native, is_gliderlabs);
        assert!(
            !text.contains(SECRET) && !text.contains("warning"),
            "{text}"
        );
        assert!(text.contains(r#""meta":{"team":"a"}"#), "{text}");
        let reason = "not from the variables SERVICE_80_DB, SERVICE_KEY, SERVICE_REGION\n";
        assert!(text.contains(reason), "{text}");
    }
}

#[test]
fn a_label_is_published_in_place_of_a_secret_variable() {
    for (label, attribute) in [
        ("SERVICE_KEY=shown", r#""key":"shown""#),
        ("SERVICE_KEY=", r#""key":"""#),
        ("muster.meta.key=shown", r#""key":"shown""#),
    ] {
        let text = explained(label, Kind::Consul, true);
        assert!(text.contains(attribute) && !text.contains(SECRET), "{text}");
        assert!(
            text.contains("variable SERVICE_80_DB looks secret"),
            "{text}"
        );
    }
}

#[test]
fn other_layouts_leave_out_secret_variables_and_name_them_once() {
    for (kind, has_attributes) in [
        (Kind::Consul, true),
        (Kind::ZooKeeper, true),
        (Kind::Registrator, false),
    ] {
        let text = explained("", kind, true);
        assert!(!text.contains(SECRET), "{text}");
        assert_eq!(text.contains(r#""region":"eu""#), has_attributes, "{text}");
        let warning = "the variables SERVICE_80_DB and SERVICE_KEY look secret, and are left out";
        assert_eq!(
            text.matches(warning).count(),
            usize::from(has_attributes),
            "{text}"
        );
    }
}

#[test]
fn a_check_with_a_token_runs_and_no_hint_switches_it_off() {
    let mut container = base();
    container.exposed.insert(port("80/tcp"));
    container.env = vec![format!("SERVICE_CHECK_HTTP=/up?token={SECRET}")];
    for (kind, upstream_names) in [
        (Kind::Native, false),
        (Kind::Native, true),
        (Kind::Consul, false),
        (Kind::Consul, true),
    ] {
        let is_consul = kind == Kind::Consul;
        let rules = Rules {
            internal: true,
            upstream_names,
            ..Rules::new("h1", vec![Layout::new(kind, "s")])
        };
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        let warnings = advice::warnings(&container, &rules, &evaluation, Surroundings::default());
        let warnings: String = warnings.into_iter().map(|warning| warning.text).collect();
        assert!(!warnings.contains("SERVICE_CHECK_HTTP="), "{warnings}");
        let stored: String = evaluation.wanted.values().cloned().collect();
        assert_eq!(stored.contains(SECRET), is_consul, "{stored}");
        let text = Explanation::new("a", "a", &evaluation, &BTreeMap::new()).to_text();
        assert!(!text.contains(SECRET), "{text}");
        if !is_consul {
            assert_eq!(evaluation.checks.len(), 1);
        }
    }
}
