//! Pastes the examples of the README into one shell, without a pause and without repeating a command. A block `sh h1` must print
//! the `text` block after it, and no warning. `tests/packaging/up_unit.rs` tests the unit under a real systemd.

use std::os::unix::net::UnixDatagram;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::{programs, wait};

use super::hosts_in;
use super::projects::Projects;
use crate::grants::containers::await_text;
use crate::guides::script::{document, fences, first_missing, spaced};

const END_OF_BLOCK: &str = "--- end of block";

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
    // The stand-ins for the images use this machine's programs, and the engine does not see the host's own /var/lib.
    let page = document("../README.md")
        .replace("docker run ", "docker run -v /usr:/usr:ro ")
        .replace(
            "-v /var/lib/",
            &format!("-v {}/lib/", first.folder().display()),
        );
    let blocks = fences(&page);
    let marked = |wanted: &str| {
        let found = blocks.iter().filter(|(info, ..)| *info == wanted);
        Vec::from_iter(found.map(|(_, _, text)| text.as_str()))
    };
    assert!(marked("sh unit")[0].contains("systemctl enable --now muster "));
    let (examples, outputs) = (marked("sh h1"), marked("text"));
    assert_eq!((examples.len(), outputs.len()), (5, 5));
    let pasted = examples.join(&format!("echo '{END_OF_BLOCK}'\n"));
    std::fs::write(first.folder().join("pasted"), pasted).unwrap();

    start_unit(&mut first);
    // As with a paste, the commands are the shell's standard input.
    let seconds = 2 * wait::LONG.as_secs();
    let printed = first.try_run(&format!("timeout {seconds} bash -e <pasted 2>&1"));
    let printed = printed.unwrap_or_else(|text| {
        // The examples' curl prints no error.
        let line = "sh -c 'curl --insecure --verbose https://hello.localhost/; muster explain hello.localhost' 2>&1";
        panic!("{text}\n{}", first.try_run(line).unwrap_or_else(|text| text))
    });

    for (at, expected) in outputs.iter().enumerate() {
        let block = printed.split(END_OF_BLOCK).nth(at).expect(&printed);
        let lines = Vec::from_iter(block.lines().map(str::to_owned));
        let expected = Vec::from_iter(expected.lines().map(spaced));
        assert_eq!(first_missing(&expected, &lines), None, "{printed}");
    }
    for word in ["warn", "error", "hint:"] {
        assert!(!printed.to_lowercase().contains(word), "{printed}");
    }

    let mut words = printed.split_whitespace();
    let token = words.find(|word| word.starts_with("muster1_")).unwrap();
    second.start(&marked("sh h2")[0].trim().replace("TOKEN", token));
    await_text(
        &second,
        "curl --insecure --head https://hello.localhost/",
        "HTTP/2 200",
    );
}
