//! Instances that the relay does not lead to: those of a host whose entry is damaged or gone, and those in a custom template
//! without `reach: fleet`.

use std::net::SocketAddr;
use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, pinned, port, wait};
use serde_json::json;

use super::service::{Service, put};
use super::{MUSTER, echo};

/// A user's template that lists the instances that it may use.
const LISTING: &str = r#"{% for s in services(state="up") %}{{ s.name }} {% endfor %}"#;

/// `muster up --proxy` of the member h1, on an external store.
struct FrontEnd {
    plain: SocketAddr,
    process: Process,
    folder: Confdir,
}

impl FrontEnd {
    fn start(store: &str) -> Self {
        let folder = Confdir::new();
        let resource =
            json!({"src": "list.tera", "dest": folder.path().join("list"), "keys": ["/services/"]});
        folder.write("conf.d/list.yaml", &resource.to_string());
        folder.write("templates/list.tera", LISTING);
        let plain = SocketAddr::from(([127, 0, 0, 2], port::free()));
        let (key, entry) = pinned::member(&folder.path().join("data"), "h1", plain.ip());
        echo::put_value(store, &key, &entry);
        let mut command = Command::new(MUSTER);
        command.args(["up", "--without=registrator", "--proxy=nginx"]);
        command.args(["--endpoints", store, "--node=h1"]);
        command.arg(format!("--proxy-listen={plain}"));
        command.arg("--confdir").arg(folder.path());
        command.arg("--data-dir").arg(folder.path().join("data"));
        Self {
            plain,
            process: Process::spawn("h1", &mut command),
            folder,
        }
    }

    /// Waits until this service, or this status, answers.
    #[track_caller]
    fn answers(&self, host: &str, expected: &str) {
        wait::until(&format!("{host}: {expected}"), wait::LONG, || {
            http::get(self.plain, "/")?;
            let received = echo::send(self.plain, "/", &[&format!("Host: {host}")]);
            let found = received.map_or_else(|status| status.to_string(), |one| one.service);
            let tail = self.process.tail();
            (found == expected)
                .then_some(())
                .ok_or(format!("{found}\n{tail}"))
        });
    }

    /// Waits until the custom template lists these services.
    #[track_caller]
    fn lists(&self, expected: &str) {
        wait::until("the custom template", wait::LONG, || {
            let found = std::fs::read_to_string(self.folder.path().join("list"));
            let found = found.map_err(|error| error.to_string())?;
            (found.trim() == expected).then_some(()).ok_or(found)
        });
    }
}

impl Drop for FrontEnd {
    fn drop(&mut self) {
        self.process.signal(Signal::TERM);
        let _ = wait::try_until("the host to end", wait::LONG, || {
            self.process.exited().ok_or_else(String::new)
        });
    }
}

#[test]
fn without_the_relay_a_host_is_reached_only_at_its_own_address() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let endpoint = store.endpoint();
    let (service, folder) = (Service::start("a"), Confdir::new());
    for (name, address) in [("plain", [127, 0, 0, 1]), ("other", [127, 0, 0, 9])] {
        let (key, mut entry) = pinned::member(folder.path(), name, address.into());
        entry["role"] = "worker".into();
        echo::put_value(&endpoint, &key, &entry);
    }
    echo::put_value(&endpoint, "/muster/fleet/hosts/damaged", &json!({}));
    // A fleet uses the loopback address of a host that it does not know only if the record ties it to this machine.
    let tied = json!({"origin": {"host": agent::process::boot_id()}});
    for node in ["other", "damaged", "outside"] {
        put(&endpoint, (node, node), service.port, &tied);
    }
    let mut unrouted = tied.clone();
    unrouted["protected_routes"] = json!([]);
    put(&endpoint, ("plain", "plain"), service.port, &unrouted);
    let login = json!({"host": "127.0.0.1", "port": service.port, "uri": "/verify"});
    let guarded = json!({"options": {"forward_auth": login}});
    put(&endpoint, ("far", "other"), service.port, &guarded);
    let h1 = FrontEnd::start(&endpoint);
    h1.answers("outside.test", "a");
    h1.answers("damaged.test", "503");
    // A worker cannot make the proxy connect to an address of its choice.
    h1.answers("far.test", "503");
    assert_eq!(service.count("/verify"), 0);
    h1.lists("outside plain");

    let _ = store.client().run(&["del", "/muster/fleet/hosts/other"]);
    put(&endpoint, ("last", "h1"), service.port, &json!({}));
    h1.answers("last.test", "a");
    h1.answers("other.test", "503");
    h1.lists("last outside plain");
}
