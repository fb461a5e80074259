//! The data folders of a released fleet, with its certificates. `scripts/kept-fleet.sh` made them, and describes their content.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use end_to_end::wait;

use super::Host;
use crate::dns::dig;

const ARCHIVE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/fleet/kept/7e2970a.tar.gz"
);

/// Ends the proxies of these data folders, which outlive a killed muster.
struct Proxies(Vec<PathBuf>);

impl Drop for Proxies {
    fn drop(&mut self) {
        for folder in &self.0 {
            let mut stop = Command::new(env!("CARGO_BIN_EXE_muster"));
            let _ = stop
                .args(["up", "--proxy-stop", "--data-dir"])
                .arg(folder)
                .output();
        }
    }
}

/// Waits until both routes are served with the certificates that clients of the earlier release trusted.
fn assert_certificates_are_served(host: &Host, kept: &Path) {
    for (name, trusted) in [
        ("kept.localhost", "authority.pem"),
        ("kept.example.com", "imported.pem"),
    ] {
        wait::until(&format!("{name} at {}", host.name), wait::LONG, || {
            let mut curl = Command::new("curl");
            curl.args([
                "-sS",
                "--noproxy",
                "*",
                "-o",
                "/dev/null",
                "-w",
                "%{http_code}",
                "--cacert",
            ]);
            curl.arg(kept.join(trusted)).arg("--connect-to");
            curl.args([
                format!("::{}:21443", host.address),
                format!("https://{name}/"),
            ]);
            let output = curl.output().expect("curl runs");
            // The route exists, and its instance does not listen.
            (output.stdout == b"502")
                .then_some(())
                .ok_or(format!("{output:?}"))
        });
    }
}

#[test]
fn a_released_fleet_starts_with_its_routes_and_certificates() {
    let kept = tempfile::tempdir().expect("a folder");
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xzf", ARCHIVE, "-C"])
        .arg(kept.path());
    assert!(tar.status().expect("tar runs").success());
    // Declared first, so that it is dropped after the hosts.
    let mut proxies = Proxies(Vec::new());
    let [mut h1, mut h2] = [1, 2].map(|number| {
        let address = Ipv4Addr::new(127, 38, 0, number);
        let mut host = Host::new(&format!("h{number}")).with(&[
            "--without=registrator",
            "--proxy=nginx",
            &format!("--proxy-listen={address}:21380,{address}:21443"),
            &format!("--dns={address}:21353"),
        ]);
        (host.address, host.endpoint) = (address, format!("http://{address}:21390"));
        fs::rename(kept.path().join(&host.name), host.data()).expect("moved");
        proxies.0.push(host.data());
        host
    });
    // Without the voter, the second host has only its saved copies.
    h2.start();
    assert!(dig("+short -p 21353 @127.38.0.2 kept.muster.internal").contains("127.38.0.1"));
    assert_certificates_are_served(&h2, kept.path());
    h1.start();
    h1.await_votes("h1=voter h2=copy");
    h2.put("new", "written");
    assert_eq!(h1.get("new"), "written");
    for host in [&mut h2, &mut h1] {
        assert_certificates_are_served(host, kept.path());
        assert!(!host.data().join("set-aside").exists());
        host.stop();
    }
}
