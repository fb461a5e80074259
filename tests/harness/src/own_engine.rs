//! A Docker engine of the test's own, which can be stopped and killed without disturbing the machine's: own data, own
//! containerd, own socket, and a network namespace of its own, because every engine wants a bridge called `docker0`.
//! Its containers cannot be reached from outside; a test that needs traffic uses the machine's engine.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::docker::Engine;
use crate::host::Host;
use crate::process::{Process, Signal};
use crate::{programs, wait};

/// The network namespace's file in the engine's folder.
const NAMESPACE: &str = "net";

/// The engine. Needs root, as every engine does.
pub struct OwnEngine {
    process: Option<Process>,
    options: Vec<String>,
    /// The host name that it reports instead of the machine's.
    name: Option<String>,
    /// Beside the daemon and not below it, as service managers run it: it outlives a daemon that is killed.
    containerd: Process,
    folder: tempfile::TempDir,
}

impl OwnEngine {
    /// Starts one, with further options for `dockerd`.
    ///
    /// # Panics
    /// When it does not answer.
    #[track_caller]
    #[must_use]
    pub fn start(options: &[&str]) -> Self {
        Self::start_with(options, None, make_namespace)
    }

    /// Starts one in an existing network namespace, where its published ports can be reached.
    ///
    /// # Panics
    /// When it does not answer.
    #[must_use]
    pub fn start_in(namespace: &Path) -> Self {
        Self::start_with(&[], None, |file| bind_namespace(namespace, file))
    }

    /// Starts one that becomes the engine of this host.
    ///
    /// # Panics
    /// When it does not answer.
    #[must_use]
    pub fn start_on(host: &mut Host) -> Self {
        Self::start_on_with(host, &[])
    }

    /// The same with further options for `dockerd`.
    ///
    /// # Panics
    /// When it does not answer.
    #[must_use]
    pub fn start_on_with(host: &mut Host, options: &[&str]) -> Self {
        let bind = |file: &Path| bind_namespace(&host.namespace(), file);
        let engine = Self::start_with(options, Some(host.name.clone()), bind);
        host.engine = engine.engine().address();
        engine
    }

    /// Runs `docker-compose` on it for one file; returns its output.
    ///
    /// # Panics
    /// When it fails.
    pub fn compose(&self, file: &Path, words: &[&str]) -> String {
        let mut command = Command::new(programs::system("docker-compose"));
        command
            .env("DOCKER_HOST", self.engine().address())
            .args(["-p", "own", "-f"])
            .arg(file);
        let output = command.args(words).output().expect("docker-compose runs");
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    #[track_caller]
    fn start_with(
        options: &[&str],
        name: Option<String>,
        make_namespace: impl FnOnce(&Path),
    ) -> Self {
        let folder = tempfile::Builder::new()
            .prefix("engine")
            .tempdir()
            .expect("temporary folder");
        // The daemon would read the machine's settings, which may contradict the flags.
        std::fs::write(folder.path().join("daemon.json"), "{}").expect("write its settings");
        make_namespace(&folder.path().join(NAMESPACE));
        let containerd = start_containerd(folder.path());
        let mut engine = Self {
            process: None,
            options: options.iter().map(|&option| option.to_owned()).collect(),
            name,
            containerd,
            folder,
        };
        engine.restart();
        engine
    }

    /// The end of the daemon's output since its last start.
    #[must_use]
    pub fn tail(&self) -> String {
        self.process.as_ref().map(Process::tail).unwrap_or_default()
    }

    /// The socket's path.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("docker.sock")
    }

    /// The engine to run commands on.
    #[must_use]
    pub fn engine(&self) -> Engine {
        Engine::at(format!("unix://{}", self.socket().display()))
    }

    /// A command in the engine's network, where its containers are reached. `/sys` shows the interfaces of that network, too.
    #[must_use]
    pub fn beside(&self, program: &Path) -> Command {
        let mut command = in_namespace(self.folder.path(), "unshare");
        let script = "mount -t sysfs sysfs /sys && exec \"$@\"";
        command.args(["--mount", "sh", "-c", script, "sh"]);
        command.arg(program);
        command
    }

    /// Starts it on the data it had and waits until it answers.
    ///
    /// # Panics
    /// When it does not.
    #[track_caller]
    pub fn restart(&mut self) {
        let engine = self.engine();
        let mut command = self.command();
        let process = self
            .process
            .insert(Process::spawn("the test's own dockerd", &mut command));
        wait::until(
            "the test's own Docker engine to answer",
            wait::LONG * 3,
            || match process.exited() {
                Some(status) => Ok(Err(format!("dockerd ended: {status}\n{}", process.tail()))),
                None => engine
                    .run(&["version", "--format", "{{.Server.Version}}"])
                    .map(|_| Ok(())),
            },
        )
        .unwrap_or_else(|reason: String| panic!("{reason}"));
    }

