//! The verbs of the command line, as its help lists them.

/// Every verb, with its operands and what it does.
pub(crate) const VERBS: [(&str, &str, &str); 13] = [
    (
        "explain",
        "<container>",
        "why a container is registered as it is, or is not",
    ),
    (
        "plan",
        "",
        "what an agent would change in the store now; exit status 2 when something",
    ),
    (
        "check-migration",
        "",
        "what another registrator has registered here, and what this one would write, change and remove; exit status 2 when something",
    ),
    ("list", "", "what the store holds of this node"),
    (
        "lint",
        "<compose file or container>",
        "what is wrong with labels; exit status 1 when something",
    ),
    (
        "events",
        "",
        "what happens on the engine, as the agent understands it",
    ),
    (
        "doctor",
        "",
        "whether engine, store and addresses are as they should be",
    ),
    (
        "drain",
        "<target>",
        "take out of traffic; --wait, --then stop, --for, --reason",
    ),
    (
        "undrain",
        "<target>",
        "take a drain, maintenance and weight back",
    ),
    (
        "maintenance",
        "<target>",
        "mark as being worked on; --for, --reason",
    ),
    (
        "weight",
        "<target> <0-65535>",
        "change its share of traffic; --for, --reason",
    ),
    (
        "overrides",
        "",
        "every drain, maintenance and weight there is",
    ),
    ("run", "", "the agent itself, as without a verb"),
];

/// All verbs, for `--help`.
pub(crate) fn verbs() -> String {
    let mut text = "verbs:".to_owned();
    for (name, operands, does) in VERBS {
        let call = format!("{name} {operands}");
        text.push_str(&format!("\n  {call:<36} {does}"));
    }
    text.push_str(
        "\nA target is a container of this node (see --node), or service/<name>, or node/<name>.",
    );
    text
}
