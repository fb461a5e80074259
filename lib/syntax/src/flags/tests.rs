//! Lines as people and scripts write them, and the one spelling each becomes.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use clap::{Arg, ArgAction, Command};

use super::normalize;

fn program() -> Command {
    let switch = |name| Arg::new(name).long(name).action(ArgAction::SetTrue);
    let valued = |name| Arg::new(name).long(name);
    let words = || Arg::new("words").num_args(0..);
    let optional = Arg::new("insecure").long("insecure").num_args(0..=1);
    Command::new("tool")
        .arg(valued("write-out").short('w').global(true))
        .arg(
            valued("endpoints")
                .value_delimiter(',')
                .action(ArgAction::Append)
                .global(true),
        )
        .arg(switch("hex").global(true))
        .arg(optional.require_equals(true).global(true))
        .subcommand(
            Command::new("get")
                .args([switch("prefix"), valued("rev"), valued("order")])
                .arg(words()),
        )
        .subcommand(Command::new("put").arg(words()))
        .subcommand(Command::new("publish").arg(words()))
        .subcommand(
            Command::new("watch")
                .arg(switch("interactive").short('i'))
                .arg(switch("listen").short('l'))
                .arg(words())
                .arg(Arg::new("exec").last(true).num_args(0..)),
        )
        .subcommand(
            Command::new("member")
                .subcommand_required(true)
                .subcommand(Command::new("add").arg(words()))
                .subcommand(Command::new("list").arg(words())),
        )
}

fn spelled(line: &str) -> Result<String, String> {
    let words = line.split(' ').map(OsString::from);
    let spelled = normalize(words, &program(), &["publish"]);
    let spelled = spelled.map_err(|error| error.to_string())?;
    // clap can parse the result.
    let words = std::iter::once("tool".into()).chain(spelled.iter().cloned());
    match program().try_get_matches_from(words) {
        Err(error) if error.exit_code() != 0 => panic!("{line}: {spelled:?}: {error}"),
        _ => {}
    }
    let words: Vec<_> = spelled.iter().map(|word| word.to_string_lossy()).collect();
    Ok(words.join(" "))
}

#[test]
fn every_line_has_one_spelling() {
    for (line, wanted) in [
        ("get a", "get -- a"),
        // Several times: the last counts, or all of them in a list.
        (
            "get a -w json -w fields --rev=1 --rev 2",
            "get --write-out=fields --rev=2 -- a",
        ),
        (
            "--endpoints a get k --endpoints=b,c",
            "get --endpoints=a --endpoints=b,c -- k",
        ),
        ("get --prefix --prefix=false a", "get -- a"),
        ("--hex=false get a --hex", "get --hex -- a"),
        // Flags of a command before it.
        ("--rev 5 get a", "get --rev=5 -- a"),
        (
            "--rev=5 --order X get a --prefix",
            "get --rev=5 --order=X --prefix -- a",
        ),
        ("-w json get a", "get --write-out=json -- a"),
        ("--insecure get a", "get --insecure=true -- a"),
        // Letters.
        ("get a -wjson", "get --write-out=json -- a"),
        ("get a -w=json", "get --write-out=json -- a"),
        ("watch -il a", "watch --interactive --listen a"),
        ("watch -i=false a", "watch a"),
        ("watch -iwjson a", "watch --interactive --write-out=json a"),
        // Values like flags, numbers below zero, and empty ones.
        ("get a --rev -1", "get --rev=-1 -- a"),
        ("get a --order --prefix", "get --order=--prefix -- a"),
        ("get a --order= --rev  b", "get -- a b"),
        ("get a --insecure=false b", "get --insecure=false -- a b"),
        // Words like flags and commands.
        ("get -- -a", "get -- -a"),
        ("put k -- -v --x", "put -- k -v --x"),
        ("put -", "put -- -"),
        ("put get put", "put -- get put"),
        ("watch a -- echo --prefix", "watch a -- echo --prefix"),
        ("get  ", "get --  "),
        // Beginnings of commands; one that etcd does not have gives way.
        ("g a", "get -- a"),
        ("m a x", "member add -- x"),
        ("p a b", "put -- a b"),
        ("pub a", "publish -- a"),
        // Help.
        ("help", "--help"),
        ("--help", "--help"),
        ("get a -h", "get --help"),
        ("help member add", "member add --help"),
        ("member", "member --help"),
        ("-w json", "--help"),
    ] {
        assert_eq!(spelled(line).as_deref(), Ok(wanted), "{line}");
    }
}

#[test]
fn invalid_arguments_are_refused_with_cobra_s_messages() {
    for (line, wanted) in [
        ("frob", r#"unknown command "frob" for "tool""#),
        ("member frob", r#"unknown command "frob" for "tool member""#),
        // An unknown flag takes the next word along.
        ("--prefix get a", r#"unknown command "a" for "tool""#),
        ("get --frob=1 a", "unknown flag: --frob"),
        ("get -x a", "unknown shorthand flag: 'x' in -x"),
        ("get a --rev", "flag needs an argument: --rev"),
        ("get a -w", "flag needs an argument: 'w' in -w"),
        ("get ---rev", "bad flag syntax: ---rev"),
        ("get --=x", "bad flag syntax: --=x"),
        (
            "get a --prefix=x",
            r#"invalid argument "x" for "--prefix" flag: strconv.ParseBool: parsing "x": invalid syntax"#,
        ),
        (
            "watch a -i=x",
            r#"invalid argument "x" for "-i, --interactive" flag: strconv.ParseBool: parsing "x": invalid syntax"#,
        ),
    ] {
        assert_eq!(spelled(line), Err(wanted.to_owned()), "{line}");
    }
}

#[test]
fn arguments_may_be_arbitrary_bytes() {
    let key = OsString::from_vec(vec![0xff, b'=', 0xfe]);
    let words = [OsString::from("put"), key.clone(), key.clone()];
    let spelled = normalize(words, &program(), &[]);
    let wanted = vec!["put".into(), "--".into(), key.clone(), key];
    assert_eq!(spelled, Ok(wanted));
}
