//! The agents' notifications to systemd, and the units that are shipped for it: systemd's own programs read them, and the commands
//! they start run with the settings that are shipped beside them.

use std::collections::BTreeSet;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::process::Command;

use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, wait};

use crate::packaging::{MUSTER, TIMEOUT, shipped};

const UNITS: [&str; 5] = [
    "muster-store",
    "muster-registrator",
    "muster-confd",
    "muster-dns",
    "muster",
];

/// systemd's end of the socket.
struct Manager {
    _folder: tempfile::TempDir,
    path: PathBuf,
    socket: UnixDatagram,
    notifications: Vec<String>,
}

impl Manager {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_nonblocking(true).unwrap();
        Self {
            _folder: folder,
            path,
            socket,
            notifications: Vec::new(),
        }
    }

    fn with_abstract_socket() -> Self {
        let mut manager = Self::new();
        let name = manager.path.display().to_string();
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        manager.socket = UnixDatagram::bind_addr(&address).unwrap();
        manager.socket.set_nonblocking(true).unwrap();
        manager.path = format!("@{name}").into();
        manager
    }

    fn start(&self, arguments: &[&str]) -> Process {
        let mut command = Command::new(MUSTER);
        command
            .args(arguments)
            .env("NOTIFY_SOCKET", &self.path)
            .env("WATCHDOG_USEC", "300000");
        Process::spawn(arguments[0], &mut command)
    }

    fn receive(&mut self) {
        let mut bytes = [0; 4096];
        while let Ok(length) = self.socket.recv(&mut bytes) {
            let text = String::from_utf8_lossy(&bytes[..length]);
            self.notifications.extend(text.lines().map(str::to_owned));
        }
    }

    /// Stops a process and keeps receiving meanwhile: a sender blocks once about ten messages are queued.
    fn stop(&mut self, process: &mut Process) {
        process.signal(Signal::TERM);
        wait::until("the process to end", TIMEOUT, || {
            self.receive();
            process.exited().ok_or_else(|| process.tail())
        });
    }

    /// Waits until a line has been received this many times.
    fn wait_for_line(&mut self, line: &str, times: usize) {
        wait::until(&format!("systemd receives {line}"), TIMEOUT, || {
            self.receive();
            let received = self
                .notifications
                .iter()
                .filter(|text| text.starts_with(line));
            match received.count() >= times {
                true => Ok(()),
                false => Err(format!(
                    "{:?}",
                    self.notifications.iter().collect::<BTreeSet<_>>()
                )),
            }
        });
    }
}

#[test]
fn the_store_notifies_systemd() {
    let mut manager = Manager::new();
    let data = tempfile::tempdir().unwrap();
    let url = || format!("http://127.0.0.1:{}", port::free());
    let clients = url();
    let mut store = manager.start(&[
        "store",
        &format!("--data-dir={}", data.path().display()),
        &format!("--listen-client-urls={clients}"),
        &format!("--advertise-client-urls={clients}"),
        &format!("--listen-peer-urls={}", url()),
    ]);
    manager.wait_for_line("READY=1", 1);
    manager.wait_for_line("WATCHDOG=1", 2);
    store.signal(Signal::TERM);
    manager.wait_for_line("STOPPING=1", 1);
    store.wait_exit(TIMEOUT);
}

#[test]
fn up_notifies_systemd() {
    let mut manager = Manager::new();
    let data = tempfile::tempdir().unwrap();
    let mut up = manager.start(&[
        "up",
        &format!("--data-dir={}", data.path().display()),
        &format!("--listen-client-urls=http://127.0.0.1:{}", port::free()),
        "--without=registrator,confd",
    ]);
    manager.wait_for_line("READY=1", 1);
    manager.stop(&mut up);
}

#[test]
fn the_registrator_notifies_systemd() {
    let mut manager = Manager::with_abstract_socket();
    let store = Store::start(StoreKind::Muster(PathBuf::from(MUSTER)));
    let endpoint = store.endpoint();
    let flags = [
        "--docker-host",
        "none",
        "--node",
        "here",
        "--endpoints",
        &endpoint,
    ];
    let mut agent = manager.start(&[&["registrator"], &flags[..]].concat());
    manager.wait_for_line("READY=1", 1);
    manager.wait_for_line("STATUS=0 containers registered", 1);
    manager.wait_for_line("WATCHDOG=1", 2);
    manager.stop(&mut agent);
}

