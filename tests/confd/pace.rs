//! How often confd reloads a service, and when: once for all files of a pass, seldom under a flood of changes, and at the right
//! time regardless of the wall clock.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// One store, one folder, and a log that commands write to.
struct Fixture {
    store: Store,
    confdir: Confdir,
}

impl Fixture {
    fn new() -> Self {
        Self {
            store: Store::start(StoreKind::Muster(PathBuf::from(MUSTER))),
            confdir: Confdir::new(),
        }
    }

    fn agent(&self) -> Agent {
        Agent::confd(MUSTER, self.confdir.path(), &self.store.endpoint())
    }

    fn put(&self, key: &str, value: &str) {
        let client = self.store.client();
        assert_eq!(client.run(&["put", "--", key, value]), "OK\n");
    }

    fn command(&self) -> String {
        let log = self.confdir.path().join("log");
        format!("reload_cmd: \"echo reloaded >> {}\"", log.display())
    }

    fn reloads(&self) -> usize {
        let log = std::fs::read_to_string(self.confdir.path().join("log"));
        log.unwrap_or_default().lines().count()
    }

    /// Waits until there were so many reloads.
    #[track_caller]
    fn reloaded(&self, times: usize) {
        wait::until("the reloads", wait::LONG, || match self.reloads() {
            found if found >= times => Ok(()),
            found => Err(format!("{found} of {times}")),
        });
    }
}

#[test]
fn a_service_with_many_files_is_reloaded_once_when_all_change() {
    const FILES: usize = 12;
    let fixture = Fixture::new();
    fixture.put("/name", "one");
    let names: Vec<String> = (0..FILES).map(|number| format!("file{number}")).collect();
    for name in &names {
        let template = format!("{name} {{{{ getv(key='/name') }}}}\n");
        fixture
            .confdir
            .add_raw(name, "/name", &template, &fixture.command());
    }
    let mut agent = fixture.agent().started();
    for (turn, value) in ["one", "two", "three"].into_iter().enumerate() {
        if turn > 0 {
            fixture.put("/name", value);
        }
        for name in &names {
            fixture.confdir.becomes(name, &format!("{name} {value}\n"));
        }
        fixture.reloaded(turn + 1);
    }
    agent.stop();
    assert_eq!(fixture.reloads(), 3);
}

#[test]
fn three_hundred_changes_in_two_seconds_are_three_reloads() {
    const CHANGES: u32 = 300;
    let fixture = Fixture::new();
    fixture.put("/name", "0");
    let template = "{{ getv(key='/name') }}\n";
    fixture
        .confdir
        .add_raw("out", "/name", template, &fixture.command());
    let mut agent = fixture.agent().started();
    fixture.confdir.becomes("out", "0\n");
    fixture.reloaded(1);
    // Calm, so that the first change is a first one, which is rendered at once.
    std::thread::sleep(Duration::from_millis(1100));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let endpoint = fixture.store.endpoint();
    let pauses = runtime.block_on(async {
        let client = etcd_client::Client::connect([endpoint], None).await;
        let mut client = client.expect("a connection").kv_client();
        let begin = Instant::now();
        let (mut last, mut pauses) = (begin, 0);
        for number in 1..=CHANGES {
            let put = client.put("/name", number.to_string(), None).await;
            put.expect("a put");
            // This machine's own pauses are calm to confd.
            pauses += usize::from(last.elapsed() > Duration::from_millis(15));
            last = Instant::now();
            let due = begin + Duration::from_secs(2) * number / CHANGES;
            tokio::time::sleep_until(due.into()).await;
        }
        pauses
    });
    fixture.confdir.becomes("out", &format!("{CHANGES}\n"));
    agent.stop();
    let reloads = fixture.reloads() - 1;
    assert!(
        reloads <= 3 + pauses,
        "{reloads} reloads, {pauses} pauses of the machine"
    );
}

/// CPU time that a process has used, in hundredths of a second (proc(5)).
fn ticks(process: &Process) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.pid()));
    let stat = stat.expect("a process");
    let behind_name = stat.rsplit(')').next().unwrap_or_default();
    let fields = behind_name.split_whitespace().skip(11).take(2);
    fields
        .map(|field| field.parse::<u64>().expect("a number"))
        .sum()
}

/// The wall clock is set a month ahead, then two back; the monotonic clock is unaffected.
#[test]
fn wall_clock_jumps_neither_stop_nor_trigger_renders() {
    let fixture = Fixture::new();
    fixture.put("/name", "one");
    let template = "{{ getv(key='/name') }} {{ now(format='%Y-%m') }}\n";
    let more = format!("quiet_min: 200ms\n{}", fixture.command());
    fixture.confdir.add_raw("out", "/name", template, &more);
    let clock = fixture.confdir.path().join("clock");
    let set = |offset: &str| std::fs::write(&clock, offset).expect("set the clock");
    set("+0");
    let mut command: Command = fixture.agent().command();
    command
        // The loader finds the library for this machine.
        .env("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1")
        .env("FAKETIME_TIMESTAMP_FILE", &clock)
        .env("FAKETIME_NO_CACHE", "1")
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("DONT_FAKE_MONOTONIC", "1");
    let mut agent = Process::spawn("confd", &mut command);
    let month = |days: &str| {
        let command = format!("date -d '{days} days' +%Y-%m");
        let output = Command::new("sh").args(["-c", &command]).output();
        let output = output.expect("date runs").stdout;
        String::from_utf8(output).expect("text").trim().to_owned()
    };
    fixture
        .confdir
        .becomes("out", &format!("one {}\n", month("0")));
    fixture.reloaded(1);
    let mut text = format!("one {}\n", month("0"));
    for (turn, (value, days)) in [("two", "+40"), ("three", "-80"), ("four", "+0")]
        .into_iter()
        .enumerate()
    {
        set(&format!("{days}d"));
        let before = ticks(&agent);
        fixture
            .confdir
            .stays("out", &text, Duration::from_millis(500));
        let used = ticks(&agent) - before;
        assert!(
            used < 25,
            "{used} hundredths of a second of CPU in half a second"
        );
        fixture.put("/name", value);
        text = format!("{value} {}\n", month(days));
        fixture.confdir.becomes("out", &text);
        fixture.reloaded(turn + 2);
    }
    agent.signal(Signal::TERM);
    assert!(agent.wait_exit(wait::LONG).success(), "{}", agent.tail());
    assert_eq!(fixture.reloads(), 4);
}
