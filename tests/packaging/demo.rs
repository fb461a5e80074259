//! The demo where people are: beside other containers, with its usual ports taken, twice at the same time, and ended at
//! any moment.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use end_to_end::docker::{Engine, OWNER_LABEL};
use end_to_end::process::{Process, Signal};
use end_to_end::small_disk::SmallDisk;
use end_to_end::{programs, wait, web};

/// The flags of [`become_demo_if_asked`], in one line.
const FLAGS: &str = "MUSTER_DEMO";

/// The test that begins with [`become_demo_if_asked`].
const DEMO_TEST: &str = "packaging::demo::local_processes_show_records_a_template_and_a_reload";

/// The tests start their own binary as the demo, because a package's tests get no program of another package.
fn become_demo_if_asked() {
    if let Some(flags) = std::env::var_os(FLAGS) {
        let flags = flags.to_string_lossy().into_owned();
        let words = std::iter::once("demo").chain(flags.split_whitespace());
        std::process::exit(::demo::run(words.map(Into::into)).into());
    }
}

/// A running demo.
struct Demo {
    process: Process,
}

impl Demo {
    fn start(flags: &str) -> Self {
        let web = programs::demo_web();
        let muster = env!("CARGO_BIN_EXE_muster");
        let this = std::env::current_exe().expect("this test's own program");
        let mut command = Command::new(this);
        command.args(["--exact", DEMO_TEST, "--nocapture"]);
        let flags = format!("--muster {muster} --web {} {flags}", web.display());
        Self {
            process: Process::spawn("demo", command.env(FLAGS, flags)),
        }
    }

    /// Where its nginx listens.
    fn proxy(&mut self) -> SocketAddr {
        let line = self.process.wait_line("  nginx  ", wait::LONG * 2);
        proxy_in(&line).expect("an address")
    }

    /// Ctrl-C; gives the exit status.
    fn end(&mut self) -> Option<i32> {
        self.process.signal(Signal::INT);
        self.process.wait_exit(wait::LONG * 2).code()
    }

    /// Fails when something of it is left.
    #[track_caller]
    fn left_nothing(&self) {
        let engine = Engine::of_machine();
        let pid = self.process.pid();
        let owner = format!("label={OWNER_LABEL}={pid}");
        for kind in [&["ps", "--all"][..], &["images"]] {
            let listed = engine.run(&[kind, &["--quiet", "--filter", &owner]].concat());
            assert_eq!(listed, Ok(String::new()), "docker {}", kind[0]);
        }
        let folder = format!("muster-demo-{pid}-");
        let files = std::fs::read_dir(std::env::temp_dir()).expect("the temporary folder");
        let mut names = files.flatten().map(|entry| entry.file_name());
        let left = names.find(|name| name.to_string_lossy().starts_with(&folder));
        assert_eq!(left, None, "its folder");
        let processes = std::fs::read_dir("/proc").expect("the processes").flatten();
        for process in processes {
            let words = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
            let words = String::from_utf8_lossy(&words);
            assert!(!words.contains(&folder), "a process is left: {words}");
        }
        // Under root, nginx has its files elsewhere, so its command line does not name the folder.
        let lines = self.process.lines();
        if let Some(proxy) = lines.iter().find_map(|line| proxy_in(line)) {
            assert!(TcpStream::connect(proxy).is_err(), "nginx is left");
        }
    }
}

/// The address in the demo's line `  nginx      http://demo-8080.localhost:8080/`.
fn proxy_in(line: &str) -> Option<SocketAddr> {
    let (_, port) = line.strip_prefix("  nginx  ")?.split_once(".localhost:")?;
    Some(([127, 0, 0, 1], port.trim_end_matches('/').parse().ok()?).into())
}

/// Each screen has its evidence, and fits a terminal of 30 lines.
#[track_caller]
fn shows_the_four_screens(lines: &[String]) {
    let text = lines.join("\n");
    let screens = Vec::from_iter(text.split("\n── ").skip(1));
    let expected: [&[&str]; 4] = [
        &[
            "\"Key\" : \"/services/demo-",
            "granted with TTL",
            "shop v1 in",
        ],
        &["{% for one in services(", "$ docker stop", "server 1"],
        &["--then remove", "shop v2 in", ", 0 failed"],
        &[
            "the --exec service has exited",
            "no key was changed",
            "\n8080\n",
            ", 0 failed",
        ],
    ];
    assert_eq!(screens.len(), expected.len(), "{text}");
    for (screen, parts) in screens.into_iter().zip(expected) {
        for part in parts {
            assert!(screen.contains(part), "no `{part}` in {screen}");
        }
        assert!(screen.lines().count() <= 30, "{screen}");
    }
}

