//! The limits of a file for `config apply`, and its lists.

use std::process::Command;

use end_to_end::confdir::Confdir;

use super::{MUSTER, Shop};

/// Applies a file that is refused for `reason`. Returns the seconds of CPU time, which other tests do not lengthen, and the
/// peak of resident memory in MiB.
fn refusal(content: &str, reason: &str) -> (f64, f64) {
    let folder = Confdir::new();
    folder.write("file", content);
    let output = Command::new("/usr/bin/time")
        .args(["--quiet", "--format=%U %S %M", MUSTER])
        .args(["config", "apply", "/s", "file"])
        .current_dir(folder.path())
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.status.code() == Some(1) && printed.contains(reason),
        "{reason}: {printed}"
    );
    let figures = printed.lines().last().unwrap().split(' ');
    let figures = Vec::from_iter(figures.map(|figure| figure.parse::<f64>().unwrap()));
    (figures[0] + figures[1], figures[2] / 1024.0)
}

#[test]
fn a_file_past_a_limit_is_refused_within_a_second_and_100_mib() {
    // The code of an unoptimised build alone takes 60 to 80 MiB, so half of the limit is left for a file.
    let (_, idle_mib) = refusal("", "it has no setting");
    let text = |bytes| "x".repeat(bytes);
    let list = |item: &str, count| format!("[{}]", format!("{item},").repeat(count));
    let doubling = (1..64).map(|to| format!("n{to}: &n{to} [*n{0}, *n{0}]\n", to - 1));
    for (content, limit) in [
        (
            format!("a: &a {}\nb: {}", text(500_000), list("*a", 20_000)),
            "aliases repeat exceed the limit of 16 MiB",
        ),
        (
            format!("? {}\n: {}", text(400_000), list("1", 100_000)),
            "limit of 100000 names and values",
        ),
        (
            format!("? {}\n: {}", text(400_000), list("1", 9_000)),
            "full paths and values exceed the limit of 16 MiB",
        ),
        ("{\"a\":".repeat(100_000), "limit of 128 levels"),
        (
            format!("n0: &n0 x\n{}", String::from_iter(doubling)),
            "limit of 100000 names and values",
        ),
        (
            format!("a: {}", list("1", 4_000_000)),
            "limit of 100000 names and values",
        ),
        ("a=1\n".repeat(2_000_000), "limit of 10000 settings"),
        (text(9 << 20), "larger than the limit of 8 MiB"),
    ] {
        let (seconds, mib) = refusal(&content, limit);
        eprintln!("{limit}: {seconds:.2} s, {mib:.0} MiB, of which {idle_mib:.0} idle");
        assert!(seconds < 1.0 && mib - idle_mib < 50.0, "{limit}");
    }
}

#[test]
fn a_stored_list_is_always_one_that_a_file_has_had() {
    let (shop, folder) = (Shop::new(0), Confdir::new());
    let apply = |text: &str| {
        folder.write("s.yaml", text);
        format!("config apply /s {}/s.yaml --now", folder.path().display())
    };
    let stored = || {
        let found = shop.ok("ctl get --prefix /s/");
        found.replace("/s/l/", "").trim().replace('\n', " ")
    };
    shop.ok("ctl put /s/l/owner kim");
    shop.ok(&apply("l: [ann, bo, cy]"));
    for (text, first, expected) in [
        ("l: [bo, cy]", "/s/l/2", "0 bo 1 cy "),
        ("l: [bo]", "/s/l/1", "0 bo "),
        ("l: [{a: 1, b: 2}]", "/s/l/0", "0/a 1 0/b 2 "),
        ("l: [{a: 3}]", "/s/l/0/b", "0/a 3 "),
        ("l: []", "/s/l/0/a", ""),
    ] {
        let before = stored();
        shop.expect(1, &apply(text), &["list /s/l ", first, "--prune-lists"]);
        assert_eq!(stored(), before);
        let pruning = format!("{} --prune-lists", apply(text));
        shop.expect(0, &pruning, &["such as /s/l/owner"]);
        assert_eq!(stored(), format!("{expected}owner kim"));
    }
    shop.ok("config rollback 6 --now");
    assert_eq!(stored(), "0/a 3 owner kim");
}

#[test]
fn a_field_that_was_set_separately_stays_while_its_element_does_not_move() {
    let (shop, folder) = (Shop::new(0), Confdir::new());
    let apply = format!("config apply /p/ {}/p.yaml --now", folder.path().display());
    shop.ok("config set /p/db/0/password=hunter22 --now");
    for (list, status, message) in [
        ("{host: a}", 0, "such as /p/db/0/password; they stay"),
        ("{host: b}, {host: c}", 0, "+ /p/db/0/host=b"),
        (
            "{host: c}, {host: b}",
            1,
            "would stay, such as /p/db/0/password",
        ),
        (
            "{host: b}",
            1,
            "also deletes 1 other key, such as /p/db/0/password",
        ),
    ] {
        folder.write("p.yaml", &format!("db: [{list}]"));
        shop.expect(status, &apply, &[message]);
        shop.expect(0, "ctl get /p/db/0/password", &["hunter22"]);
    }
}

#[test]
fn a_backslash_that_becomes_a_control_character_gets_a_warning() {
    let (shop, folder) = (Shop::new(0), Confdir::new());
    for (name, text, warns) in [
        ("a.env", r#"DIR="C:\apps\bin""#, true),
        ("a.env", r#"DIR="C:\temp\new""#, true),
        ("a.env", r#"DIR="\\server\tools""#, true),
        ("a.env", r#"DIR=".\reports""#, true),
        ("a.env", r#"USER="CORP\bob""#, true),
        ("a.yaml", r#"DIR: "C:\apps\bin""#, true),
        ("a.env", r"DIR='C:\apps\bin'", false),
        ("a.env", r#"DIR="C:\\temp""#, false),
        ("a.env", r#"TEXT="one\n\ttwo""#, false),
    ] {
        folder.write(name, text);
        let printed = shop.ok(&format!(
            "config apply /p/ {}/{name} --now",
            folder.path().display()
        ));
        assert_eq!(
            printed.contains("single quotes"),
            warns,
            "{text}: {printed}"
        );
    }
}
