//! A server that starts without the store answers from the copy that its predecessor saved.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, wait};

use super::{MUSTER, dig, put};

/// A store with the services `shop` and `old`, and a folder for the server's state.
struct Site {
    store: Store,
    folder: tempfile::TempDir,
    port: u16,
}

impl Site {
    fn new() -> Self {
        let store = Store::start(StoreKind::Muster(MUSTER.into()));
        put(&store.client(), "/services/shop/h:a:80", "10.0.0.1:80");
        put(&store.client(), "/services/old/h:b:80", "10.0.0.2:80");
        Self {
            store,
            folder: tempfile::tempdir().expect("a folder"),
            port: port::free(),
        }
    }

    /// Starts `muster dns` as a unit with a `StateDirectory` does.
    fn start(&self, flags: &[&str]) -> Process {
        let mut command = Command::new(MUSTER);
        command.args(["dns", "--forward", "off"]).args(flags);
        command.args(["--listen", &format!("127.0.0.1:{}", self.port)]);
        command.args(["--endpoints", &self.store.endpoint()]);
        command.env("STATE_DIRECTORY", self.folder.path());
        Process::spawn("muster dns", &mut command)
    }

    #[track_caller]
    fn responds(&self, service: &str, text: &str) {
        wait::until(&format!("{service} to give {text}"), wait::LONG, || {
            let port = self.port;
            let output = dig(&format!("-p {port} @127.0.0.1 {service}.muster.internal"));
            output.contains(text).then_some(()).ok_or(output)
        });
    }

    /// Waits until the copy contains `text`.
    #[track_caller]
    fn saved(&self, text: &str) -> PathBuf {
        let name = format!("copy-127-0-0-1-{}", self.port);
        let path = self.folder.path().join(name);
        wait::until("the copy", wait::LONG, || {
            let found = fs::read_to_string(&path).map_err(|error| error.to_string())?;
            found.contains(text).then_some(()).ok_or(found)
        });
        path
    }
}

#[test]
fn a_killed_server_answers_from_its_copy_until_the_store_returns() {
    let mut site = Site::new();
    let mut server = site.start(&[]);
    site.saved("10.0.0.2");
    put(&site.store.client(), "/services/new/h:c:80", "10.0.0.3:80");
    site.saved("10.0.0.3");
    server.kill();
    let _ = site.store.client().run(&["del", "/services/old/h:b:80"]);
    site.store.kill();

    let _server = site.start(&[]);
    site.responds("new", "10.0.0.3");
    site.responds("old", "10.0.0.2");
    site.store.restart();
    site.responds("old", "NXDOMAIN");
    site.responds("shop", "10.0.0.1");
}

#[test]
fn stale_max_includes_the_age_of_the_copy_and_a_damaged_copy_is_ignored() {
    let mut site = Site::new();
    let mut server = site.start(&[]);
    let path = site.saved("10.0.0.1");
    server.kill();
    site.store.kill();
    let set_age = |seconds| {
        let file = File::open(&path).expect("the copy");
        let time = SystemTime::now() - Duration::from_secs(seconds);
        file.set_modified(time).expect("its time");
    };

    set_age(3_597);
    let mut server = site.start(&["--stale-max", "1h"]);
    server.wait_line("saved copy", wait::LONG);
    site.responds("shop", "SERVFAIL");
    // A run without the store does not make the copy younger.
    server.signal(Signal::TERM);
    server.wait_exit(wait::LONG);
    let mut server = site.start(&["--stale-max", "1h"]);
    server.wait_line("exceeds --stale-max", wait::LONG);
    site.responds("shop", "SERVFAIL");
    server.kill();

    let text = fs::read_to_string(&path).expect("the copy");
    fs::write(&path, text.replace("10.0.0.1", "10.0.0.9")).expect("written");
    let mut server = site.start(&[]);
    server.wait_line("it is damaged", wait::LONG);
    site.responds("shop", "SERVFAIL");
    site.store.restart();
    site.responds("shop", "10.0.0.1");
    site.saved("10.0.0.1");
}

#[test]
fn up_keeps_the_copy_in_its_data_folder() {
    let mut site = Site::new();
    let start = |site: &Site| {
        let mut command = Command::new(MUSTER);
        command.args(["up", "--without", "registrator", "--without", "confd"]);
        command.arg(format!("--dns=127.0.0.1:{}", site.port));
        command.args(["--endpoints", &site.store.endpoint(), "--data-dir"]);
        Process::spawn("muster up", command.arg(site.folder.path()))
    };
    let mut up = start(&site);
    site.responds("shop", "10.0.0.1");
    up.signal(Signal::TERM);
    assert!(up.wait_exit(wait::LONG).success(), "{}", up.tail());
    assert!(site.folder.path().join("dns").is_dir());
    site.store.kill();
    let _up = start(&site);
    site.responds("shop", "10.0.0.1");
}
