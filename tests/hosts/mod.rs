//! A fleet as its operator sees it: hosts in network namespaces, on which `muster up` runs as root with its default ports
//! and folders.

mod addresses;
mod alone;
pub(crate) mod capture;
mod drills;
mod firewall;
mod merged;
mod names;
mod networks;
mod own_proxy;
pub(crate) mod page;
pub(crate) mod projects;
mod public_address;
mod readme;
mod reboots;
mod remote_engine;
mod reused;
mod sidecars;
mod socket;
mod traffic;
mod upgrade_check;
mod vanished;

use std::collections::BTreeSet;
use std::path::Path;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::{http, wait, web};
use serde_json::Value;

pub(crate) const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

pub(crate) fn hosts_in<const N: usize>(net: &Net) -> [Host; N] {
    std::array::from_fn(|member| Host::new(net, member, Path::new(MUSTER)))
}

/// Waits until exactly these instances answer for a route at a host's front end.
#[track_caller]
pub(crate) fn await_instances(host: &Host, route: &str, instances: &[&str]) {
    let expected: BTreeSet<String> = instances.iter().map(|&one| one.to_owned()).collect();
    let what = format!("{route} at {} to be {expected:?}", host.name);
    wait::until(&what, wait::LONG, || {
        let found = web::instances_of(host.front_end(), route, 4 * instances.len())?;
        (found == expected)
            .then_some(())
            .ok_or(format!("{found:?}"))
    });
}

/// Waits until a front end answers a request for `route` with this status.
#[track_caller]
pub(crate) fn await_status(host: &Host, route: &str, status: u16) {
    let what = format!("{route} at {} to answer {status}", host.name);
    wait::until(&what, wait::LONG, || {
        let found = http::get_from(host.front_end(), route, "/")?.status;
        (found == status).then_some(()).ok_or(found.to_string())
    });
}

/// Starts `muster up` with these flags on both hosts, as one fleet in which the first votes.
fn start_pair([first, second]: &mut [Host; 2], flags: &str) {
    first.start(&format!("muster up {flags}"));
    first.muster().wait_line("muster is up", wait::LONG);
    let token = first.run("muster invite --quiet");
    second.start(&format!("muster up {flags} --join {token}"));
    second.muster().wait_line("muster is up", wait::LONG);
}

/// The JSON output of a command.
pub(crate) fn json(host: &Host, line: &str) -> Result<Value, String> {
    let output = host.try_run(line)?;
    serde_json::from_str(&output).map_err(|error| format!("{line}: {error}\n{output}"))
}

/// Waits until the store has three voters.
#[track_caller]
pub(crate) fn await_voters(host: &Host) {
    wait::until("three voters", wait::LONG, || {
        let list = json(host, "muster ctl member list -w json")?;
        let members = list["members"].as_array().into_iter().flatten();
        let voters = members.filter(|member| member["isLearner"] != true);
        (voters.count() == 3).then_some(()).ok_or(list.to_string())
    });
}
