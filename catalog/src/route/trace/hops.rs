//! The steps of a trace that concern the way between the hosts of a fleet.

use std::net::SocketAddr;

use super::{Trace, Verdict};
use crate::agent::FrontEnd;
use crate::fleet::{Host, TUNNEL_HINT, missing_tunnels};
use crate::reach::{Source, is_direct};
use crate::record::Record;
use crate::route::ServedRoute;

/// For a response that fails after a hop did.
pub(super) const HINT_ABOVE: &str = "mend the failed hop above first";

impl Trace {
    pub(super) fn has_failed_hop(&self) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|step| step.verdict == Verdict::Failed && step.name == "hop")
    }

    /// Whether other hosts' front ends reach the instances on a host of the fleet. `fault` says why its hop port took no
    /// connection.
    pub fn hop(
        &mut self,
        host: &Host,
        served: &ServedRoute<'_>,
        proxies: &[FrontEnd],
        fault: Option<String>,
    ) -> Option<()> {
        let name = &host.name;
        if host.hop_port.is_none() {
            let is_closed = |one: &&&Record| {
                let is_containers = Source::of(one).is_containers();
                let mut addresses = one.addresses.iter();
                one.node == *name
                    && !addresses.any(|one| is_direct(host, one.address, is_containers, || &[]))
            };
            let Some(closed) = served.instances.iter().find(is_closed) else {
                self.pass("hop", format!("{name} is reached without a proxy"));
                return Some(());
            };
            let text = format!(
                "{name} runs no proxy, and other hosts cannot use the address {}",
                closed.address
            );
            let hint = format!(
                "start it with --proxy, or publish the port and start it with --ip {}",
                host.address
            );
            return self.fail("hop", text, hint);
        }
        // `tunnels` reports a missing port.
        let port = host.proxy_port(served.route.options.http2)?;
        if let Some(fault) = fault {
            let hint = format!(
                "check that `muster up --proxy` runs there, and open TCP port {port} for the other hosts"
            );
            return self.fail("hop", format!("{name}: {fault}"), hint);
        }
        let own = format!("{name}/proxy");
        let proxy = proxies.iter().find(|one| one.name == own);
        if let Some(failure) = proxy.and_then(|one| one.failure.as_ref()) {
            let hint =
                "its proxy runs on its last good file; the log of that host has the whole message";
            return self.fail("hop", format!("{name}: {}", failure.message), hint);
        }
        let at = SocketAddr::new(host.address, port);
        self.pass("hop", format!("{name} takes requests at {at}"));
        Some(())
    }

    /// Names the hosts whose proxy would have to take or open a tunnel for the route, and cannot.
    pub fn tunnels(&mut self, hosts: &[Host], served: &ServedRoute<'_>) {
        if served.route.options.http2 {
            for text in missing_tunnels(hosts, &served.instances) {
                let _: Option<()> = self.fail("hop", text, TUNNEL_HINT);
            }
        }
    }

    /// Names the part of the way that fails, if front ends of a fleet answered with a gateway error.
    pub fn failing_hop(
        &mut self,
        hosts: &[Host],
        served: &ServedRoute<'_>,
        statuses: &[(&FrontEnd, u16)],
    ) {
        let has_instance = |host: &&Host| served.instances.iter().any(|one| one.node == host.name);
        let ports = hosts.iter().filter(has_instance).filter_map(|host| {
            let at = SocketAddr::new(host.address, host.proxy_port(served.route.options.http2)?);
            Some(format!("{} at {at}", host.name))
        });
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
                format!("no front end is answered: if the hop to {ports} is ok, the instances fail")
            }
        };
        self.note("hop", text);
    }
}