/// Also while there is no store: units that start after confd must not wait for it.
#[test]
fn confd_notifies_systemd() {
    let mut manager = Manager::new();
    let confdir = tempfile::tempdir().unwrap();
    let folder = confdir.path().display().to_string();
    for name in ["conf.d", "templates"] {
        std::fs::create_dir(confdir.path().join(name)).unwrap();
    }
    std::fs::write(
        confdir.path().join("templates/a.tera"),
        "{{ getv(key='/a') }}",
    )
    .unwrap();
    let resource = format!("src: a.tera\ndest: {folder}/a\nkeys: [/a]\n");
    std::fs::write(confdir.path().join("conf.d/a.yaml"), resource).unwrap();
    let unreachable = format!("http://127.0.0.1:{}", port::free());
    let flags = ["--watch", "--confdir", &folder, "--state-dir", &folder];
    let mut agent = manager.start(&[&["confd", "--endpoints", &unreachable], &flags[..]].concat());
    manager.wait_for_line("READY=1", 1);
    manager.wait_for_line("STATUS=no connection to the store", 1);
    manager.wait_for_line("WATCHDOG=1", 2);
    manager.stop(&mut agent);

    let store = Store::start(StoreKind::Muster(PathBuf::from(MUSTER)));
    assert_eq!(store.client().run(&["put", "/a", "1"]), "OK\n");
    let endpoint = store.endpoint();
    let mut agent = manager.start(&[&["confd", "--endpoints", &endpoint], &flags[..]].concat());
    manager.wait_for_line("STATUS=1 files current", 1);
    manager.stop(&mut agent);
}

/// The units with the program that was built.
fn units() -> (tempfile::TempDir, Vec<PathBuf>) {
    let folder = tempfile::tempdir().unwrap();
    let units = UNITS.map(|name| {
        let file = format!("{name}.service");
        let text = std::fs::read_to_string(shipped(&format!("systemd/{file}"))).unwrap();
        let unit = folder.path().join(file);
        std::fs::write(&unit, text.replace("/usr/bin/muster", MUSTER)).unwrap();
        unit
    });
    (folder, units.into())
}

fn analyze(arguments: &[&str], unit: &Path) -> String {
    let output = Command::new("systemd-analyze")
        .args(arguments)
        .arg(unit)
        .output()
        .unwrap_or_else(|error| panic!("systemd-analyze: {error} (make deps installs it)"));
    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {printed}", unit.display());
    printed.into_owned()
}

#[test]
fn systemd_finds_no_fault_in_the_units() {
    let (_folder, units) = units();
    for unit in units {
        let printed = analyze(&["verify", "--recursive-errors=no", "--man=no"], &unit);
        assert_eq!(printed, "", "{}", unit.display());
    }
}

/// systemd's own measure, from 0 (locked up) to 100 (10.0: everything allowed); confd and `up` have to do root's work.
#[test]
fn the_units_stay_below_their_exposure_thresholds() {
    let (_folder, units) = units();
    for (unit, exposure) in units.iter().zip(["15", "20", "35", "20", "35"]) {
        let threshold = format!("--threshold={exposure}");
        analyze(
            &["security", "--offline=true", "--no-pager", &threshold],
            unit,
        );
    }
}

#[test]
fn a_dns_server_without_a_store_reports_its_start_and_feeds_the_watchdog() {
    let mut manager = Manager::new();
    let [listen, store] = [port::free(), port::free()].map(|port| format!("127.0.0.1:{port}"));
    let flags = format!("dns --listen {listen} --endpoints {store} --forward off --state-dir off");
    let mut dns = manager.start(&Vec::from_iter(flags.split(' ')));
    manager.wait_for_line("READY=1", 1);
    manager.wait_for_line("WATCHDOG=1", 2);
    manager.stop(&mut dns);
}

/// The settings that the units name are ones that the programs take.
#[test]
fn the_programs_start_with_the_shipped_settings() {
    let folder = tempfile::tempdir().unwrap();
    let (client, peer) = (port::free().to_string(), port::free().to_string());
    let mut settings = std::fs::read_to_string(shipped("systemd/store.yml")).unwrap();
    for (from, to) in [
        (
            "/var/lib/muster-store",
            &*folder.path().display().to_string(),
        ),
        (":2379", &*format!(":{client}")),
        (":2380", &*format!(":{peer}")),
    ] {
        settings = settings.replace(from, to);
    }
    let file = folder.path().join("store.yml");
    std::fs::write(&file, settings).unwrap();
    let mut manager = Manager::new();
    let path = file.display().to_string();
    let mut store = manager.start(&["store", "--config-file", &path]);
    manager.wait_for_line("READY=1", 1);
    manager.wait_for_line("WATCHDOG=1", 2);

    let text = std::fs::read_to_string(shipped("systemd/registrator.yaml")).unwrap();
    let file = folder.path().join("registrator.yaml");
    std::fs::write(&file, text.replace(":2379", &format!(":{client}"))).unwrap();
    let path = file.display().to_string();
    manager.notifications.clear();
    let flags = ["registrator", "--docker-host", "none", "--config", &path];
    let mut registrator = manager.start(&flags);
    manager.wait_for_line("STATUS=0 containers registered", 1);
    for process in [&mut registrator, &mut store] {
        manager.stop(process);
    }
}
