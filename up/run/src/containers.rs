//! Gives confd's commands the containers of this host, as the registrator sees them.

use std::net::{IpAddr, Ipv4Addr};

use agent::Failure;
use catalog::record::Proto;
use confd::settings::config::Verb;
use confd_decide::adoption::{Containers, Endpoint};
use registrator::local;
use registrator::rules::container::Container;
use store_client::access::ConnectionArgs;

/// `None` if the command needs no containers.
pub(crate) async fn for_command(
    args: &confd::Args,
    config: &confd::Config,
) -> Result<Option<Containers>, Failure> {
    let (Some(request), confd::BackendKind::Store(store)) = (&config.request, &config.backend)
    else {
        return Ok(None);
    };
    let flags = registrator::Args {
        docker_host: args.docker_host.clone(),
        connection: ConnectionArgs {
            endpoints: store.endpoints.iter().map(ToString::to_string).collect(),
            ..args.connection.clone()
        },
        ..registrator::Args::default()
    };
    match request.verb {
        Verb::Init if request.from.is_some() => read(&flags).await.map(Some).map_err(|reason| {
            Failure::new(reason).hint("run this on the proxy's host, as a user who may use the engine; --docker-host names another engine")
        }),
        Verb::Render | Verb::Diff if local::registers_on_demand(&flags).await => {
            let found = read(&flags).await.inspect_err(|reason| {
                eprintln!("note: a service that no running template names lacks its unpublished ports: {reason}");
            });
            Ok(found.ok().filter(|containers| containers.has_registrator))
        }
        _ => Ok(None),
    }
}

async fn read(flags: &registrator::Args) -> Result<Containers, String> {
    let found = Box::pin(local::read(flags)).await?;
    Ok(Containers {
        endpoints: found.containers.iter().flat_map(endpoints).collect(),
        records: found.records,
        has_registrator: found.has_agent,
        confdirs: found.confdirs,
    })
}

/// Its published ports, its ports in the host's network, and its own addresses.
fn endpoints(container: &Container) -> Vec<Endpoint> {
    let endpoint = |address: IpAddr, ports| Endpoint {
        container_id: container.id.clone(),
        container_name: container.name.clone(),
        address,
        ports,
    };
    let mut found = Vec::new();
    for (port, bindings) in container
        .published
        .iter()
        .filter(|(port, _)| port.proto == Proto::Tcp)
    {
        found.extend(
            bindings
                .iter()
                .map(|binding| endpoint(binding.address, Some((binding.port, port.number)))),
        );
    }
    for port in container
        .listening
        .iter()
        .flatten()
        .filter(|port| port.proto == Proto::Tcp)
    {
        found.push(endpoint(
            Ipv4Addr::UNSPECIFIED.into(),
            Some((port.number, port.number)),
        ));
    }
    for network in &container.networks {
        let addresses = [network.v4.map(IpAddr::from), network.v6.map(IpAddr::from)];
        found.extend(
            addresses
                .into_iter()
                .flatten()
                .map(|address| endpoint(address, None)),
        );
    }
    found
}
