//! `muster explain`: dispatches a name to the right component.
//! The registrator explains addresses and containers; the DNS server explains DNS names.

use std::process::ExitCode;

/// Flags of `muster explain`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  muster explain shop.example.com/api    an address: label, record, owner, front ends, certificate, response
  muster explain shop-web-1              a container of this host, and each of its routes
  muster explain shop.muster.internal    a DNS name; `shop` is enough if no container has that name

An address is checked with one GET through each front end.
Without --endpoints, the ETCDCTL_… variables apply, and then the MUSTER_… ones.

Exit statuses: 0 all steps pass, 1 a step fails or the store is unreachable, 2 usage error.")]
pub(crate) struct Args {
    /// An address or URL, a container, or a DNS name
    #[arg(value_name = "NAME")]
    name: String,
    /// Container engine whose labels are checked [default: unix:///var/run/docker.sock]
    #[arg(long, value_name = "URL", env = "DOCKER_HOST")]
    docker_host: Option<String>,
    /// Name of this host, if its agent was started with --node [default: the engine's host name]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    registry: dns::RegistryArgs,
}

pub(crate) async fn run(args: Args) -> ExitCode {
    let Args {
        name,
        docker_host,
        node,
        registry,
    } = args;
    let is_dns_name = dns::is_own_name(&registry, &name);
    let flags = registrator::with_client_variables(&registrator::Args {
        docker_host,
        node,
        prefix: registry.prefix,
        connection: registry.connection.without_stray_password(),
        ..registrator::Args::default()
    });
    if !is_dns_name
        && let Some(status) = Box::pin(registrator::explain_address(&flags, &name)).await
    {
        return status;
    }
    let registry = dns::RegistryArgs {
        domain: registry.domain,
        prefix: flags.prefix,
        connection: flags.connection,
    };
    dns::explain(&registry, &name).await
}
