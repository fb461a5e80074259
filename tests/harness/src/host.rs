//! A machine in a [`Net`] on which muster runs with its defaults: it has its own host name, `/var/lib`, `/run` and default
//! route, and `muster` on its `PATH`. Commands are shell lines, and run as root.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::net::{Net, PRIVATE_NETWORKS};
use crate::process::{self, Process, Signal};
use crate::{programs, wait};

/// Runs below `ip netns exec`, which makes mounts private. The arguments are name, folder, engine and command line.
const ENTER: &str = r#"echo "$1" >/proc/sys/kernel/hostname && cd "$2" &&
    mount -n --bind hosts /etc/hosts && mount -n --bind lib /var/lib && mount -n --bind run /run &&
    export PATH="$2/bin:$PATH" HOME="$2" DOCKER_HOST="$3" && eval "exec $4""#;

/// The last byte of the gateway's address. No interface has it, so no packet leaves the network.
const GATEWAY: u8 = 253;

/// Dropping it kills muster and its proxy.
pub struct Host {
    pub name: String,
    pub address: Ipv4Addr,
    /// The value of `DOCKER_HOST`.
    pub engine: String,
    namespace: String,
    muster: Option<Process>,
    folder: tempfile::TempDir,
}

impl Host {
    /// The first member is called `h1`. It has no engine yet.
    ///
    /// # Panics
    /// When its folder or route cannot be made.
    #[must_use]
    pub fn new(net: &Net, member: usize, program: &Path) -> Self {
        let folder = tempfile::tempdir().expect("temporary folder");
        for name in ["lib", "run", "bin"] {
            std::fs::create_dir(folder.path().join(name)).expect("make a folder");
        }
        let name = format!("h{}", member + 1);
        let names = format!("127.0.0.1 localhost\n127.0.1.1 {name}\n");
        std::fs::write(folder.path().join("hosts"), names).expect("write a file");
        let namespace = net.namespace(member);
        let namespace = namespace.file_name().expect("a named namespace");
        let host = Self {
            name,
            address: net.address(member),
            engine: format!("unix://{}/no-engine", folder.path().display()),
            namespace: namespace.to_string_lossy().into_owned(),
            muster: None,
            folder,
        };
        host.install(program);
        host.add_default_route();
        host
    }

    /// The working folder of its commands.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The file of its network namespace.
    pub(crate) fn namespace(&self) -> PathBuf {
        Path::new("/run/netns").join(&self.namespace)
    }

    /// Where its proxy serves HTTP by default.
    #[must_use]
    pub fn front_end(&self) -> SocketAddr {
        (self.address, 80).into()
    }

    /// Makes `muster` start this program from now on.
    ///
    /// # Panics
    /// When the program does not exist.
    pub fn install(&self, program: &Path) {
        let link = self.folder().join("bin/muster");
        let _ = std::fs::remove_file(&link);
        let program: PathBuf = program.canonicalize().expect("the program exists");
        std::os::unix::fs::symlink(program, link).expect("link the program");
    }

    /// Replaces its address.
    pub fn change_address(&mut self, address: Ipv4Addr) {
        self.run("ip -4 address flush dev eth0");
        self.run(&format!("ip address add {address}/24 dev eth0"));
        self.address = address;
        self.add_default_route();
    }

    fn add_default_route(&self) {
        let [first, second, third, _] = self.address.octets();
        let gateway = Ipv4Addr::new(first, second, third, GATEWAY);
        self.run(&format!("ip route replace default via {gateway}"));
    }

    /// One simple command of the shell.
    #[must_use]
    pub fn command(&self, line: &str) -> Command {
        let mut command = programs::as_root("ip");
        command.args(["netns", "exec", &self.namespace]);
        command.args([
            "env",
            "-i",
            "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            PRIVATE_NETWORKS,
        ]);
        command.args(["unshare", "--uts", "sh", "-c", ENTER, "sh", &self.name]);
        command.arg(self.folder()).args([&self.engine, line]);
        command
    }

    /// The standard output of a command, trimmed.
    ///
    /// # Errors
    /// Returns all its output if it fails.
    pub fn try_run(&self, line: &str) -> Result<String, String> {
        let output = self.command(line).output();
        let output = output.map_err(|cause| format!("run {line}: {cause}"))?;
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|one| String::from_utf8_lossy(one));
        match output.status.success() {
            true => Ok(stdout.trim().to_owned()),
            false => Err(format!("{}$ {line}\n{stdout}{stderr}", self.name)),
        }
    }

    /// [`Host::try_run`] for a command that must succeed.
    ///
    /// # Panics
    /// When it fails.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        match self.try_run(line) {
            Ok(output) => output,
            Err(output) => panic!("{output}"),
        }
    }

    #[must_use]
    pub fn spawn(&self, line: &str) -> Process {
        Process::spawn(format!("{}$ {line}", self.name), &mut self.command(line))
    }

    /// Starts the host's `muster up`.
    ///
    /// # Panics
    /// When the last one was not stopped.
    pub fn start(&mut self, line: &str) {
        assert!(self.muster.is_none(), "muster runs on {}", self.name);
        self.muster = Some(self.spawn(line));
    }

    /// The process of [`Host::start`].
    ///
    /// # Panics
    /// When none was started.
    pub fn muster(&mut self) -> &mut Process {
        self.muster.as_mut().expect("muster was started")
    }

    /// Signals `muster up` and waits for its end.
    ///
    /// # Panics
    /// When it had ended already, or a clean shutdown fails.
    #[track_caller]
    pub fn stop(&mut self, signal: Signal) {
        let muster = self.muster();
        assert_eq!(muster.exited(), None, "muster has ended by itself");
        muster.signal(signal);
        let status = muster.wait_exit(wait::LONG);
        assert!(signal == Signal::KILL || status.success(), "{status}");
        self.muster = None;
    }

    /// The ids of the host's processes whose name begins with one of `names`.
    #[must_use]
    pub fn processes(&self, names: &[&str]) -> Vec<u32> {
        let mut list = programs::as_root("ip");
        let listed = list.args(["netns", "pids", &self.namespace]).output();
        let listed = listed.map(|output| output.stdout).unwrap_or_default();
        let is_named = |pid: &u32| {
            let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            names.iter().any(|wanted| name.starts_with(wanted))
        };
        let listed = String::from_utf8_lossy(&listed);
        let pids = listed.lines().filter_map(|pid| pid.parse().ok());
        pids.filter(is_named).collect()
    }

    /// The ids of its proxy's processes.
    #[must_use]
    pub fn proxy(&self) -> Vec<u32> {
        self.processes(&["nginx", "haproxy"])
    }

    /// Kills muster, its proxy and its relay, as a power cut does.
    pub fn crash(&mut self) {
        self.muster = None;
        // A master may replace a worker before it is killed itself.
        let _ = wait::try_until("the proxy to end", wait::LONG, || {
            let left = self.processes(&["nginx", "haproxy", "muster-relay"]);
            left.iter().copied().for_each(process::kill_by_pid);
            left.is_empty().then_some(()).ok_or_else(String::new)
        });
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.crash();
        // Only root can remove root's files.
        let mut remove = programs::as_root("rm");
        let _ = remove.arg("-rf").arg(self.folder()).status();
    }
}
