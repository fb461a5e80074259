//! Follows the examples of the README and the sidecar guide. A block `yaml file` or `jinja file` is saved under the path in its first
//! line. A block `sh run` is pasted into a shell once, and a block `sh ask` is repeated. Both must print the `text` block after them, and no warning.
//! `tests/packaging/up_unit.rs` tests the unit under a real systemd.

use std::os::unix::net::UnixDatagram;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::{programs, wait};

use super::hosts_in;
use super::projects::Projects;
use crate::grants::containers::await_text;
use crate::guides::script::{Block, Kind, blocks, document, fences, files, first_missing};

/// Does what `systemctl start` does with the package's unit: runs it with the shipped flags, and returns when it reports ready.
fn start_unit(host: &mut Host) {
    let settings = std::fs::read_to_string(programs::source().join("deploy/systemd/muster.env"));
    let settings = settings.unwrap();
    let mut lines = settings.lines();
    let flags = lines.find_map(|line| line.strip_prefix("MUSTER_FLAGS="));
    let path = host.folder().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(wait::LONG)).unwrap();
    host.start(&format!(
        "env NOTIFY_SOCKET={} muster up {}",
        path.display(),
        flags.unwrap().trim_matches('"')
    ));
    let mut bytes = [0; 4096];
    loop {
        let length = socket.recv(&mut bytes).expect("muster reports ready");
        if String::from_utf8_lossy(&bytes[..length]).contains("READY=1") {
            return;
        }
    }
}

/// Returns the block's output, as an error if a command fails or an expected line is missing.
fn paste(host: &Host, block: &Block) -> Result<String, String> {
    std::fs::write(host.folder().join("pasted"), &block.commands).unwrap();
    // As with a paste, the commands are the shell's standard input.
    let seconds = 2 * wait::LONG.as_secs();
    let printed = host.try_run(&format!("timeout {seconds} bash -e <pasted 2>&1"))?;
    let lines: Vec<String> = printed.lines().map(str::to_owned).collect();
    match first_missing(&block.expected, &lines) {
        Some(line) => Err(format!("no `{line}` in\n{printed}")),
        None => Ok(printed),
    }
}

fn page_for(host: &Host, name: &str) -> String {
    // The stand-ins for the images use this machine's programs, and the engine does not see the host's own /var/lib.
    document(name)
        .replace("docker run ", "docker run -v /usr:/usr:ro ")
        .replace("docker compose ", "docker-compose -p readme ")
        .replace(
            "-v /var/lib/",
            &format!("-v {}/lib/", host.folder().display()),
        )
}

/// Returns all output, which must have no warning.
fn paste_all(host: &Host, examples: &[Block]) -> String {
    let mut printed = String::new();
    for block in examples {
        let output = match block.kind {
            Kind::Ask => wait::until(&block.commands, wait::LONG, || paste(host, block)),
            Kind::Run => paste(host, block).unwrap_or_else(|text| {
                // The examples' curl prints no error.
                let line = "sh -c 'curl --insecure --verbose https://hello.localhost/; muster explain hello.localhost' 2>&1";
                panic!("{text}\n{}", host.try_run(line).unwrap_or_else(|text| text))
            }),
        };
        printed.push_str(&output);
        printed.push('\n');
    }
    for word in ["warn", "error", "hint:"] {
        assert!(!printed.to_lowercase().contains(word), "{printed}");
    }
    printed
}

#[test]
fn the_sidecar_guide_runs_a_container_from_its_grant_to_a_changed_value() {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let projects = Projects::start_on(&mut host);
    projects.write(&host, "images", "services: {a: {image: busybox}}");
    start_unit(&mut host);
    let examples = blocks(&page_for(&host, "guides/sidecar.md"), None);
    assert_eq!(examples.len(), 3);
    paste_all(&host, &examples);
}

#[test]
fn the_examples_print_what_the_readme_shows() {
    let net = Net::new(2);
    let [mut first, mut second] = hosts_in(&net);
    let projects = Projects::start_on(&mut first);
    projects.write(
        &first,
        "images",
        "services: {a: {image: nginx}, b: {image: busybox}}",
    );
    let page = page_for(&first, "../README.md");
    let fenced = fences(&page);
    let marked = |wanted: &str| {
        let found = fenced.iter().find(|(info, ..)| *info == wanted);
        found.unwrap().2.clone()
    };
    assert!(marked("sh unit").contains("systemctl enable --now muster "));
    for (name, text) in files(&page) {
        if name == "compose.yml" {
            projects.write(&first, "compose", &text);
        } else {
            let path = first.folder().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
    }
    let examples = blocks(&page, None);
    let with_output = examples.iter().filter(|block| !block.expected.is_empty());
    assert_eq!((examples.len(), with_output.count()), (6, 4));

    start_unit(&mut first);
    let printed = paste_all(&first, &examples);

    let mut words = printed.split_whitespace();
    let token = words.find(|word| word.starts_with("muster1_")).unwrap();
    second.start(&marked("sh h2").trim().replace("TOKEN", token));
    await_text(
        &second,
        "curl --insecure --head https://hello.localhost/",
        "HTTP/2 200",
    );
}
