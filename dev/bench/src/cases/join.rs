//! A second and a third host join, on real engines in network namespaces. Then the same engines form a Swarm.
//!
//! muster's time ends with the first response of the new front end from the first host's container. Swarm's ends when its
//! command returns, before any service runs. Both add hosts that may vote.

use std::time::Instant;

use end_to_end::docker::Spec;
use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;

use super::fleet::await_response;
use crate::args::Args;
use crate::report::{Figures, Metric, quantile};
use crate::{Result, load};

pub(super) fn beside_swarm(args: &Args) -> Result<Figures> {
    let net = Net::new(3);
    let mut hosts = [0, 1, 2].map(|member| Host::new(&net, member, &args.muster));
    let engines = hosts.each_mut().map(OwnEngine::start_on);
    engines[0].engine().build_web_image()?;
    let spec = Spec::web("shop").label("muster.route", "shop.test");
    let _container = engines[0].engine().try_start(&spec)?;
    let mut muster = muster_joins(&mut hosts)?;
    hosts.iter_mut().for_each(Host::crash);
    let mut swarm = swarm_joins(&hosts)?;
    let median = |times: &mut [f64]| quantile(times, 0.5).ok_or("no host joined");
    Ok([
        (Metric::MedianMs, median(&mut muster)?),
        (Metric::SwarmMs, median(&mut swarm)?),
    ]
    .into())
}

fn muster_joins([first, others @ ..]: &mut [Host; 3]) -> Result<Vec<f64>> {
    first.start("muster up --proxy");
    await_response(first, "shop")?;
    let token = first.try_run("muster invite --quiet --uses 2")?;
    let join = |host: &mut Host| {
        let started = Instant::now();
        host.start(&format!("muster up --proxy --join {token}"));
        await_response(host, "shop")?;
        Ok(load::millis(started.elapsed()))
    };
    others.iter_mut().map(join).collect()
}

fn swarm_joins([first, others @ ..]: &[Host; 3]) -> Result<Vec<f64>> {
    let address = first.address;
    first.try_run(&format!("docker swarm init --advertise-addr {address}"))?;
    let token = first.try_run("docker swarm join-token --quiet manager")?;
    let join = |host: &Host| {
        let started = Instant::now();
        host.try_run(&format!("docker swarm join --token {token} {address}:2377"))?;
        Ok(load::millis(started.elapsed()))
    };
    others.iter().map(join).collect()
}
