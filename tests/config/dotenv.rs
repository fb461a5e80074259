//! Environment files: the reader against the real Compose, and the commands that use it.

use std::collections::BTreeMap;
use std::process::{Command, Output};

use end_to_end::confdir::Confdir;
use end_to_end::programs;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Map, Value, json};
use syntax::dotenv::{self, Dialect};

use super::{MUSTER, Shop};

const SEED: u64 = 1;
const GENERATED_FILES: usize = 300;

/// Files that Compose reads. `SET` is in its environment.
const VALID: &[&str] = &[
    "HOST=shop.example.com\nNOTE=\"one\nHOST=x y\nthree\"\n",
    "HOST: a\nURL:http://b:1/?c=d",
    "# a\n\n  export A = 1 \nexport\tB=2\nexported=3\n",
    "A=1\r\nB=\"2\r\n3\"\r\nC='4'\r\n",
    "A=1 # c\nB=2#d\nC= # e\nD=4\t# f\nE=\"5 # g\" # h\nF='6'#i",
    "A=1\nA=2\nB=\nC=''\nD=\"\"",
    "SET\nUNSET\nA=1\n",
    r#"A="\a\b\c\f\n\r\t\v\\\"\'\$\x41\u0041\0101\0377\0400\01\0""#,
    r#"A='\n\\ \' \" $SET $$ \$'"#,
    r#"A=a\nb "c" 'd' \$SET"#,
    "A=$SET ${SET}x $$SET\nB=\"$A\"\nSET=mine\nC=$SET",
    "E=\nA=${E:-1}${E-2}${NO-3}${SET:+4}${NO:+5}${NO:-${SET}}",
    "A=$ $1 a$",
    "A=\"1\" B='2' C=3",
    "a.b-c[0]=1\nÄ=ö\n1=2",
    "A=\u{a0}1\u{a0}\n\u{a0}B\u{a0}=\u{3000}2\u{3000}",
];

const INVALID: &[&str] = &[
    "A=\"1\nB=2\n",
    "A='1\\'\n",
    "A B=1\n",
    "A/B=1\n",
    "A=\"1\"2\"\n",
    "; note\n",
];

/// Runs `compose config` with one service for each file.
fn compose(files: &[String]) -> Output {
    let (folder, mut services) = (Confdir::new(), Map::new());
    for (number, text) in files.iter().enumerate() {
        let name = format!("f{number}");
        folder.write(&name, text);
        services.insert(name.clone(), json!({"image": "x", "env_file": name}));
    }
    folder.write("compose.yaml", &json!({"services": services}).to_string());
    Command::new(programs::compose())
        .args(["--project-name", "test", "config", "--format", "json"])
        .current_dir(folder.path())
        .env_clear()
        .envs([("SET", "set"), ("HOME", "/nonexistent")])
        .output()
        .unwrap()
}

fn read(text: &str) -> (BTreeMap<String, String>, Vec<dotenv::Error>) {
    dotenv::variables(text, &|name| (name == "SET").then(|| "set".to_owned()))
}

/// A valid file. Its values are random sequences of the pieces that mean something in some place.
fn generate(random: &mut StdRng) -> String {
    let pieces = "a|B| |\t|#| #|=|:|ö|1|n|\\\\|\\n|\\r|\\t|\\0101|\\0 |\\q|\\\"|\\'|$$|${SET}|$SET.|${NO:-d}|export ";
    let mut text = String::new();
    for _ in 0..random.random_range(1..6) {
        let mut pick = |all: &[&'static str]| *all.choose(random).unwrap();
        text.push_str(pick(&["", "", " ", "\n", "# it's\n", "export "]));
        text.push_str(pick(&["A", "B", "c.d", "E_1"]));
        text.push_str(pick(&["=", "=", " = ", ":", ": ", "=\t"]));
        let (quote, more) = match pick(&["", "\"", "'"]) {
            "" => ("", &["x\"", "x'"][..]),
            "'" => ("'", &["\"", "\n", "\r\n", "\nA=", "$", "\\$"][..]),
            _ => ("\"", &["'", "\n", "\r\n", "\nA=", "\\$"][..]),
        };
        let end = pick(&["\n", "\n", "\r\n", " \n", " # \"c\n"]);
        let pieces = Vec::from_iter(pieces.split('|').chain(more.iter().copied()));
        let count = random.random_range(0..7);
        let value = String::from_iter((0..count).map(|_| *pieces.choose(random).unwrap()));
        text.extend([quote, &value, quote, end]);
    }
    text
}

#[test]
fn valid_files_have_the_values_that_compose_reads() {
    let mut random = StdRng::seed_from_u64(SEED);
    let generated = (0..GENERATED_FILES).map(|_| generate(&mut random));
    let files = Vec::from_iter(VALID.iter().map(|text| (*text).to_owned()).chain(generated));
    let output = compose(&files);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let project: Value = serde_json::from_slice(&output.stdout).unwrap();
    for (number, text) in files.iter().enumerate() {
        let theirs = project["services"][format!("f{number}")]["environment"].as_object();
        // Its output is a Compose file, so each `$` is doubled.
        let theirs =
            BTreeMap::from_iter(theirs.unwrap().iter().filter_map(|(name, value)| {
                Some((name.clone(), value.as_str()?.replace("$$", "$")))
            }));
        assert_eq!(read(text), (theirs.clone(), Vec::new()), "{text:?}");

        // The dialect of `config apply` differs only in these forms.
        let squeezed = text.replace([' ', '\t'], "");
        let has_other_form = ["$", "SET", "=#", ":#", "\\'"]
            .iter()
            .any(|form| squeezed.contains(form));
        if !has_other_form && !text.contains("\t#") {
            let settings = dotenv::entries(text, Dialect::Settings).map(Result::unwrap);
            let settings = settings.map(|one| (one.name.to_owned(), one.value.unwrap()));
            assert_eq!(BTreeMap::from_iter(settings), theirs, "{text:?}");
        }
    }
}

#[test]
fn a_file_that_compose_rejects_has_an_invalid_line() {
    for text in INVALID {
        let output = compose(&[(*text).to_owned()]);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.contains("line "), "{text:?}: {errors}");
        assert_ne!(read(text).1, [], "{text:?}");
    }
}

#[test]
fn lint_reads_a_value_of_several_lines_and_names_an_invalid_line() {
    let folder = Confdir::new();
    folder.write(".env", &format!("{}; note\n", VALID[0]));
    let services = "services: {a: {labels: {muster.route: $HOST}}}";
    folder.write("compose.yaml", services);
    let output = Command::new(MUSTER)
        .args(["registrator", "lint", "compose.yaml"])
        .env_remove("HOST")
        .current_dir(folder.path())
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.success() && printed.contains(".env: line 5 is not NAME=value"),
        "{printed}"
    );
}

#[test]
fn apply_reads_what_compose_reads() {
    let (shop, folder) = (Shop::new(0), Confdir::new());
    folder.write(
        ".env",
        "HOST: a\nNOTE='it\\'s\nHOST=x y'\nCOST=\"\\$5 $b\"\n",
    );
    let apply = format!("config apply /s {}/.env --now", folder.path().display());
    shop.ok(&apply);
    assert_eq!(
        shop.ok("ctl get --prefix /s/"),
        "/s/COST\n$5 $b\n/s/HOST\na\n/s/NOTE\nit's\nHOST=x y\n"
    );
}
