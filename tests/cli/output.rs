//! No agent depends on the reader of its log, and a command's exit status does not either.

use std::io::{PipeReader, PipeWriter, Write as _};
use std::process::{Child, Command, ExitStatus, Stdio};

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::process::Signal;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, wait};
use rustix::process::{Pid, kill_process};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// A process whose output goes into a pipe that nobody reads.
struct Unread {
    child: Child,
    _reader: Option<PipeReader>,
}

impl Unread {
    /// The pipe is full if `is_stalled`, and closed otherwise.
    fn spawn(mut command: Command, is_stalled: bool) -> Self {
        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        let capacity = rustix::pipe::fcntl_getpipe_size(&writer).expect("its size");
        writer.write_all(&vec![b'\n'; capacity]).expect("written");
        let reader = is_stalled.then_some(reader);
        command
            .stdout(writer.try_clone().expect("a copy"))
            .stderr(writer);
        Self {
            child: command.spawn().expect("it starts"),
            _reader: reader,
        }
    }

    fn wait(&mut self) -> ExitStatus {
        wait::until("its end", wait::LONG, || {
            self.child
                .try_wait()
                .expect("a status")
                .ok_or_else(String::new)
        })
    }

    fn stop(mut self) {
        assert_eq!(self.child.try_wait().expect("a status"), None);
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("a signal");
        assert!(self.wait().success());
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

fn muster(line: &str) -> Command {
    let mut command = Command::new(MUSTER);
    command.args(line.split(' ')).stdin(Stdio::null());
    command
}

fn closed_pipe() -> PipeWriter {
    std::io::pipe().expect("a pipe").1
}

fn await_keys(endpoint: &str, text: &str) {
    wait::until(text, wait::LONG, || {
        let output = muster(&format!("ctl --endpoints {endpoint} get / --prefix")).output();
        let keys = String::from_utf8(output.expect("it runs").stdout).expect("text");
        keys.contains(text).then_some(()).ok_or(keys)
    });
}

#[test]
fn agents_work_and_stop_while_their_log_is_closed_or_stalled() {
    for is_stalled in [false, true] {
        let (store, confdir) = (
            Store::prepare(StoreKind::Muster(MUSTER.into())),
            Confdir::new(),
        );
        let (endpoint, folder) = (store.endpoint(), confdir.path());
        let [gateway, proxy, dns] = [(); 3].map(|()| format!("127.0.0.1:{}", port::free()));
        let template = "{% for instance in services(name='web', state='up') %}{{ instance.port }} {% endfor %}";
        let (out, reloaded) = (confdir.output("out"), confdir.output("reloaded"));
        let reload = format!("reload_cmd: cp {} {}", out.display(), reloaded.display());
        confdir.add("out", "/services/", template, &reload);
        let services =
            |port: u16| format!("services: [{{name: web, address: 192.0.2.9, port: {port}}}]");
        let server = Unread::spawn(store.command(), is_stalled);
        let others = [
            Agent::registrator_of_file(MUSTER, folder, &endpoint, &services(80)).command(),
            Agent::confd(MUSTER, folder, &endpoint).command(),
            Agent::dns(MUSTER, &dns, &endpoint, "off").command(),
            muster(&format!(
                "ctl --endpoints {endpoint} service register api --port 80 --address 192.0.2.8 --retry"
            )),
            muster(&format!(
                "gateway start --endpoints {endpoint} --listen-addr {gateway}"
            )),
            muster(&format!(
                "grpc-proxy start --endpoints {endpoint} --listen-addr {proxy}"
            )),
        ];
        let others = others.map(|command| Unread::spawn(command, is_stalled));
        confdir.becomes("reloaded", "80 ");
        confdir.write("services.yaml", &services(81));
        confdir.becomes("reloaded", "81 ");
        await_keys(&gateway, "/services/api/");
        await_keys(&proxy, "/muster/status/dns/");
        std::thread::scope(|scope| {
            for agent in others {
                scope.spawn(|| agent.stop());
            }
        });
        server.stop();
    }
}

#[test]
fn up_works_and_stops_while_its_log_is_stalled() {
    let (data, endpoint) = (Confdir::new(), format!("http://127.0.0.1:{}", port::free()));
    let folder = data.path().join("data");
    let line = format!(
        "up --data-dir {} --without=registrator --listen-client-urls={endpoint} --log-level=debug",
        folder.display()
    );
    let up = Unread::spawn(muster(&line), true);
    wait::until("a write", wait::LONG, || {
        let output = muster(&format!("ctl --endpoints {endpoint} put /a b")).output();
        let output = output.expect("it runs");
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    up.stop();
}

#[test]
fn a_command_has_its_own_status_after_its_reader_has_left() {
    let confdir = Confdir::new();
    let check = format!(
        "confd --check-config --confdir {}",
        confdir.path().display()
    );
    for (template, status) in [("text", 0), ("{{ broken(", 1)] {
        confdir.add("out", "/a", template, "");
        let ended = muster(&check)
            .stdout(closed_pipe())
            .stderr(closed_pipe())
            .status();
        assert_eq!(ended.expect("it runs").code(), Some(status), "{template}");
    }
    let failed = muster("utl snapshot status /nonexistent")
        .stderr(closed_pipe())
        .status();
    assert_eq!(failed.expect("it runs").code(), Some(1));
}

#[test]
fn a_command_fails_if_its_output_cannot_be_stored() {
    for line in [
        "confd schema",
        "version",
        "--help",
        "--version",
        "confd render --help",
        "ctl --help",
        "utl --help",
        "store --help",
        "gateway --help",
    ] {
        let full = std::fs::File::options().write(true).open("/dev/full");
        let output = muster(line)
            .stdout(full.expect("a device"))
            .output()
            .expect("it runs");
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{line}: {text}");
        assert!(
            text.starts_with("error: write to stdout: No space left"),
            "{text}"
        );
    }
}