    fn command(&self) -> Command {
        let folder = self.folder.path();
        let mut command = in_namespace(folder, "unshare");
        if let Some(name) = &self.name {
            let script = r#"echo "$0" >/proc/sys/kernel/hostname && exec "$@""#;
            command.args(["--uts", "sh", "-c", script, name]);
        }
        command.arg(programs::system("dockerd"));
        for (flag, place) in [
            ("--config-file", "daemon.json"),
            ("--containerd", "containerd.sock"),
            ("--data-root", "data"),
            ("--exec-root", "exec"),
            ("--pidfile", "pid"),
        ] {
            command.arg(flag).arg(folder.join(place));
        }
        command
            .arg("--host")
            .arg(format!("unix://{}", self.socket().display()))
            .args(["--iptables=false", "--ip6tables=false"])
            .args(&self.options);
        command
    }

    /// Ends it as a service manager does; containers go with it unless `--live-restore` was given.
    ///
    /// # Panics
    /// When it does not end.
    #[track_caller]
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.signal(Signal::TERM);
            process.wait_exit(wait::LONG * 3);
        }
    }

    /// Kills the daemon alone; containerd and the containers live on.
    pub fn kill(&mut self) {
        if let Some(process) = &mut self.process {
            process.kill();
        }
        // The next daemon would not start if another process got that PID meanwhile.
        let _ = std::fs::remove_file(self.folder.path().join("pid"));
    }
}

impl Drop for OwnEngine {
    fn drop(&mut self) {
        for process in self.process.iter_mut().chain([&mut self.containerd]) {
            process.signal(Signal::TERM);
            // One that does not end is killed when it is dropped.
            let _ = wait::try_until("it to end", wait::LONG, || {
                process.exited().ok_or_else(String::new)
            });
        }
        // Each daemon binds its data folder over itself, and one that was killed leaves that behind.
        while quietly(
            "umount",
            &[
                "--lazy".as_ref(),
                self.folder.path().join("data").as_os_str(),
            ],
        ) {}
        quietly(
            "umount",
            &[
                "--lazy".as_ref(),
                self.folder.path().join(NAMESPACE).as_os_str(),
            ],
        );
        // Only root can remove root's files.
        for made in ["data", "exec", "containerd", "containerd-state"] {
            let made = self.folder.path().join(made);
            quietly(
                "rm",
                &["--recursive".as_ref(), "--force".as_ref(), made.as_os_str()],
            );
        }
    }
}

/// Runs a command as root for tidying up: whether it worked.
fn quietly(program: &str, arguments: &[&OsStr]) -> bool {
    let mut command = programs::as_root(program);
    command.args(arguments).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

fn start_containerd(folder: &Path) -> Process {
    let config = folder.join("containerd.toml");
    let place = |name: &str| format!("{:?}", folder.join(name).display().to_string());
    let text = format!(
        "version = 2\nroot = {}\nstate = {}\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n\
         [grpc]\naddress = {}\n",
        place("containerd"),
        place("containerd-state"),
        place("containerd.sock"),
    );
    std::fs::write(&config, text)
        .unwrap_or_else(|cause| panic!("write {}: {cause}", config.display()));
    let mut command = in_namespace(folder, "containerd");
    command.arg("--config").arg(config);
    let mut process = Process::spawn("the test's own containerd", &mut command);
    process.wait_line("containerd successfully booted", wait::LONG);
    process
}

fn bind_namespace(namespace: &Path, file: &Path) {
    std::fs::write(file, "").expect("a file to mount on");
    let words = ["--bind".as_ref(), namespace.as_os_str(), file.as_os_str()];
    assert!(quietly("mount", &words), "bind {}", namespace.display());
}

/// Makes a network namespace that lasts until `file` is unmounted.
fn make_namespace(file: &Path) {
    std::fs::write(file, "").unwrap_or_else(|cause| panic!("write {}: {cause}", file.display()));
    let mut command = programs::as_root("unshare");
    command.arg(format!("--net={}", file.display())).arg("true");
    let output = command
        .output()
        .unwrap_or_else(|cause| panic!("run unshare: {cause}"));
    assert!(
        output.status.success(),
        "make a network namespace: {}\nhint: an engine of its own needs root, or sudo without a password",
        String::from_utf8_lossy(&output.stderr)
    );
    // Its processes reach each other over the loopback interface, which is down in a new namespace.
    let mut command = programs::as_root("nsenter");
    command.arg(format!("--net={}", file.display()));
    command
        .arg(programs::system("ip"))
        .args(["link", "set", "lo", "up"]);
    let up = command.status().is_ok_and(|status| status.success());
    assert!(
        up,
        "switch on the loopback interface of a network namespace"
    );
}

/// A command that runs in the namespace made in `folder`.
fn in_namespace(folder: &Path, program: &str) -> Command {
    let mut command = programs::as_root("nsenter");
    command
        .arg(format!("--net={}", folder.join(NAMESPACE).display()))
        .arg(programs::system(program));
    command
}
