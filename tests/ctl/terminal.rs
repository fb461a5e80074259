//! Bars are for people: drawn on a terminal, and nothing of them in a pipe.

use end_to_end::process::on_terminal;
use end_to_end::store::{Store, StoreKind};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

#[test]
fn progress_bars_are_drawn_only_on_a_terminal() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let large = "x".repeat(100_000);
    for key in ["a", "b", "c"] {
        assert_eq!(store.client().run(&["put", key, &large]), "OK\n");
    }
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let run = |line: &str, terminal: bool| {
        let mut command = match terminal {
            true => on_terminal(line),
            false => {
                let mut command = std::process::Command::new("/bin/sh");
                command.args(["-c", line]);
                command
            }
        };
        let output = command
            .stdin(std::process::Stdio::null())
            .output()
            .expect("the command runs");
        let (out, err) = (
            String::from_utf8_lossy(&output.stdout).into_owned(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        );
        assert!(output.status.success(), "{line}: {out}{err}");
        out + &err
    };
    let endpoint = store.endpoint();
    for (terminal, name) in [(true, "seen"), (false, "piped")] {
        let (file, data) = (path(name), path(&format!("{name}.data")));
        for line in [
            format!("{MUSTER} ctl --endpoints {endpoint} snapshot save {file}"),
            format!("{MUSTER} utl snapshot restore {file} --data-dir {data}"),
            // A busy machine may fail it: it is the bar that counts.
            format!("{MUSTER} ctl --endpoints {endpoint} check perf --duration 2s; true"),
        ] {
            let printed = run(&line, terminal);
            assert_eq!(printed.contains("% of"), terminal, "{line}: {printed:?}");
        }
    }
}
