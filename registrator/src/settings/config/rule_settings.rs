//! The settings that affect registration, by flag name. The agent publishes them in the store, so that verbs such as
//! `explain` apply the same rules. None of them is a secret.

use std::collections::BTreeMap;

use super::Args;

/// Values by flag name.
pub(crate) type RuleSettings = BTreeMap<String, String>;

/// A flag's name and its field.
type Setting<T> = (&'static str, fn(&mut Args) -> &mut T);

const STRING_FLAGS: [Setting<Option<String>>; 18] = [
    ("deregister", |a| &mut a.deregister),
    ("family", |a| &mut a.selection.family),
    ("filter", |a| &mut a.selection.filter),
    ("gate", |a| &mut a.selection.gate),
    ("gate-timeout", |a| &mut a.selection.gate_timeout),
    ("interface", |a| &mut a.selection.interface),
    ("ip", |a| &mut a.ip),
    ("labels", |a| &mut a.labels),
    ("network", |a| &mut a.selection.network),
    ("prefer", |a| &mut a.selection.prefer),
    ("prefix", |a| &mut a.prefix),
    ("registry", |a| &mut a.registry),
    ("routes", |a| &mut a.routes),
    ("service-prefix", |a| &mut a.service_prefix),
    ("tags", |a| &mut a.tags),
    ("traefik-entry-points", |a| &mut a.traefik_entry_points),
    ("ttl", |a| &mut a.ttl),
    ("use-ip-from-label", |a| &mut a.selection.use_ip_from_label),
];

const BOOL_FLAGS: [Setting<bool>; 4] = [
    ("allow-scripts", |a| &mut a.selection.allow_scripts),
    ("explicit", |a| &mut a.selection.explicit),
    ("internal", |a| &mut a.internal),
    ("opt-in", |a| &mut a.selection.opt_in),
];

const TRAEFIK_ENABLE: &str = "require-traefik-enable";
const LAYOUT: &str = "layout";
const LAYOUT_TEMPLATE: &str = "layout-template";

/// Collects the settings from `args`, into which the file has been merged.
pub(super) fn from_args(args: &Args) -> RuleSettings {
    let mut args = args.clone();
    let texts = STRING_FLAGS.iter().filter_map(|(name, field)| {
        let value = field(&mut args).clone();
        Some(((*name).to_owned(), value?))
    });
    let mut all: RuleSettings = texts.collect();
    for (name, field) in BOOL_FLAGS {
        if *field(&mut args) {
            all.insert(name.to_owned(), "true".to_owned());
        }
    }
    let required = args.require_traefik_enable;
    all.extend(required.map(|value| (TRAEFIK_ENABLE.to_owned(), value.to_string())));
    let layout = (!args.layout.is_empty()).then(|| args.layout.join(","));
    all.extend(layout.map(|layout| (LAYOUT.to_owned(), layout)));
    let templates = &args.layout_template;
    if !templates.is_empty() {
        all.insert(LAYOUT_TEMPLATE.to_owned(), templates.join("\n"));
    }
    all
}

/// Fills unset flags from the published settings. Returns the ones it applied, as `--name=value`.
pub(crate) fn apply(args: &mut Args, all: &RuleSettings) -> Vec<String> {
    let mut applied = Vec::new();
    let mut take = |name: &str, value: &str| applied.push(format!("--{name}={value}"));
    for (name, field) in STRING_FLAGS {
        if let (None, Some(value)) = (field(args).as_ref(), all.get(name)) {
            take(name, value);
            *field(args) = Some(value.clone());
        }
    }
    for (name, field) in BOOL_FLAGS {
        if !*field(args) && all.contains_key(name) {
            take(name, "true");
            *field(args) = true;
        }
    }
    if let (None, Some(value)) = (args.require_traefik_enable, all.get(TRAEFIK_ENABLE)) {
        take(TRAEFIK_ENABLE, value);
        args.require_traefik_enable = value.parse().ok();
    }
    if let (true, Some(layout)) = (args.layout.is_empty(), all.get(LAYOUT)) {
        take(LAYOUT, layout);
        args.layout.push(layout.clone());
    }
    if let (true, Some(templates)) = (args.layout_template.is_empty(), all.get(LAYOUT_TEMPLATE)) {
        for template in templates.lines() {
            take(LAYOUT_TEMPLATE, template);
            args.layout_template.push(template.to_owned());
        }
    }
    applied
}

#[cfg(test)]
mod tests {
    use store_client::access::ConnectionArgs;

    use super::super::file::File;
    use super::*;

    #[test]
    fn a_running_agent_s_settings_fill_in_unset_flags() {
        let given = Args {
            internal: true,
            ttl: Some("5".to_owned()),
            layout: vec!["native".to_owned(), "grpc".to_owned()],
            connection: ConnectionArgs {
                password: Some("secret".to_owned()),
                ..ConnectionArgs::default()
            },
            ..Args::default()
        };
        let file: File =
            serde_yaml::from_str("opt-in: true\nttl: 9\nip: [10.0.0.1, 10.0.0.2]\n").unwrap();
        let actual = from_args(&file.merge_into(given));
        let shown: Vec<String> = actual
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        assert_eq!(
            shown,
            [
                "internal=true",
                "ip=10.0.0.1,10.0.0.2",
                "layout=native,grpc",
                "opt-in=true",
                "ttl=5"
            ]
        );
        let mut beside = Args {
            ip: Some("10.0.0.9".to_owned()),
            ..Args::default()
        };
        let taken = apply(&mut beside, &actual);
        assert_eq!(
            taken,
            [
                "--ttl=5",
                "--internal=true",
                "--opt-in=true",
                "--layout=native,grpc"
            ]
        );
        assert_eq!(beside.ip.as_deref(), Some("10.0.0.9"));
        assert!(beside.internal && beside.selection.opt_in);
        assert_eq!(apply(&mut beside, &actual), [] as [String; 0]);
    }
}
