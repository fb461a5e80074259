//! Only the store's heap has transparent huge pages, and the programs that muster starts keep the inherited setting.

use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::process::Process;
use end_to_end::{port, wait};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// The line of a process's status that shows `PR_SET_THP_DISABLE`.
fn setting(status: &str) -> Option<&str> {
    status.lines().find(|line| line.starts_with("THP_enabled"))
}

/// The flags of the allocator's first arena, which is the largest mapping (proc_pid_smaps(5)).
fn heap_flags(process: &Process) -> String {
    let smaps = std::fs::read_to_string(format!("/proc/{}/smaps", process.pid())).expect("it runs");
    let field = |name| {
        smaps
            .lines()
            .filter_map(move |line| line.strip_prefix(name))
    };
    let kib = |size: &str| {
        size.trim_end_matches("kB")
            .trim()
            .parse::<u64>()
            .expect("a size")
    };
    let mappings = field("Size:").map(kib).zip(field("VmFlags:"));
    mappings.max().expect("a mapping").1.to_owned()
}

#[test]
fn only_the_store_asks_for_huge_pages_and_children_keep_the_setting() {
    let own = std::fs::read_to_string("/proc/self/status").expect("the status");
    let allows_huge_pages = setting(&own).is_some_and(|line| line.ends_with('1'));
    let (confdir, endpoint) = (Confdir::new(), format!("http://127.0.0.1:{}", port::free()));
    let copy = confdir.output("status");
    let reload = format!("reload_cmd: cat /proc/self/status > {}", copy.display());
    confdir.add("file", "/key", "text\n", &reload);
    let data = tempfile::tempdir().expect("a temporary folder");
    let start = |words: &[&str], endpoint: &str| {
        let mut command = Command::new(MUSTER);
        command.args(words).args(["--listen-client-urls", endpoint]);
        Process::spawn(
            "muster",
            command.arg("--data-dir").arg(data.path().join(words[0])),
        )
    };

    let folder = confdir.path().to_str().expect("UTF-8");
    let up = start(
        &["up", "--without=registrator", "--confdir", folder],
        &endpoint,
    );
    let inherited = wait::until("the reload", wait::LONG, || {
        let status = std::fs::read_to_string(&copy).ok();
        status
            .filter(|status| status.contains("Threads"))
            .ok_or_else(|| up.tail())
    });
    assert_eq!(setting(&inherited), setting(&own));
    assert_eq!(heap_flags(&up).contains(" nh"), allows_huge_pages);

    let [client, peer] = [port::free(), port::free()];
    let endpoint = format!("http://127.0.0.1:{client}");
    let peer = format!("--listen-peer-urls=http://127.0.0.1:{peer}");
    let store = start(
        &["store", "--advertise-client-urls", &endpoint, &peer],
        &endpoint,
    );
    wait::until("the store", wait::LONG, || {
        std::net::TcpStream::connect(("127.0.0.1", client)).map_err(|_| store.tail())
    });
    let status = std::fs::read_to_string(format!("/proc/{}/status", store.pid())).expect("it runs");
    assert_eq!(setting(&status), setting(&own));
    assert!(!allows_huge_pages || heap_flags(&store).contains(" hg"));
}
