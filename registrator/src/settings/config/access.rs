//! Collects the settings of the store connection from the flags, the registry URI and the fork's variables.
//! `store_client::access` validates and loads them.

use store_client::connect::Options;

use super::uri::Location;
use super::{Args, ConfigError, fork, invalid};

pub(super) fn store(args: &Args, registry: Option<&Location>) -> Result<Options, ConfigError> {
    let mut flags = args.connection.clone();
    let mut members = None;
    if let Some(Location::Etcd(endpoints)) = registry {
        if flags.endpoints.is_empty() {
            members = Some(fork::members(endpoints, args)?);
        }
        let variables = fork::Certificates::from_args(args);
        flags.cacert = flags.cacert.or(variables.ca_file);
        if flags.cert.is_none() && flags.key.is_none() {
            (flags.cert, flags.key) = (variables.cert, variables.key);
        }
    }
    // The shared variables describe the store, so Consul and ZooKeeper must not receive its credentials.
    if matches!(registry, None | Some(Location::Etcd(_))) {
        flags = flags.with_variables();
    } else if let Some(path) = &flags.password_file {
        let expected = "supported with Consul or ZooKeeper";
        return Err(invalid(
            "password-file",
            &path.display().to_string(),
            expected,
        ));
    }
    if flags.user.is_none() && flags.password.is_some() {
        return Err(invalid("password", "(hidden)", "allowed without --user"));
    }
    let endpoints = members.map_or_else(|| flags.parse_endpoints(), Ok)?;
    Ok(flags.load(endpoints)?)
}
