//! The images as `make image` and `make image-nginx` build them, with the optimised binary, on an engine of the test's own.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use end_to_end::docker::Engine;
use end_to_end::programs;

use crate::packaging::up_compose::Host;
use crate::packaging::{images, output_of, shipped};

/// 40 MiB: every host has to pull the image before it can start. The sizes that engines report depend on their image store.
const ROOT_BYTES_MAX: usize = 40 << 20;

fn make(engine: &Engine, words: &[&str]) {
    let mut make = Command::new("make");
    // Build scripts watch the variables that cargo sets for a test, and would run again.
    make.env_remove("OUT_DIR");
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            make.env_remove(name);
        }
    }
    make.env("DOCKER_HOST", engine.address());
    output_of(make.args(words).current_dir(programs::source()));
}

fn assert_small(engine: &Engine) {
    let container = engine.run(&["create", "muster:latest"]).unwrap();
    let mut export = Command::new(programs::system("docker"));
    export.args(["--host", &engine.address(), "export", &container]);
    let archive = export.output().unwrap();
    assert!(archive.status.success());
    let bytes = archive.stdout.len();
    println!("the root file system has {bytes} bytes");
    assert!(bytes <= ROOT_BYTES_MAX, "{bytes} bytes");
}

/// Starts the store, the registrator, a service, and each proxy with its confd.
fn assert_three_parts_serve(host: &Host) {
    let (engine, socket) = (host.engine.engine(), host.engine.socket());
    images::of_program(&engine, "nginx", "nginx:stable");
    images::of_program(&engine, "haproxy", "haproxy:lts");
    let compose = |words: &str| {
        let files = "-f docker-compose.yml -f web.yml -f nginx.yml -f haproxy.yml";
        let mut compose = Command::new(programs::system("docker-compose"));
        compose
            .current_dir(shipped("compose"))
            .env("DOCKER_HOST", engine.address())
            .env("DOCKER_GID", socket.metadata().unwrap().gid().to_string())
            .env("DOCKER_SOCKET", &socket)
            .env("DOCKER_FOLDER", socket.parent().unwrap())
            .env("WEB_IMAGE", "muster-demo-web")
            .args(files.split(' ').chain(words.split(' ')));
        output_of(&mut compose)
    };
    compose("up -d");
    let web = compose("ps -q web");
    for url in ["http://127.0.0.1/", "http://127.0.0.1:8081/"] {
        let mut curl = host.engine.beside(Path::new("curl"));
        let page = host.until(curl.args(["-fsS", "--noproxy", "*", url]));
        assert!(page.contains(&web[..12]), "{url}: {page}");
    }
    compose("down --volumes");
}

#[test]
fn the_compose_files_serve_through_each_proxy() {
    let host = Host::with_images(|engine, base| {
        make(engine, &["image", "image-nginx", &format!("BASE={base}")]);
    });
    assert_three_parts_serve(&host);
    host.start_with_shop();
    // Last, so that a large image hides no other fault.
    assert_small(&host.engine.engine());
}
