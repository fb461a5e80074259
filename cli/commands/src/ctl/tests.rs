//! etcdctl 3.7's whole command tree as a table: every command, each flag with a value that it takes, in every position. Every entry
//! must parse without error. (Made from its source, `etcdctl/ctlv3`.)

use std::ffi::OsString;

use clap::CommandFactory as _;
use store_ctl::cmdline;

use super::Cli;

/// Flags that are accepted at any position.
const GLOBAL: &str = "--endpoints=a:1,b:2 --debug --write-out=json -w=json --hex --dial-timeout=2s --command-timeout=5s \
    --keepalive-time=2s --keepalive-timeout=6s --max-request-bytes=0 --max-recv-bytes=0 --insecure-transport \
    --insecure-transport=false --insecure-discovery --insecure-skip-tls-verify --cert=f --key=f --cacert=f \
    --auth-jwt-token=t --user=u:p --password=p --discovery-srv=d -d=d --discovery-srv-name=n";

/// A command with words that it takes, and its own flags.
const COMMANDS: [(&str, &str, &str); 46] = [
    (
        "get",
        "k end",
        "--consistency=s --order=ASCEND --sort-by=CREATE --limit=1 --prefix --from-key --rev=1 --keys-only \
        --count-only --print-value-only --min-create-rev=1 --max-create-rev=1 --min-mod-rev=1 --max-mod-rev=1 --stream",
    ),
    (
        "put",
        "k v",
        "--lease=1 --prev-kv --ignore-value --ignore-lease",
    ),
    ("del", "k end", "--prefix --prev-kv --from-key --range"),
    ("txn", "", "--interactive -i"),
    ("compaction", "1", "--physical"),
    ("alarm disarm", "", ""),
    ("alarm list", "", ""),
    ("defrag", "", "--cluster"),
    ("endpoint health", "", "--cluster"),
    ("endpoint status", "", "--cluster"),
    ("endpoint hashkv", "", "--cluster --rev=1"),
    ("move-leader", "1", ""),
    (
        "watch",
        "k end",
        "--interactive -i --prefix --rev=1 --prev-kv --progress-notify",
    ),
    ("version", "", ""),
    ("lease grant", "1", ""),
    ("lease revoke", "1", ""),
    ("lease timetolive", "1", "--keys"),
    ("lease list", "", ""),
    ("lease keep-alive", "1", "--once"),
    (
        "member add",
        "n",
        "--peer-urls=http://a:1,http://b:2 --learner",
    ),
    ("member remove", "1", ""),
    ("member update", "1", "--peer-urls=http://a:1"),
    ("member list", "", "--consistency=s"),
    ("member promote", "1", ""),
    ("snapshot save", "f", ""),
    (
        "make-mirror",
        "a:1",
        "--prefix=p --rev=1 --max-txn-ops=1 --dest-prefix=p --no-dest-prefix --dest-cert=f --dest-key=f \
        --dest-cacert=f --dest-insecure-transport --dest-user=u --dest-password=p",
    ),
    ("lock", "n command", "--ttl=1"),
    ("elect", "n proposal", "--listen -l"),
    ("auth enable", "", ""),
    ("auth disable", "", ""),
    ("auth status", "", ""),
    (
        "user add",
        "u:p",
        "--interactive --new-user-password=p --no-password",
    ),
    ("user delete", "u", ""),
    ("user get", "u", "--detail"),
    ("user list", "", ""),
    ("user passwd", "u", "--interactive=false"),
    ("user grant-role", "u r", ""),
    ("user revoke-role", "u r", ""),
    ("role add", "r", ""),
    ("role get", "r", ""),
    ("role list", "", ""),
    (
        "role grant-permission",
        "r read k end",
        "--prefix --from-key",
    ),
    ("role revoke-permission", "r k end", "--prefix --from-key"),
    (
        "check perf",
        "",
        "--load=s --prefix=p --auto-compact --auto-defrag",
    ),
    (
        "check datascale",
        "",
        "--load=s --prefix=p --auto-compact --auto-defrag",
    ),
    ("downgrade validate", "3.6.0", ""),
];

