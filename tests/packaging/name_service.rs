//! The program loads no name service module, and still finds the hosts that only a module knows. `make systems` repeats
//! this with the static program and real modules.

use std::process::{Command, Output};

use end_to_end::programs;
use end_to_end::store::{Store, StoreKind};

use crate::packaging::{MUSTER, output_of, shipped};

/// Runs in a mount namespace of its own. The arguments are the command.
const ENTER: &str = r#"for file in nsswitch.conf hosts resolv.conf; do mount --bind $file /etc/$file; done
    exec env -u HOME LD_LIBRARY_PATH="$PWD" "$@""#;

/// The files of a host whose first source for everything is `nss_module.c`.
struct System(tempfile::TempDir);

impl System {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let sources = "passwd: probe files\ngroup: probe files\nhosts: probe files dns\n";
        for (name, text) in [
            ("nsswitch.conf", sources),
            ("hosts", "127.0.0.1 file.test\n"),
            // No DNS server listens there.
            ("resolv.conf", "nameserver 127.0.0.253\n"),
        ] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o", "libnss_probe.so.2"]);
        compiler.arg(shipped("../tests/packaging/nss_module.c"));
        output_of(compiler.current_dir(folder.path()));
        Self(folder)
    }

    fn run(&self, words: &[&str]) -> Output {
        let mut command = programs::as_root("unshare");
        command.args(["--mount", "sh", "-ec", ENTER, "sh"]);
        command.args(words).current_dir(self.0.path());
        command.output().unwrap()
    }
}

#[test]
fn hosts_are_found_without_loading_a_module() {
    let (system, store) = (
        System::new(),
        Store::start(StoreKind::Muster(MUSTER.into())),
    );
    let put = |host: &str, timeout: &str| {
        let endpoint = format!("--endpoints=http://{host}:{}", store.port());
        let timeout = format!("--dial-timeout={timeout}");
        system.run(&[MUSTER, "ctl", &endpoint, &timeout, "put", "a", "b"])
    };
    for host in ["file.test", "module.test"] {
        let output = put(host, "30s");
        assert_eq!(output.stdout, b"OK\n", "{host}: {output:?}");
    }
    let output = put("unknown.test", "1s");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(stderr.contains("unknown.test"), "{stderr}");
}

#[test]
fn the_home_folder_is_found_without_loading_a_module() {
    // Without HOME, the user's entry names the folder with the engine's certificates. The invalid TTL then ends the run.
    let words = [MUSTER, "registrator", "--docker-tls-verify=1", "--ttl=soon"];
    let output = System::new().run(&words);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
}
