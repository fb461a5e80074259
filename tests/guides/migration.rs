//! The ways from other programs, walked against a real etcd 3.5.

use end_to_end::store::{Store, StoreKind};
use end_to_end::{port, programs};

use crate::guides::script::{Shell, blocks, document};
use crate::guides::{TIMEOUT, path_with};

/// Runs the procedure below a heading, starting from this etcd if the procedure needs one.
fn walk(name: &str, heading: &str, old: Option<&Store>) {
    let etcd = programs::etcd_3_5("etcdctl");
    let links = tempfile::tempdir().expect("temporary folder");
    // As set up by a user who links muster under that name.
    std::os::unix::fs::symlink(crate::guides::MUSTER, links.path().join("confd")).expect("link");
    let folders = [
        etcd.parent().expect("a folder").to_owned(),
        links.path().to_owned(),
    ];
    let mut shell = Shell::start(&[
        ("PATH", path_with(&folders)),
        ("OLD", old.map(Store::endpoint).unwrap_or_default()),
        ("NEW", format!("http://127.0.0.1:{}", port::free())),
    ]);
    let text = document(name);
    shell.run_all(name, &blocks(&text, Some(heading)), TIMEOUT);
}

#[test]
fn from_etcd_by_a_snapshot() {
    walk(
        "migrate/from-etcd.md",
        "From etcd, with a snapshot",
        Some(&Store::start(StoreKind::Etcd)),
    );
}

#[test]
fn from_etcd_while_it_runs() {
    walk(
        "migrate/from-etcd.md",
        "From etcd, with a live mirror",
        Some(&Store::start(StoreKind::Etcd)),
    );
}

#[test]
fn from_confd() {
    walk("migrate/from-confd.md", "From confd", None);
}

#[test]
fn from_consul_template() {
    walk("migrate/from-confd.md", "From consul-template", None);
}
