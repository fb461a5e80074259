//! A Podman of the test's own behind its Docker-compatible socket, as root or rootless. It runs in namespaces of its own
//! (network, mounts, processes), so that it touches nothing of the machine's and ends with all it has started.
//!
//! Its containers cannot be reached from outside; a test that needs traffic uses the machine's engine.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::docker::Engine;
use crate::process::Process;
use crate::{programs, wait};

/// Whose Podman it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// It has bridges and may do everything.
    Root,
    /// An ordinary user without a range of further user ids: the machine's `nobody`.
    Nobody,
}

/// The file with the request to the service.
const REQUEST_FILE: &str = "wish";

/// Runs the service again whenever it ends, as systemd does, and when the file `wish` requests it. Podman's state outside of its
/// folders is in file systems of these namespaces alone; the kernel's device for tunnels is for root on some machines, and rootless
/// networks need it.
const SCRIPT: &str = r#"
set -e
folder=$1 user=$2 podman=$3
for private in /run /dev/shm /dev/net /var/lib/cni; do
    mkdir -p "$private"
    mount -t tmpfs -o mode=755 tmpfs "$private"
done
chmod 1777 /dev/shm
mknod -m 666 /dev/net/tun c 10 200
ip link set lo up
chmod 755 "$folder"
mkdir -p -m 700 "$folder/home/run" "$folder/home/networks"
chown -R "$user:$user" "$folder/home"
cd /
while :; do
    setpriv --reuid "$user" --regid "$user" --clear-groups "$podman" --root "$folder/home/storage" \
        --storage-driver vfs system service --time 0 "unix://$folder/home/podman.sock" &
    service=$!
    while kill -0 $service 2>/dev/null && [ ! -e "$folder/wish" ]; do sleep 0.1; done
    # What else runs in these namespaces ends with their first process, which is this one.
    [ "$(cat "$folder/wish" 2>/dev/null)" != end ] || exit 0
    kill $service || :
    wait $service || :
    rm -f "$folder/wish"
done
"#;

/// Podman settings that work on machines without systemd and in containers, which may not raise limits.
const SETTINGS: &str = r#"
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1000:1000"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_config_dir = "HOME/networks"
"#;

/// The engine. Needs root to begin with.
pub struct Podman {
    namespaces: Process,
    folder: tempfile::TempDir,
}

impl Podman {
    /// Starts one.
    ///
    /// # Panics
    /// When it does not answer.
    #[track_caller]
    #[must_use]
    pub fn start(owner: Owner) -> Self {
        let folder = tempfile::Builder::new().prefix("podman").tempdir();
        let folder = folder.expect("temporary folder");
        let home = folder.path().join("home");
        let settings = SETTINGS.replace("HOME", &home.display().to_string());
        let file = folder.path().join("containers.conf");
        std::fs::write(&file, settings).expect("write its settings");
        let user = match owner {
            Owner::Root => "0",
            Owner::Nobody => "65534",
        };
        let set = |name: &str, value: &Path| format!("{name}={}", value.display());
        let mut command = programs::as_root("env");
        command
            .args(["-u", "DOCKER_HOST", "-u", "CONTAINER_HOST"])
            .arg(set("HOME", &home))
            .arg(set("XDG_RUNTIME_DIR", &home.join("run")))
            .arg(set("CONTAINERS_CONF", &file))
            .arg(programs::system("unshare"))
            .args(["--net", "--mount", "--pid", "--fork", "--kill-child"])
            .args(["--mount-proc", "sh", "-c", SCRIPT, "podman"])
            .arg(folder.path())
            .arg(user)
            .arg(programs::system("podman"));
        let podman = Self {
            namespaces: Process::spawn("the test's own Podman", &mut command),
            folder,
        };
        podman.answers();
        podman
    }

    /// The socket's path.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("home/podman.sock")
    }

    /// The engine to run `docker` commands on.
    #[must_use]
    pub fn engine(&self) -> Engine {
        Engine::at(format!("unix://{}", self.socket().display()))
    }

    /// The output of Podman's own command line, as a client of the service.
    ///
    /// # Panics
    /// When it fails.
    #[track_caller]
    pub fn run(&self, arguments: &[&str]) -> String {
        let mut command = Command::new(programs::system("podman"));
        let url = format!("unix://{}", self.socket().display());
        let output = command.args(["--remote", "--url", &url]).args(arguments);
        let output = output.output().expect("run podman");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "podman {arguments:?}: {stderr}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Ends the service, whose containers keep running, and waits for the next one, which makes its socket again.
    ///
    /// # Panics
    /// When none answers.
    #[track_caller]
    pub fn restart(&self) {
        let request_file = self.folder.path().join(REQUEST_FILE);
        std::fs::write(&request_file, "again").expect("write the request file");
        wait::until(
            "the service to have ended",
            wait::LONG,
            || match request_file.exists() {
                true => Err(self.namespaces.tail()),
                false => Ok(()),
            },
        );
        self.answers();
    }

    #[track_caller]
    fn answers(&self) {
        wait::until("the test's own Podman to answer", wait::LONG, || {
            let version = self
                .engine()
                .run(&["version", "--format", "{{.Server.Version}}"]);
            version.map_err(|reason| format!("{reason}\n{}", self.namespaces.tail()))
        });
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        let _ = std::fs::write(self.folder.path().join(REQUEST_FILE), "end");
        // One that does not end is killed when it is dropped.
        let _ = wait::try_until("it to end", wait::LONG, || {
            self.namespaces.exited().ok_or_else(String::new)
        });
        // Only root can remove another user's files.
        let mut command = programs::as_root("rm");
        command.args(["--recursive", "--force"]);
        let _ = command.arg(self.folder.path().join("home")).status();
    }
}