fn words(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

#[track_caller]
fn reads(line: &[OsString]) {
    let read = cmdline::read::<Cli>(line.to_vec()).map(drop);
    assert!(read.is_ok(), "{line:?}: {}", read.unwrap_err());
}

#[test]
fn every_command_takes_every_flag_in_every_position_and_twice() {
    for (command, rest, flags) in COMMANDS {
        let (command, rest) = (words(command), words(rest));
        reads(&[words(GLOBAL), command.clone(), rest.clone()].concat());
        reads(&[command.clone(), words(GLOBAL), rest.clone(), words(GLOBAL)].concat());
        for flag in words(flags) {
            let flag = vec![flag];
            // Before its command a switch needs an explicit value: a flag that is unknown there takes the next word as its value.
            let mut first = flag.clone();
            if !flag[0].to_string_lossy().contains('=') {
                first[0].push("=true");
            }
            reads(&[first, command.clone(), rest.clone()].concat());
            reads(&[command.clone(), flag.clone(), rest.clone(), flag.clone()].concat());
            // With its value as a word of its own.
            let text = flag[0].to_string_lossy().into_owned();
            let own = |(name, value): (&str, &str)| [name, value].map(OsString::from).to_vec();
            let Some(apart) = text.split_once('=').map(own) else {
                continue;
            };
            if ["--insecure-transport", "--interactive"]
                .iter()
                .any(|switch| apart[0] == *switch)
            {
                continue;
            }
            reads(&[apart.clone(), command.clone(), rest.clone()].concat());
            reads(&[command.clone(), rest.clone(), apart].concat());
        }
    }
}

/// cobra accepts a unique prefix of a subcommand. muster's own commands do not make a prefix ambiguous.
#[test]
fn a_command_prefix_is_accepted_as_in_etcdctl() {
    let named = |line: &[&str]| {
        let read = syntax::flags::normalize(
            line.iter().map(OsString::from),
            &Cli::command(),
            &cmdline::extra_commands(),
        );
        let spelled = read.unwrap_or_else(|error| panic!("{line:?}: {error}"));
        let path = spelled
            .into_iter()
            .take_while(|word| !word.to_string_lossy().starts_with('-'));
        path.map(|word| word.into_string().unwrap_or_default())
            .collect::<Vec<_>>()
            .join(" ")
    };
    // `options`, `help` and `completion` have no words to try here.
    let first = |(command, ..): &(&str, &str, &str)| {
        command.split(' ').next().unwrap_or_default().to_owned()
    };
    let mut top: Vec<String> = COMMANDS.iter().map(first).collect();
    top.extend(["options", "help", "completion"].map(str::to_owned));
    top.dedup();
    for (command, ..) in COMMANDS {
        let (family, own) = command.split_once(' ').unwrap_or((command, ""));
        for end in 1..=family.len() {
            let begin = &family[..end];
            if top.iter().filter(|other| other.starts_with(begin)).count() == 1 || begin == family {
                let line: Vec<&str> = [begin, own]
                    .into_iter()
                    .filter(|word| !word.is_empty())
                    .collect();
                assert_eq!(named(&line), command, "{begin}");
            }
        }
        let siblings = COMMANDS
            .iter()
            .filter_map(|(other, ..)| other.strip_prefix(family)?.strip_prefix(' '));
        let siblings: Vec<&str> = siblings.collect();
        for end in 1..own.len() {
            let begin = &own[..end];
            if siblings
                .iter()
                .filter(|other| other.starts_with(begin))
                .count()
                == 1
                && family != "downgrade"
            {
                assert_eq!(named(&[family, begin]), command, "{family} {begin}");
            }
        }
    }
}

#[test]
fn defaults_are_those_of_etcdctl() {
    let program = Cli::command();
    let globals = |name: &str| {
        let flag = program
            .get_arguments()
            .find(|flag| flag.get_long() == Some(name));
        let values = flag
            .map(|flag| flag.get_default_values())
            .unwrap_or_default();
        values
            .iter()
            .map(|value| value.to_string_lossy().into_owned())
            .collect::<Vec<_>>()
            .join(",")
    };
    for (name, value) in [
        ("endpoints", "127.0.0.1:2379"),
        ("write-out", "simple"),
        ("dial-timeout", "2s"),
        ("command-timeout", "5s"),
        ("keepalive-time", "2s"),
        ("keepalive-timeout", "6s"),
        ("insecure-transport", "true"),
        ("insecure-discovery", "true"),
        ("insecure-skip-tls-verify", "false"),
        ("hex", "false"),
        ("debug", "false"),
    ] {
        assert_eq!(globals(name), value, "{name}");
    }
}

#[test]
fn the_command_line_is_well_formed() {
    Cli::command().debug_assert();
}

#[test]
fn a_usage_error_has_one_line() {
    for (line, wanted) in [
        (
            "service register",
            "the following required arguments were not provided: --port <PORT>, <NAME>",
        ),
        (
            "snapshot sav3",
            r#"unknown command "sav3" for "etcdctl snapshot""#,
        ),
        (
            "get a --rev x",
            r#"invalid argument "x" for "--rev" flag: strconv.ParseInt: parsing "x": invalid syntax"#,
        ),
        (
            "get a --dial-timeout 5",
            r#"invalid argument "5" for "--dial-timeout" flag: time: missing unit in duration "5""#,
        ),
    ] {
        let args = line.split(' ').map(Into::into);
        let error = cmdline::read::<Cli>(args).map(drop).unwrap_err();
        assert_eq!(syntax::flags::first_line(&error), wanted);
    }
}
