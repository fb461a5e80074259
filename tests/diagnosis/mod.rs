//! What muster says while something is broken: `incidents` in the tutorial's shop, the counts and metrics of `links`, a `single`
//! database, a `holderless` one, one with several ports (`single_ports`), the package's `timers`, whether all `views` agree,
//! what is `expected` on etcd, the lists that a release has `kept`, real `proxies`, and a service behind your `own_proxy`.
//! The rules for a warning have their cases in `registrator/src/decide/agent/alerts.txt`.

mod expected;
mod holderless;
mod incidents;
mod kept;
mod links;
mod own_proxy;
mod proxies;
mod single;
mod single_ports;
mod timers;
mod views;

use end_to_end::host::Host;
use end_to_end::wait;

use crate::guides::script::{document, fences};
use crate::hosts::await_voters;

/// The Compose file that the tutorial gives to a host.
fn tutorial_file(host: &str) -> String {
    let page = document("start/three-services.md");
    let mut blocks = fences(&page).into_iter();
    blocks
        .find(|(info, ..)| *info == format!("yaml {host}"))
        .unwrap()
        .2
}

/// Starts one fleet with the tutorial's grants. Only the first host has a proxy, and these flags.
fn start_fleet(hosts: &mut [&mut Host], flags: &str) {
    let (first, others) = hosts.split_first_mut().unwrap();
    first.start(&format!("muster up --proxy nginx {flags}"));
    first.muster().wait_line("muster is up", wait::LONG);
    for host in others.iter_mut() {
        host.start(&format!(
            "muster up --join {}",
            first.run("muster invite --quiet")
        ));
        host.muster().wait_line("muster is up", wait::LONG);
    }
    if others.len() > 1 {
        await_voters(first);
    }
    first.run("muster grant add api --connect shop-db,shop-cache");
    first.run("muster grant add web --connect shop-api");
}
