//! The step `hop` of a trace: the way from the front ends' relays to that of an instance's host.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::{Mark, Trace};
use catalog::agent::FrontEnd;
use catalog::fleet::{Host, HostStatus, Role};
use catalog::record::Record;
use catalog::table::ServedRoute;

/// How many instances a note lists.
const PLACES_MAX: usize = 3;

/// For a response that fails after a hop did.
pub(super) const HINT_ABOVE: &str = "fix the failed hop above first";

/// The hosts of a fleet, and the leader's reports on them by name.
#[derive(Debug, Default)]
pub struct Fleet {
    pub hosts: Vec<Host>,
    pub statuses: BTreeMap<String, HostStatus>,
}

impl Fleet {
    /// The report on a host that answers the leader.
    fn status(&self, host: &Host) -> Option<&HostStatus> {
        let status = self.statuses.get(&host.name);
        status.filter(|status| status.silent_since.is_none())
    }

    /// The hosts with a proxy that may send requests to `host`.
    fn front_ends_of<'a>(&'a self, host: &'a Host) -> impl Iterator<Item = &'a Host> {
        let has_proxy = |one: &Host| {
            let mut parts = self.statuses.get(&one.name).into_iter();
            parts.any(|one| one.parts.iter().any(|part| part == "proxy"))
        };
        let others = self.hosts.iter().filter(|one| one.name != host.name);
        others.filter(move |one| one.role == Role::Member && has_proxy(one))
    }
}

impl Trace {
    pub(super) fn has_failed_hop(&self) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|step| step.verdict == Mark::Failed && step.name == "hop")
    }

    /// Follows the way from each front end's relay to that of `host`. `fault` says why its port took no connection.
    pub fn hop(&mut self, fleet: &Fleet, host: &Host, fault: Option<String>) -> Option<()> {
        let (name, port, at) = (&host.name, host.port, host.socket());
        if let Some(fault) = fault {
            let hint = format!(
                "check that `muster up` runs there, and open TCP port {port} for the other hosts"
            );
            return self.fail("hop", format!("{name}: {fault}"), hint);
        }
        if fleet.statuses.contains_key(name) && fleet.status(host).is_none() {
            let text = format!("{name} does not answer the leader; see `muster hosts`");
            self.note("hop", text);
        }
        let mut faults = Vec::new();
        for end in fleet.front_ends_of(host).chain([host]) {
            let (from, Some(status)) = (&end.name, fleet.status(end)) else {
                continue;
            };
            if let Some(fault) = &status.relay_fault {
                let text = format!("the relay of {from} does not run: {fault}");
                faults.push((text, format!("`muster up` on {from} shows more")));
            } else if let Some(reason) = status.unreached.get(name) {
                let text = format!("the relay of {from} does not reach {name} at {at}: {reason}");
                faults.push((text, format!("open TCP port {port} from {from} to {name}; if it is open, see `muster up` there")));
            }
        }
        // No front end reaches a relay that does not run, so that is the one cause.
        if fleet
            .status(host)
            .is_some_and(|one| one.relay_fault.is_some())
        {
            faults = Vec::from_iter(faults.pop());
        }
        if faults.is_empty() {
            self.pass("hop", format!("the relay of {name} takes requests at {at}"));
            return Some(());
        }
        for (text, hint) in faults {
            self.fail::<()>("hop", text, hint);
        }
        None
    }

    /// Names the part of the way that fails, if front ends of a fleet answered with a gateway error.
    pub fn failing_hop(
        &mut self,
        fleet: &Fleet,
        served: &ServedRoute<'_>,
        statuses: &[(&FrontEnd, u16)],
    ) {
        let has_instance = |host: &&Host| served.instances.iter().any(|one| one.node == host.name);
        let hosts = Vec::from_iter(fleet.hosts.iter().filter(has_instance));
        let ports = hosts
            .iter()
            .map(|host| format!("{} at {}", host.name, host.socket()));
        let ports = Vec::from_iter(ports).join(", ");
        let (failed, answered): (Vec<_>, Vec<_>) = statuses
            .iter()
            .copied()
            .partition(|(_, status)| matches!(status, 502..=504));
        if ports.is_empty() || failed.is_empty() || self.has_failed_hop() {
            return;
        }
        let text = match answered.first() {
            Some(&(other, _)) => {
                let names = Vec::from_iter(failed.iter().map(|&(one, _)| &*one.name));
                let others = match served.instances.len() {
                    1 => "",
                    _ => "the other instances, and ",
                };
                format!(
                    "{} reaches an instance, so check {others}the way from {} to {ports}",
                    other.name,
                    names.join(", ")
                )
            }
            None => {
                let place = |one: &&Record| {
                    format!("{} on {}", SocketAddr::new(one.address, one.port), one.node)
                };
                let places = Vec::from_iter(served.instances.iter().take(PLACES_MAX).map(place));
                format!(
                    "the way between the hosts is open, so the instance refuses or fails: {}; `muster explain` on \
                     its host checks its port",
                    places.join(", ")
                )
            }
        };
        self.note("hop", text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> Host {
        let entry = serde_json::json!({"version": 1, "id": "", "name": format!("h{number}"), "role": "member",
            "address": format!("10.0.0.{number}"), "port": 4380, "certificate": "", "joined_at": ""});
        serde_json::from_value(entry).unwrap()
    }

    /// The steps for an instance on `h2`, in a fleet of three front ends.
    fn steps(fault: Option<&str>, change: impl FnOnce(&mut Fleet)) -> String {
        let hosts = Vec::from([1, 2, 3].map(host));
        let status = HostStatus {
            parts: vec!["proxy".into()],
            ..HostStatus::default()
        };
        let statuses = hosts.iter().map(|one| (one.name.clone(), status.clone()));
        let statuses = statuses.collect();
        let mut fleet = Fleet { hosts, statuses };
        change(&mut fleet);
        let mut trace = Trace::default();
        trace.hop(&fleet, &fleet.hosts[1], fault.map(str::to_owned));
        Vec::from_iter(trace.text.split_whitespace()).join(" ")
    }

    fn status<'a>(fleet: &'a mut Fleet, name: &str) -> &'a mut HostStatus {
        fleet.statuses.get_mut(name).unwrap()
    }

    fn block(fleet: &mut Fleet) {
        status(fleet, "h3").unreached = [("h2".into(), "timed out".into())].into();
    }

    #[test]
    fn the_failing_step_between_relays_is_named() {
        let open = "ok hop the relay of h2 takes requests at 10.0.0.2:4380";
        assert_eq!(steps(None, |_| {}), open);
        assert_eq!(
            steps(Some("refused"), |_| {}),
            "FAILED hop h2: refused hint check that `muster up` runs there, and open TCP port 4380 for the other hosts"
        );
        assert_eq!(
            steps(None, block),
            "FAILED hop the relay of h3 does not reach h2 at 10.0.0.2:4380: timed out hint open TCP port 4380 from h3 to h2; if it is open, see `muster up` there"
        );
        let ended = steps(None, |fleet| {
            block(fleet);
            status(fleet, "h2").relay_fault = Some("it ended".into());
        });
        assert_eq!(
            ended,
            "FAILED hop the relay of h2 does not run: it ended hint `muster up` on h2 shows more"
        );
        let outdated = steps(None, |fleet| {
            block(fleet);
            status(fleet, "h3").silent_since = Some(String::new());
        });
        assert_eq!(outdated, open);
    }
}
