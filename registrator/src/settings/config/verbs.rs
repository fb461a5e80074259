//! The table of verbs,
//! used for the help text and to validate the command line.

/// Every verb, with its operands and what it does.
pub(crate) const VERBS: [(&str, &str, &str); 13] = [
    (
        "explain",
        "<container>",
        "explain why a container is or is not registered",
    ),
    (
        "plan",
        "",
        "show what an agent would change in the store; exit status 2 if there are changes",
    ),
    (
        "check-migration",
        "",
        "compare another registrator's keys with those this one would write; exit status 2 if there are changes",
    ),
    ("list", "", "list this node's registrations"),
    (
        "lint",
        "<compose file or container>",
        "check labels; exit status 1 if there are problems",
    ),
    (
        "events",
        "",
        "follow the engine's events as the agent sees them",
    ),
    (
        "doctor",
        "",
        "check the engine, the store and this host's addresses",
    ),
    (
        "drain",
        "<target>",
        "take out of traffic; --wait, --then stop, --for, --reason",
    ),
    (
        "undrain",
        "<target>",
        "remove a drain, maintenance or weight override",
    ),
    (
        "maintenance",
        "<target>",
        "put into maintenance; --for, --reason",
    ),
    (
        "weight",
        "<target> <0-65535>",
        "change its share of traffic; --for, --reason",
    ),
    (
        "overrides",
        "",
        "list all drain, maintenance and weight overrides",
    ),
    ("run", "", "run the agent (the default)"),
];

/// All verbs, for `--help`.
pub(crate) fn verbs() -> String {
    let mut text = "verbs:".to_owned();
    for (name, operands, description) in VERBS {
        let call = format!("{name} {operands}");
        text.push_str(&format!("\n  {call:<36} {description}"));
    }
    text.push_str(
        "\nA target is a container of this node (see --node), or service/<name>, or node/<name>.",
    );
    text
}
