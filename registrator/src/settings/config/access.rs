//! Collects the settings of the store connection from the flags, the registry URI and the fork's variables.
//! `store_client::access` validates and loads them.

use store_client::access::Access;
use store_client::connect::Options;
use store_client::endpoint::{ENDPOINTS_DEFAULT, Endpoint};

use super::uri::Location;
use super::{Args, ConfigError, fork, invalid};

pub(super) fn store(args: &Args, registry: Option<&Location>) -> Result<Options, ConfigError> {
    let endpoints = match (&args.endpoints, registry) {
        (Some(text), _) => Endpoint::parse_list(text)?,
        (None, Some(Location::Etcd(endpoints))) => fork::members(endpoints, args)?,
        (None, _) => Endpoint::parse_list(ENDPOINTS_DEFAULT)?,
    };
    if args.user.is_none() && args.password.is_some() {
        return Err(invalid("password", "(hidden)", "allowed without --user"));
    }
    let mut access = Access {
        user: args.user.clone(),
        password: args.password.clone(),
        cacert: args.cacert.clone(),
        cert: args.cert.clone(),
        key: args.key.clone(),
    };
    if let Some(Location::Etcd(_)) = registry {
        let variables = fork::Certificates::from_args(args);
        access.cacert = access.cacert.or(variables.ca_file);
        if access.cert.is_none() && access.key.is_none() {
            (access.cert, access.key) = (variables.cert, variables.key);
        }
    }
    Ok(access.load(endpoints)?)
}
