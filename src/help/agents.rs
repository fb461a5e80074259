//! The help of confd and the registrator. Their flags come from several crates, so the headings are assigned here.
//! `-h` shows the common flags, `--help` all of them, and a subcommand of confd those that matter to it.

use std::ffi::OsString;

use clap::{Arg, Command, ValueEnum as _};
use confd::settings::config::Verb;

/// A heading, its flags for `-h`, and its other flags. `name*` stands for every flag that begins with the name.
type Group = (&'static str, &'static str, &'static str);

const CONNECTION: Group = (
    "Store",
    "endpoints user",
    "password* cacert cert key scheme srv-* startup-timeout",
);

const CONFD: &[Group] = &[
    CONNECTION,
    (
        "Files",
        "confdir state-dir onetime noop resource",
        "config-file prefix* secret-keyring watch sync-only keep-stage-file accept-loss check-config preflight failure-mode data-dir docker-host",
    ),
    (
        "A program under confd",
        "exec env-from exec-signal",
        "exec-*",
    ),
    (
        "Timing",
        "",
        "quiet-* splay check-cmd-timeout reload-cmd-timeout interval",
    ),
    (
        "Other backends",
        "backend",
        "file filter auth-* app-id user-id role-id secret-id path separator poll-interval accept-partial",
    ),
    (
        "Status and log",
        "listen",
        "stale-max publish-status status-name log-*",
    ),
    (
        "Built-in proxy and routes",
        "proxy",
        "proxy-* trusted-proxies route-* private-networks",
    ),
    ("Certificates", "", "acme* sealing-key private-domains"),
    (
        "For subcommands",
        "",
        "from explain check json to additions",
    ),
];

const REGISTRATOR: &[Group] = &[
    CONNECTION,
    (
        "What to register",
        "docker-host opt-in services",
        "docker-* explicit filter gate* deregister allow-scripts",
    ),
    (
        "Addresses",
        "internal ip network",
        "use-ip-from-label prefer interface family",
    ),
    (
        "Records",
        "node ttl layout",
        "layout-template prefix tags service-prefix file-sd",
    ),
    (
        "Routes",
        "",
        "route* labels require-traefik-enable traefik-entry-points",
    ),
    (
        "This agent",
        "config listen",
        "node-id resync on-stop takeover publish-status",
    ),
    (
        "For verbs",
        "",
        "json policies wait then unless-last strict for reason timeout",
    ),
];

const CONFD_EXAMPLES: &str = "\
Examples:
  muster confd init nginx                write a first template into ./confd
  muster confd lint --confdir confd      look for mistakes
  muster confd render --confdir confd    print the result
  muster confd --confdir confd           keep the files current

`muster confd --help` lists all flags, `muster confd VERB -h` those of one verb.";

const REGISTRATOR_EXAMPLES: &str = "\
Examples:
  muster registrator                          register published ports
  muster registrator --internal               register the containers' addresses
  muster registrator --endpoints HOST:2379    in a store on another host
  muster explain web-1                        why it is registered, or is not

`muster registrator --help` lists all flags.";

/// The flags of the subcommands that read keys.
const READING: &str = "confdir endpoints user backend file prefix startup-timeout data-dir";

/// Arranges the help of both agents for this command line.
pub(crate) fn arranged(program: Command, args: &[OsString]) -> Command {
    let wants_help = args.iter().any(|word| word == "--help" || word == "-h");
    let verb = args
        .iter()
        .find_map(|word| Verb::from_str(word.to_str()?, false).ok());
    program
        .mut_subcommand("confd", |confd| match verb.filter(|_| wants_help) {
            Some(verb) => for_verb(confd, verb),
            None => confd
                .mut_args(|flag| under_heading(flag, CONFD))
                .after_help(CONFD_EXAMPLES),
        })
        .mut_subcommand("registrator", |registrator| {
            let verbs = registrator.get_after_help().cloned().unwrap_or_default();
            registrator
                .mut_args(|flag| under_heading(flag, REGISTRATOR))
                .after_help(format!("{verbs}\n\n{REGISTRATOR_EXAMPLES}"))
        })
}

fn under_heading(flag: Arg, groups: &[Group]) -> Arg {
    let found = groups
        .iter()
        .find(|(_, common, other)| is_among(&flag, common) || is_among(&flag, other));
    let Some((heading, common, _)) = found else {
        return flag;
    };
    let is_common = is_among(&flag, common);
    flag.help_heading(heading).hide_short_help(!is_common)
}

fn is_among(flag: &Arg, names: &str) -> bool {
    let long = flag.get_long().unwrap_or_default();
    names
        .split_whitespace()
        .any(|name| match name.strip_suffix('*') {
            Some(start) => long.starts_with(start),
            None => long == name,
        })
}

fn for_verb(confd: Command, verb: Verb) -> Command {
    let (operand, flags, example) = match verb {
        Verb::Init => (
            "[nginx|haproxy|env]",
            ["confdir", "from"],
            "--from /etc/nginx/nginx.conf",
        ),
        Verb::Diff => (
            "[RESOURCE]",
            [READING, "check json state-dir"],
            "--confdir confd",
        ),
        Verb::Render => (
            "[RESOURCE]",
            [READING, "explain listen"],
            "nginx --confdir confd --explain",
        ),
        Verb::Dev => ("[RESOURCE]", [READING, ""], "--confdir confd"),
        Verb::Lint => (
            "[RESOURCE]",
            ["confdir", "additions json"],
            "--confdir confd",
        ),
        Verb::Test => ("[RESOURCE]", ["confdir", "prefix json"], "--confdir confd"),
        Verb::Doctor => (
            "[RESOURCE]",
            ["confdir", "config-file backend"],
            "--confdir /etc/confd",
        ),
        Verb::CheckMigration => ("[DIR]", [READING, "config-file"], "/etc/confd"),
        Verb::Schema => ("[confd]", ["", ""], "> resource.schema.json"),
        Verb::History => ("[RESOURCE]", ["confdir", "state-dir json"], "nginx"),
        Verb::Rollback => ("RESOURCE", ["confdir", "state-dir to"], "nginx --to 3"),
        Verb::ClearAddresses => ("", ["state-dir", ""], "--state-dir /var/lib/muster/confd"),
    };
    let value = verb.to_possible_value().unwrap_or_default();
    let call = format!("muster confd {}", value.get_name());
    confd
        .mut_args(|flag| match flags.iter().any(|names| is_among(&flag, names)) {
            true if verb == Verb::Init && is_among(&flag, "confdir") => flag.help("Folder to write into [default: ./confd]"),
true if is_among(&flag, "listen") => flag.help("With --explain: the running agent's status address"),
true if is_among(&flag, "startup-timeout") => flag.help("How long to wait for the store [default: 30s]"),
true => flag,
            false => flag.hide(true),
        })
        .about(value.get_help().cloned().unwrap_or_default())
        .override_usage(format!("{call} [OPTIONS] {operand}").trim_end().to_owned())
        .after_help(format!("Example:\n  {call} {example}\n\nThe agent's other flags are accepted too: muster confd --help"))
}