#[test]
fn runs_beside_ten_containers_with_its_ports_taken_and_beside_another() {
    let engine = Engine::of_machine();
    let others: Vec<_> = (0..10).map(|_| web::start(&engine, "web")).collect();
    // Where this fails another process has the port already, which is as good.
    let _taken = [8080, 2379].map(|port| TcpListener::bind(("127.0.0.1", port)));
    let mut first = Demo::start("");
    let proxy = first.proxy();
    assert_ne!(proxy.port(), 8080);
    let lines = first.process.lines();
    for port in ["port 8080 is taken: ", "port 2379 is taken: "] {
        let output = lines.iter().filter(|line| line.starts_with(port)).count();
        assert_eq!(output, 1, "{lines:?}");
    }
    let mut second = Demo::start("--once");
    assert_ne!(second.proxy(), proxy);
    assert!(second.process.wait_exit(wait::LONG * 4).success());
    second.left_nothing();
    shows_the_four_screens(&second.process.lines());

    first.process.wait_line("stays up", wait::LONG * 4);
    let answering =
        web::instances_of(proxy, &format!("demo-{}.localhost", proxy.port()), 16).expect("answers");
    assert!(
        others
            .iter()
            .all(|other| !answering.contains(other.short_id())),
        "{answering:?} are other people's"
    );
    assert_eq!(first.end(), Some(0));
    first.left_nothing();
    for other in others {
        assert_eq!(
            other.inspect("{{.State.Running}}").as_deref(),
            Ok("true"),
            "a foreign container"
        );
    }
}

#[test]
fn an_interrupt_at_any_stage_leaves_nothing_behind() {
    for moment in [
        "starting muster",
        "── 1. ",
        "$ muster drain",
        "$ muster config set",
    ] {
        let mut demo = Demo::start("");
        demo.process.wait_line(moment, wait::LONG * 4);
        // The status that shells report for a program ended by Ctrl-C.
        assert_eq!(demo.end(), Some(130), "at `{moment}`");
        demo.left_nothing();
    }
}

#[test]
fn local_processes_show_records_a_template_and_a_reload() {
    become_demo_if_asked();
    let mut demo = Demo::start("--local --once");
    assert!(demo.process.wait_exit(wait::LONG * 2).success());
    let text = demo.process.lines().join("\n");
    let (before, after) = text.split_once("$ kill -9").expect("a server is killed");
    for part in [
        "\"Key\" : \"/services/shop/",
        "{% for one in",
        "\nshop-1",
        "\nshop-2",
    ] {
        assert!(before.contains(part), "no `{part}` in {text}");
    }
    assert_eq!(after.matches("server ").count(), 1, "{text}");
    assert_eq!(after.matches("\nshop-2").count(), 2, "{text}");
    demo.left_nothing();
}

#[test]
fn missing_prerequisites_are_reported_before_the_build() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let tools = folder.path().join("tools");
    let stuck = folder.path().join("stuck");
    let broken = folder.path().join("broken");
    for made in [&tools, &stuck, &broken] {
        std::fs::create_dir(made).expect("make a folder");
    }
    // All that the script needs until it looks for cargo.
    for tool in ["bash", "dirname"] {
        let link = std::os::unix::fs::symlink(programs::system(tool), tools.join(tool));
        link.expect("link a tool");
    }
    for (program, text) in [
        (stuck.join("docker"), "#!/bin/sh\nexec sleep 600\n"),
        (
            broken.join("cargo"),
            "#!/bin/sh\necho 'error: no toolchain' >&2\nexit 1\n",
        ),
    ] {
        std::fs::write(&program, text).expect("write a program");
        std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755))
            .expect("make it executable");
    }
    let path = std::env::var("PATH").expect("PATH");
    let disk = SmallDisk::new(16);
    let (home, disk) = (folder.path().display(), disk.mount());
    let table = [
        (
            vec![
                ("PATH", tools.display().to_string()),
                ("HOME", home.to_string()),
            ],
            "no Rust toolchain",
        ),
        (
            vec![
                ("PATH", format!("{}:{path}", broken.display())),
                ("HOME", home.to_string()),
            ],
            "cargo does not run: no toolchain",
        ),
        (
            vec![("PATH", format!("{}:{path}", stuck.display()))],
            "the Docker engine does not answer within",
        ),
        (
            vec![("DOCKER_HOST", format!("unix://{home}/none.sock"))],
            "no Docker engine answers at DOCKER_HOST=",
        ),
        (
            vec![("CARGO_TARGET_DIR", disk.display().to_string())],
            "the disk of ",
        ),
    ];
    for (environment, error) in table {
        let mut script = Command::new(programs::source().join("dev/scripts/demo.sh"));
        let output = script.envs(environment).output().expect("run the script");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{error}: it went on");
        assert!(stderr.starts_with(&format!("error: {error}")), "{stderr}");
        assert!(stderr.contains("\nhint: "), "{stderr}");
    }
}
