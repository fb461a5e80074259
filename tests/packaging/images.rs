//! Images made from local files: the muster under test by the script that ships, nginx and haproxy out of this machine's programs
//! and their libraries. The tests of a run share them, and the next run removes them.
//! `MUSTER_IMAGE=muster:latest` has the tests use an image that is there instead, such as the one that `make image` has made.

use std::path::Path;
use std::process::Command;

use end_to_end::docker::Engine;
use end_to_end::lock::Lock;
use end_to_end::programs;

use crate::packaging::{MUSTER, output_of, shipped};

/// Names of images that are made here; the tag begins with the pid of the run that made them.
const NAMES: [&str; 6] = [
    "muster-test",
    "muster-test-nginx",
    "muster-test-haproxy",
    "muster-test-with-nginx",
    "muster-test-with-haproxy",
    "muster-test-prometheus",
];

/// Names an image of muster that is there.
const READY: &str = "MUSTER_IMAGE";

/// The images, by their tags.
pub(crate) struct Images {
    pub(crate) muster: String,
    pub(crate) nginx: String,
    pub(crate) haproxy: String,
    /// The sidecars, which have muster beside that proxy.
    pub(crate) with_nginx: String,
    pub(crate) with_haproxy: String,
    /// The demo's web server.
    pub(crate) web: String,
}

impl Images {
    /// Made once for all tests of a run.
    pub(crate) fn made() -> Self {
        let _turn = Lock::take("packaging-images");
        let engine = Engine::of_machine();
        // cargo-nextest starts a process for each test.
        let [muster, nginx, haproxy, with_nginx, with_haproxy, _] =
            tags(match std::env::var_os("NEXTEST") {
                Some(_) => std::os::unix::process::parent_id(),
                None => std::process::id(),
            });
        if engine.run(&["image", "inspect", &with_haproxy]).is_err() {
            sweep(&engine);
            match std::env::var(READY) {
                Ok(ready) => drop(engine.run(&["tag", &ready, &muster]).unwrap()),
                Err(_) => of_muster(&muster),
            }
            of_program(&engine, "nginx", &nginx);
            of_program(&engine, "haproxy", &haproxy);
            of_muster_on(&engine, &nginx, &with_nginx);
            let folder = shipped("compose").display().to_string();
            let words = format!(
                "build --quiet --no-cache --tag {with_haproxy} --build-arg muster_image={muster} \
                 --build-arg haproxy_image={haproxy} --file {folder}/haproxy.Dockerfile {folder}"
            );
            engine.run(&words.split(' ').collect::<Vec<_>>()).unwrap();
        }
        Self {
            muster,
            nginx,
            haproxy,
            with_nginx,
            with_haproxy,
            web: engine.build_web_image().unwrap(),
        }
    }
}

/// The tags of a process's images. Its start time keeps a later process with the same pid from using them.
fn tags(pid: u32) -> [String; NAMES.len()] {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let mut after_name = stat.rsplit(')').next().unwrap().split_whitespace();
    let started = after_name.nth(19).unwrap();
    NAMES.map(|name| format!("{name}:{pid}-{started}"))
}

/// An image of Prometheus, which goes with it.
pub(crate) struct Prometheus(pub(crate) String);

impl Prometheus {
    pub(crate) fn made() -> Self {
        let engine = Engine::of_machine();
        let [.., tag] = tags(std::process::id());
        of_program(&engine, "prometheus", &tag);
        Self(tag)
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = Engine::of_machine().run(&["rmi", "--force", &self.0]);
    }
}

/// The image of muster, by the script that ships, with the program under test.
fn of_muster(tag: &str) {
    let output = Command::new(shipped("../dev/scripts/image.sh"))
        .args(["--binary", MUSTER, "--tag", tag])
        .output()
        .unwrap_or_else(|error| panic!("dev/scripts/image.sh: {error}"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "dev/scripts/image.sh: {stderr}");
}

/// The variant of that image on a base with nginx.
pub(crate) fn of_muster_on(engine: &Engine, base: &str, tag: &str) {
    let mut script = Command::new(shipped("../dev/scripts/image.sh"));
    script.args(["--binary", MUSTER, "--tag", tag, "--base", base]);
    output_of(script.env("DOCKER_HOST", engine.address()));
}

/// Removes the leftovers of runs whose process has exited.
fn sweep(engine: &Engine) {
    for name in NAMES {
        let listed = engine.run(&["images", "--format", "{{.Tag}}", name]);
        for tag in listed.unwrap_or_default().lines() {
            let pid = tag.split('-').next().unwrap_or_default();
            if !Path::new("/proc").join(pid).exists() {
                let _ = engine.run(&["rmi", "--force", &format!("{name}:{tag}")]);
            }
        }
    }
}

/// An image with one program of this machine and the libraries it is linked to. Like an official image, it can be the base of a sidecar.
pub(crate) fn of_program(engine: &Engine, name: &str, tag: &str) {
    let program = programs::system(name);
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("root");
    for made in ["etc/ssl/certs", "tmp", "run"] {
        std::fs::create_dir_all(root.join(made)).unwrap();
    }
    std::fs::write(root.join("etc/passwd"), "nobody:x:65534:65534::/:/none\n").unwrap();
    std::fs::write(root.join("etc/group"), "nogroup:x:65534:\n").unwrap();
    std::fs::write(
        root.join("etc/ssl/certs/ca-certificates.crt"),
        "No CA is needed.\n",
    )
    .unwrap();
    let dockerfile = folder.path().join("Dockerfile");
    std::fs::write(dockerfile, "FROM scratch\nCOPY root/ /\n").unwrap();
    let programs = [
        (&*program, &*format!("usr/sbin/{name}")),
        (&*programs::busybox(), "bin/sh"),
        // It brings the libraries of a Rust program.
        (&*programs::demo_web(), "demo-web"),
    ];
    engine.build(folder.path(), &programs, tag, &[]).unwrap();
}
