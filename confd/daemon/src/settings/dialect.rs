//! Pure: Translates the command lines of confd and its fork into the flags that `config.rs` declares.
//!
//! confd uses Go's flag syntax: one dash or two, `-x=v` or `-x v`, booleans as `-x` or `-x=true`. Its fork takes the
//! backend as a subcommand and has additional flags. Only this module knows these dialects. A flag without effect
//! always produces a warning.

use std::ffi::OsString;

use crate::settings::config::Verb;

/// A command line in muster's syntax.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Translated {
    pub args: Vec<OsString>,
    /// One warning for each flag that has no effect.
    pub notes: Vec<String>,
}

/// Whether a flag takes a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arity {
    /// Nothing, or `=true`, `=false`.
    Nothing,
    Value,
}
use Arity::{Nothing, Value};

/// How a flag is translated.
#[derive(Clone, Copy)]
pub(crate) enum Translation {
    /// Maps to our flag of this name.
    Flag(&'static str),
    /// Repeatable; the values are joined with commas for our flag of this name.
    Repeated(&'static str),
    /// Ignored, with this explanation.
    Ignored(&'static str),
    /// Implied by the named flag. Without that flag it is ignored, with this explanation.
    ImpliedBy(&'static str, &'static str),
}
use Translation::{Flag, Ignored, ImpliedBy, Repeated};

const NO_FIXED_WAIT: &str = "failed passes are retried with backoff until they succeed";
const OWN_STATE: &str =
    "templates are compiled when they change, and files compared when a pass needs it";
const UNSUPPORTED_BACKEND: &str = "it belongs to an unsupported backend";
const USE_LOG_LEVEL: &str = "set --log-level instead";
const ONE_STREAM: &str = "the store is watched over one connection with built-in timeouts";

/// The flags whose name or syntax needs translation. muster's own flags (`--state-dir`, …) pass through.
pub(crate) const FLAGS: &[(&str, Arity, Translation)] = &[
    // The original's, confd 0.16.
    ("backend", Value, Flag("backend")),
    ("node", Value, Repeated("endpoints")),
    ("confdir", Value, Flag("confdir")),
    ("config-file", Value, Flag("config-file")),
    ("interval", Value, Flag("interval")),
    ("watch", Nothing, Flag("watch")),
    ("onetime", Nothing, Flag("onetime")),
    ("noop", Nothing, Flag("noop")),
    ("prefix", Value, Flag("prefix")),
    ("sync-only", Nothing, Flag("sync-only")),
    ("keep-stage-file", Nothing, Flag("keep-stage-file")),
    ("scheme", Value, Flag("scheme")),
    ("client-cert", Value, Flag("cert")),
    ("client-key", Value, Flag("key")),
    ("client-ca-keys", Value, Flag("cacert")),
    (
        "client-insecure",
        Nothing,
        Ignored("certificates are always verified; pass the CA with --cacert"),
    ),
    (
        "basic-auth",
        Nothing,
        Ignored("user and password are used as soon as they are given"),
    ),
    ("username", Value, Flag("user")),
    ("password", Value, Flag("password")),
    ("file", Value, Repeated("file")),
    ("filter", Value, Flag("filter")),
    ("version", Nothing, Flag("version")),
    // Those of confd 0.7, which many images still contain.
    ("debug", Nothing, Ignored(USE_LOG_LEVEL)),
    ("quiet", Nothing, Ignored(USE_LOG_LEVEL)),
    ("verbose", Nothing, Ignored(USE_LOG_LEVEL)),
    // The fork's, abtreece/confd 0.41.
    ("failure-mode", Value, Flag("failure-mode")),
    ("check-config", Nothing, Flag("check-config")),
    ("validate", Nothing, Flag("check-config")),
    (
        "diff",
        Nothing,
        ImpliedBy("noop", "--noop shows what would change"),
    ),
    ("debounce", Value, Flag("quiet-min")),
    ("batch-interval", Value, Flag("quiet-max")),
    ("check-cmd-timeout", Value, Flag("check-cmd-timeout")),
    ("reload-cmd-timeout", Value, Flag("reload-cmd-timeout")),
    ("metrics-addr", Value, Flag("listen")),
    ("resource", Value, Flag("resource")),
    (
        "diff-context",
        Value,
        Ignored("diffs always show three lines of context"),
    ),
    (
        "color",
        Nothing,
        Ignored("colours follow the terminal and NO_COLOR"),
    ),
    ("template-cache", Nothing, Ignored(OWN_STATE)),
    ("no-template-cache", Nothing, Ignored(OWN_STATE)),
    ("stat-cache-ttl", Value, Ignored(OWN_STATE)),
    ("watch-error-backoff", Value, Ignored(NO_FIXED_WAIT)),
    ("retry-max-attempts", Value, Ignored(NO_FIXED_WAIT)),
    ("retry-base-delay", Value, Ignored(NO_FIXED_WAIT)),
    ("retry-max-delay", Value, Ignored(NO_FIXED_WAIT)),
    ("backend-timeout", Value, Ignored(ONE_STREAM)),
    ("dial-timeout", Value, Ignored(ONE_STREAM)),
    ("read-timeout", Value, Ignored(ONE_STREAM)),
    ("write-timeout", Value, Ignored(ONE_STREAM)),
    ("preflight", Nothing, Flag("preflight")),
    ("preflight-timeout", Value, Flag("startup-timeout")),
    (
        "shutdown-timeout",
        Value,
        Ignored("running steps get five seconds to finish"),
    ),
    (
        "systemd-notify",
        Nothing,
        Ignored("systemd is notified whenever NOTIFY_SOCKET is set"),
    ),
    (
        "watchdog-interval",
        Value,
        Ignored("the interval comes from systemd's WATCHDOG_USEC"),
    ),
    (
        "acm-export-private-key",
        Nothing,
        Ignored(UNSUPPORTED_BACKEND),
    ),
    ("certificate-arn", Value, Ignored(UNSUPPORTED_BACKEND)),
    ("imds-cache-ttl", Value, Ignored(UNSUPPORTED_BACKEND)),
    (
        "secretsmanager-no-flatten",
        Nothing,
        Ignored(UNSUPPORTED_BACKEND),
    ),
    (
        "secretsmanager-version-stage",
        Value,
        Ignored(UNSUPPORTED_BACKEND),
    ),
];

/// How a key of the configuration file is translated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setting {
    /// Maps to the setting of our flag of this name.
    Mapped(&'static str),
    /// Ignored, with this explanation.
    Ignored(&'static str),
}

/// The fork names settings like its flags, with `_` between the words.
pub(crate) fn setting(key: &str) -> Option<Setting> {
    let flag = key.replace('_', "-").to_lowercase();
    let (_, _, translation) = FLAGS.iter().find(|(name, ..)| *name == flag)?;
    Some(match translation {
        Flag(name) | Repeated(name) => Setting::Mapped(name),
        Ignored(reason) | ImpliedBy(_, reason) => Setting::Ignored(reason),
    })
}

/// Backends, as the fork's subcommands name them.
pub const SUBCOMMANDS: &[&str] = &[
    "consul",
    "etcd",
    "etcdv3",
    "vault",
    "redis",
    "zookeeper",
    "dynamodb",
    "ssm",
    "acm",
    "secretsmanager",
    "imds",
    "env",
    "file",
];

/// Translates the arguments after the program name. Invalid arguments pass through for clap to report.
pub fn translate(args: impl IntoIterator<Item = OsString>) -> Translated {
    translate_with(args, false)
}

/// Like [`translate`], for a program named `confd`. As in Go, a word that is not a flag ends the flags.
pub fn translate_as_original(args: impl IntoIterator<Item = OsString>) -> Translated {
    translate_with(args, true)
}

fn translate_with(args: impl IntoIterator<Item = OsString>, is_original: bool) -> Translated {
    let mut has_verb = false;
    let mut out = Translated::default();
    let mut lists: Vec<(&str, Vec<String>)> = Vec::new();
    let mut implied = Vec::new();
    let mut args = args.into_iter();
    let mut is_first = true;
    let ours =
        <crate::settings::config::Args as clap::Args>::augment_args(clap::Command::new("confd"));
    while let Some(mut arg) = args.next() {
        if arg == "-n" {
            arg = "--node".into();
        }
        if arg == "--" {
            out.args.push(arg);
            out.args.extend(args);
            break;
        }
        let Some(given) = LongFlag::read(&arg) else {
            let text = arg.to_str().unwrap_or_default();
            let is_flag = text.starts_with('-');
            if !is_flag && std::mem::take(&mut is_first) && SUBCOMMANDS.contains(&text) {
                // The fork prepends the global prefix to a resource's own.
                let join_flag = "--prefix-rule=join".into();
                out.args.extend(["--backend".into(), arg, join_flag]);
                continue;
            }
            has_verb |= <Verb as clap::ValueEnum>::from_str(text, false).is_ok();
            // A first word is more likely a mistyped command than a leftover.
            if is_original && !is_flag && !has_verb && (!out.args.is_empty() || !lists.is_empty()) {
                out.notes.push(format!(
                    "{text:?} is not a flag: it and all later arguments are ignored"
                ));
                break;
            }
            let takes = is_flag && takes_value(&ours, text.trim_start_matches('-'));
            out.args.push(arg);
            out.args.extend(args.by_ref().take(usize::from(takes)));
            continue;
        };
        // `--endpoints` is repeatable like `--node`.
        let name = match given.name {
            "endpoints" => "node",
            name => name,
        };
        let Some((_, takes, translation)) = FLAGS.iter().find(|(known, ..)| *known == name) else {
            // Our own flags are accepted with one dash too.
            let takes = given.value.is_none() && takes_value(&ours, given.name);
            out.args.push(given.with_two_dashes());
            out.args.extend(args.by_ref().take(usize::from(takes)));
            continue;
        };
        let value = match (takes, given.value) {
            (Nothing, None) => Some(String::new()),
            (Nothing, Some(value)) => syntax::flags::boolean(value)
                .ok()
                .map(|on| if on { String::new() } else { "off".to_owned() }),
            (Value, Some(value)) => Some(value.to_owned()),
            (Value, None) => args.next().and_then(|value| value.into_string().ok()),
        };
        let Some(value) = value else {
            // The value is missing or not UTF-8; clap reports it.
            out.args.push(given.with_two_dashes());
            continue;
        };
        match (translation, takes) {
            (Ignored(reason), _) => out
                .notes
                .push(format!("--{} has no effect: {reason}", given.name)),
            (_, Nothing) if value == "off" => {}
            // In Go programs an empty value means unset.
            (_, Value) if value.is_empty() => {}
            (ImpliedBy(other, reason), _) => implied.push((given.name.to_owned(), *other, *reason)),
            (Flag(name) | Repeated(name), Nothing) => out.args.push(format!("--{name}").into()),
            (Flag(name), Value) => out.args.push(format!("--{name}={value}").into()),
            (Repeated(name), Value) => match lists.iter_mut().find(|(known, _)| known == name) {
                Some((_, values)) => values.push(value),
                None => lists.push((name, vec![value])),
            },
        }
    }
    for (name, other, reason) in implied {
        if !out.args.contains(&format!("--{other}").into()) {
            out.notes
                .push(format!("--{name} has no effect by itself: {reason}"));
        }
    }
    for (name, values) in lists {
        let at = out.args.iter().position(|arg| arg == "--");
        let arg = format!("--{name}={}", values.join(",")).into();
        out.args.insert(at.unwrap_or(out.args.len()), arg);
    }
    out
}

/// Whether our flag `name` consumes the next argument.
fn takes_value(ours: &clap::Command, name: &str) -> bool {
    let is_match = |flag: &&clap::Arg| {
        let longs = flag.get_long_and_visible_aliases().unwrap_or_default();
        let short = flag.get_short().map(String::from);
        longs.contains(&name) || short.as_deref() == Some(name)
    };
    let flag = ours.get_arguments().find(is_match);
    flag.is_some_and(|flag| flag.get_action().takes_values() && !flag.is_require_equals_set())
}

/// A long flag as it was given.
struct LongFlag<'a> {
    name: &'a str,
    value: Option<&'a str>,
}

impl<'a> LongFlag<'a> {
    /// `--name`, `-name`, with or without `=value`; not `-n`, which is a short one.
    fn read(arg: &'a OsString) -> Option<Self> {
        let arg = arg.to_str()?;
        let body = match arg.strip_prefix("--") {
            Some(body) => body,
            None => arg.strip_prefix('-').filter(|body| {
                let name = body.split('=').next().unwrap_or_default();
                name.chars().count() > 1
            })?,
        };
        let letter = body
            .chars()
            .next()
            .is_some_and(|first| first.is_ascii_alphabetic());
        let (name, value) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (body, None),
        };
        letter.then_some(Self { name, value })
    }

    fn with_two_dashes(&self) -> OsString {
        match self.value {
            Some(value) => format!("--{}={value}", self.name).into(),
            None => format!("--{}", self.name).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> (String, Vec<String>) {
        let words = line.split_whitespace().map(OsString::from);
        let out = translate(words);
        let words: Vec<_> = out.args.iter().map(|word| word.to_string_lossy()).collect();
        (words.join(" "), out.notes)
    }

    #[test]
    fn both_dialects_translate_to_muster_flags() {
        let table = [
            ("", ""),
            (
                "-onetime -backend etcdv3 -node http://a:1 -node http://b:2",
                "--onetime --backend=etcdv3 --endpoints=http://a:1,http://b:2",
            ),
            (
                "--onetime=true --watch=false -noop=0 -sync-only=T",
                "--onetime --sync-only",
            ),
            (
                "-confdir /x -config-file=/y -interval 60 -prefix /p",
                "--confdir=/x --config-file=/y --interval=60 --prefix=/p",
            ),
            (
                "-client-cert c -client-key k -client-ca-keys a -username u -password=p=q",
                "--cert=c --key=k --cacert=a --user=u --password=p=q",
            ),
            ("-client-ca-keys= -username= -onetime", "--onetime"),
            ("-version", "--version"),
            (
                "etcd --watch -n a:1 --prefix /p",
                "--backend etcd --prefix-rule=join --watch --prefix=/p --endpoints=a:1",
            ),
            (
                "env --onetime --diff --noop",
                "--backend env --prefix-rule=join --onetime --noop",
            ),
            (
                "file --file a.yaml --file b.yaml --filter *.yaml",
                "--backend file --prefix-rule=join --filter=*.yaml --file=a.yaml,b.yaml",
            ),
            (
                "etcd --debounce 2s --metrics-addr :9100 --check-config",
                "--backend etcd --prefix-rule=join --quiet-min=2s --listen=:9100 --check-config",
            ),
            (
                "--log-level debug -n a:1 env --onetime",
                "--log-level debug --backend env --prefix-rule=join --onetime --endpoints=a:1",
            ),
            // A name like that of a backend.
            ("render env", "render env"),
            ("--resource env diff", "--resource=env diff"),
            // muster's own flags pass, also with one dash.
            (
                "--state-dir /s -state-dir=/t --endpoints x",
                "--state-dir /s --state-dir=/t --endpoints=x",
            ),
            (
                "-n a:1 --endpoints b:2 -node c:3",
                "--endpoints=a:1,b:2,c:3",
            ),
            // Invalid arguments are left for clap to report.
            ("-node", "--node"),
            ("-onetime=maybe", "--onetime=maybe"),
            ("-nosuch", "--nosuch"),
            ("-- -onetime", "-- -onetime"),
            ("-node a:1 -- x", "--endpoints=a:1 -- x"),
            ("- --", "- --"),
        ];
        for (given, expected) in table {
            assert_eq!(
                translated(given),
                (expected.to_owned(), Vec::new()),
                "{given}"
            );
        }
    }

    #[test]
    fn a_flag_without_effect_produces_a_note() {
        let (words, notes) =
            translated("etcd --retry-max-attempts 3 --template-cache=false --diff --watch");
        assert_eq!(words, "--backend etcd --prefix-rule=join --watch");
        assert_eq!(notes.len(), 3);
        assert!(notes[0].starts_with("--retry-max-attempts has no effect: "));
        assert!(notes[2].starts_with("--diff has no effect by itself: "));
        let (words, notes) = translated("-verbose=true -debug -watch");
        assert_eq!((words.as_str(), notes.len()), ("--watch", 2));
    }

    #[test]
    fn non_utf8_arguments_are_kept() {
        use std::os::unix::ffi::OsStringExt as _;
        let odd = OsString::from_vec(vec![b'-', b'-', 0xff]);
        assert_eq!(translate(vec![odd.clone()]).args, vec![odd.clone()]);
        let out = translate([OsString::from("-prefix"), odd]);
        assert_eq!(out.args, ["--prefix"]);
    }
}
