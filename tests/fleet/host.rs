//! One host of a fleet on loopback, and what its store says about the fleet.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Command, Output};

use catalog::fleet::PORT_DEFAULT;
use end_to_end::process::{Process, Signal};
use end_to_end::{port, wait};
use serde_json::Value;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

pub(crate) struct Host {
    pub(crate) name: String,
    /// A loopback address that no other test has, so the default ports are free on it.
    pub(crate) address: Ipv4Addr,
    pub(crate) port: u16,
    /// The local client URL.
    pub(crate) endpoint: String,
    /// Further flags of `muster up`. By default it runs no agent.
    pub(crate) flags: Vec<String>,
    /// The program of `muster up`.
    pub(crate) program: PathBuf,
    pub(crate) process: Option<Process>,
    folder: tempfile::TempDir,
}

pub(crate) fn free_address() -> Ipv4Addr {
    let [high, low] = port::free().to_be_bytes();
    Ipv4Addr::new(127, 37, high, low)
}

impl Host {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            address: free_address(),
            port: PORT_DEFAULT,
            endpoint: format!("http://127.0.0.1:{}", port::free()),
            flags: vec!["--without=registrator,confd".to_owned()],
            program: MUSTER.into(),
            process: None,
            folder: tempfile::tempdir().expect("temporary folder"),
        }
    }

    /// Replaces the default flags.
    pub(crate) fn with(mut self, flags: &[&str]) -> Self {
        self.flags = flags.iter().map(ToString::to_string).collect();
        self
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    pub(crate) fn up(&self, flags: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args([
            "up",
            "--node",
            &self.name,
            "--listen-client-urls",
            &self.endpoint,
        ]);
        command.arg(format!("--fleet-address={}:{}", self.address, self.port));
        command
            .arg("--data-dir")
            .arg(self.data())
            .args(&self.flags)
            .args(flags);
        command
    }

    /// Does not wait.
    pub(crate) fn spawn(&mut self, flags: &[&str]) -> &mut Process {
        let process = Process::spawn(&self.name, &mut self.up(flags));
        self.process.insert(process)
    }

    pub(crate) fn start(&mut self) {
        self.spawn(&[]).wait_line("muster is up", wait::LONG);
    }

    pub(crate) fn join(&mut self, token: &str) {
        self.spawn(&["--join", token])
            .wait_line("muster is up", wait::LONG);
    }

    /// Returns the output of a join that must fail.
    pub(crate) fn refused(&self, token: &str) -> String {
        let mut process = Process::spawn(&self.name, &mut self.up(&["--join", token]));
        let status = process.wait_exit(wait::LONG);
        assert!(!status.success(), "{}", process.tail());
        process.lines().join("\n")
    }

    pub(crate) fn kill(&mut self) {
        self.process.take().expect("a running host").kill();
    }

    pub(crate) fn stop(&mut self) {
        let mut process = self.process.take().expect("a running host");
        process.signal(Signal::TERM);
        assert!(
            process.wait_exit(wait::LONG).success(),
            "{}",
            process.tail()
        );
    }

    /// Waits until it exits because it was removed.
    pub(crate) fn ends_as_removed(&mut self) {
        let mut process = self.process.take().expect("a running host");
        assert_eq!(
            process.wait_exit(wait::LONG).code(),
            Some(69),
            "{}",
            process.tail()
        );
        assert!(!self.data().join("fleet").exists() && !self.data().join("store").exists());
    }

    /// A command that reads the store, such as `status` or `ctl get`.
    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(MUSTER);
        command.args(words).env("ETCDCTL_ENDPOINTS", &self.endpoint);
        command
    }

    pub(crate) fn try_run(&self, words: &[&str]) -> Result<String, String> {
        text(&self.command(words).output().expect("muster runs"))
    }

    /// A command that asks the running `muster up`, such as `invite`.
    pub(crate) fn try_ask(&self, words: &[&str]) -> Result<String, String> {
        text(
            &self
                .command(words)
                .arg("--data-dir")
                .arg(self.data())
                .output()
                .expect("muster runs"),
        )
    }

    pub(crate) fn ask(&self, words: &[&str]) -> String {
        self.try_ask(words)
            .unwrap_or_else(|error| panic!("{words:?} on {}: {error}", self.name))
    }

    pub(crate) fn invite(&self, flags: &[&str]) -> String {
        self.ask(&[&["invite", "--quiet"], flags].concat())
    }

    /// Waits until the write succeeds.
    pub(crate) fn put(&self, key: &str, value: &str) {
        wait::until(
            &format!("a write through {}", self.name),
            wait::LONG,
            || self.try_run(&["ctl", "put", key, value]),
        );
    }

    /// Waits until the read succeeds.
    pub(crate) fn get(&self, key: &str) -> String {
        wait::until(&format!("a read through {}", self.name), wait::LONG, || {
            self.try_run(&["ctl", "get", key, "--print-value-only"])
        })
    }

    /// The values below `/muster/fleet/KIND/` by name.
    pub(crate) fn entries(&self, kind: &str) -> Result<BTreeMap<String, Value>, String> {
        let prefix = format!("/muster/fleet/{kind}/");
        let listed = self.try_run(&["ctl", "get", "--prefix", &prefix])?;
        let lines: Vec<&str> = listed.lines().collect();
        let entry = |pair: &[&str; 2]| {
            (
                pair[0][prefix.len()..].to_owned(),
                serde_json::from_str(pair[1]).expect("JSON"),
            )
        };
        Ok(lines.as_chunks().0.iter().map(entry).collect())
    }

    pub(crate) fn names(&self) -> Vec<String> {
        wait::until("the table", wait::LONG, || self.entries("hosts"))
            .into_keys()
            .collect()
    }

    /// Waits for the hosts' parts in the store, such as `h1=voter h2=copy h3=none`. The leader counts as a voter, and a
    /// silent host has a `?` appended.
    pub(crate) fn await_votes(&self, expected: &str) {
        wait::until(&format!("the votes {expected}"), wait::LONG, || {
            let word = |(name, status): (String, Value)| {
                let silent = if status["silent_since"].is_null() {
                    ""
                } else {
                    "?"
                };
                format!(
                    "{name}={}{silent}",
                    status["vote"]
                        .as_str()
                        .unwrap_or_default()
                        .replace("leader", "voter")
                )
            };
            let seen = self
                .entries("status")?
                .into_iter()
                .map(word)
                .collect::<Vec<_>>()
                .join(" ");
            (seen == expected).then_some(()).ok_or(seen)
        });
    }
}

fn text(output: &Output) -> Result<String, String> {
    let text = |bytes| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(format!(
            "{}\n{}",
            text(&output.stdout),
            text(&output.stderr)
        )),
    }
}

/// Members `h1`, `h2`, … whose votes have settled.
pub(crate) fn fleet_of<const COUNT: usize>() -> [Host; COUNT] {
    let mut hosts: [Host; COUNT] = std::array::from_fn(|at| Host::new(&format!("h{}", at + 1)));
    hosts[0].start();
    let token = hosts[0].invite(&[&format!("--uses={COUNT}")]);
    for count in 2..=COUNT {
        hosts[count - 1].join(&token);
        let votes = match count {
            2 => "h1=voter h2=copy",
            3 => "h1=voter h2=voter h3=voter",
            4 => "h1=voter h2=voter h3=voter h4=copy",
            _ => "h1=voter h2=voter h3=voter h4=copy h5=none",
        };
        hosts[0].await_votes(votes);
    }
    hosts
}
