//! confd keeps a copy of a file that it did not write, and of no other.

use super::{Fixture, GREETING, muster};

#[test]
fn a_hand_written_file_is_copied_once_before_confd_replaces_it() {
    let fixture = Fixture::new(muster());
    let confdir = &fixture.confdir;
    for (name, settings) in [
        ("plain", ""),
        ("reloaded", "reload_cmd: 'true'"),
        ("new", ""),
    ] {
        confdir.add(name, "/name", GREETING, settings);
    }
    confdir.write("out/plain", "plain by hand");
    confdir.write("out/reloaded", "reloaded by hand");
    for value in ["first", "second"] {
        fixture.put("/name", value);
        let output = fixture.agent().with(&["--onetime"]).command().output();
        assert!(output.expect("muster runs").status.success());
        confdir.becomes("plain", &format!("hello {value}\n"));
    }
    let copies = std::fs::read_dir(confdir.path().join("state/edited")).expect("the copies");
    let mut copies: Vec<String> = copies
        .flatten()
        .flat_map(|copy| std::fs::read_to_string(copy.path()))
        .collect();
    copies.sort();
    assert_eq!(copies, ["plain by hand", "reloaded by hand"]);
}
