//! `muster config` with separate agents and their `--exec` programs, on our store and on etcd.
//! `fleet.rs` has it in a fleet, under requests.

mod dotenv;
mod faults;
mod files;
mod fleet;
mod log;
mod modes;
mod rejected;
mod values;

use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// Notes each start. It exits on the value `ten`, and on its own name.
const PROGRAM: &str = r#"cd "$(dirname "$0")"; value=$(cat out/app); printf '%s ' "$value" >>out/starts
case $value in ten | "$1") exit 1 ;; esac; exec sleep 600"#;

struct Copy {
    agent: Agent,
    folder: Confdir,
}

struct Shop {
    copies: Vec<Copy>,
    store: Store,
}

impl Shop {
    fn new(copies: usize) -> Self {
        Self::on(StoreKind::Muster(MUSTER.into()), copies)
    }

    fn on(kind: StoreKind, copies: usize) -> Self {
        let mut shop = Self {
            copies: Vec::new(),
            store: Store::start_with_fast_logins(kind),
        };
        shop.ok("ctl put /shop/workers 4");
        (0..copies).for_each(|_| shop.add(&[]));
        shop.await_agents();
        shop
    }

    /// Starts the agent `hN`. It has a Tera and a Go template, so a change must share one restart.
    fn add(&mut self, flags: &[&str]) {
        let (folder, name) = (Confdir::new(), format!("h{}", self.copies.len() + 1));
        folder.add_raw(
            "app",
            "/shop/",
            "{{ getv(key='/shop/workers') }}",
            "check_cmd: \"! grep bad {{src}}\"",
        );
        folder.add_raw(
            "go",
            "/shop/",
            r#"{{getv "/shop/workers"}}"#,
            "engine: gotmpl",
        );
        folder.write("program", PROGRAM);
        let program = format!("sh {}/program {name}", folder.path().display());
        let agent = Agent::confd(MUSTER, folder.path(), &self.store.endpoint());
        let agent = agent
            .with(&[
                "--status-name",
                &name,
                "--exec",
                &program,
                "--exec-signal=restart",
            ])
            .with(flags)
            .started();
        self.copies.push(Copy { agent, folder });
    }

    fn await_agents(&self) {
        wait::until("the agents' statuses", wait::LONG, || {
            let found = self.ok("ctl get --prefix --print-value-only /muster/status/confd/");
            (found
                .lines()
                .filter(|line| !line.contains("waiting"))
                .count()
                == self.copies.len())
            .then_some(())
            .ok_or(found)
        });
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(MUSTER);
        command
            .args(line.split(' '))
            .env("MUSTER_ENDPOINTS", self.store.endpoint())
            .env("SUDO_USER", "ann");
        command
    }

    #[track_caller]
    fn expect(&self, status: i32, line: &str, texts: &[&str]) -> String {
        let output = self.command(line).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(status) && texts.iter().all(|text| printed.contains(text)),
            "{line}: {}\n{printed}",
            output.status
        );
        printed
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.expect(0, line, &[])
    }

    fn spawn(&self, line: &str) -> Process {
        Process::spawn("config", &mut self.command(line))
    }

    /// Waits until each program has been started with exactly these values.
    #[track_caller]
    fn await_starts(&self, starts: &[&str]) {
        for (copy, starts) in self.copies.iter().zip(starts) {
            copy.folder.becomes("starts", &format!("{starts} "));
        }
    }

    #[track_caller]
    fn assert_stored(&self, value: &str) {
        assert_eq!(
            self.ok("ctl get --print-value-only /shop/workers").trim(),
            value
        );
    }
}

impl Drop for Copy {
    /// A killed agent would leave its program behind.
    fn drop(&mut self) {
        self.agent
            .process()
            .signal(end_to_end::process::Signal::CONT);
        self.agent.stop();
    }
}
