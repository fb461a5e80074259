//! The global flags and their `ETCDCTL_…` variables: endpoints, timeouts, credentials and output format.
//! `doctor`, `upgrade`, `ui` and the overview commands take the same flags.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Arg, ArgAction, Args, Parser};
use store_client::access::{AccessError, ConnectionArgs, Variables};
use store_client::channel::RESPONSE_BYTES_MAX;
use store_client::error::Error;
use store_client::password;
use store_discovery::srv::{Domain, Role, SrvEndpoint};
use syntax::duration::ParseDurationError;
pub(crate) use syntax::flags::boolean as go_bool;

use crate::cmdline;
use crate::failure::Failure;
use crate::prompt;

const ENDPOINT_DEFAULT: &str = "127.0.0.1:2379";

/// Global flags. A flag takes precedence over its environment variable.
#[derive(Clone, Debug, Args)]
#[command(mut_args(as_in_etcdctl))]
pub struct Globals {
    /// The connection to the store
    #[command(flatten)]
    pub connection: ConnectionArgs,
    /// The members to use; set by [`Globals::resolve`].
    #[arg(skip)]
    pub endpoints: Vec<String>,
    /// Timeout for connecting; 0s = limited only by the command timeout
    #[arg(long, global = true, env = "ETCDCTL_DIAL_TIMEOUT", value_parser = syntax::duration::limit, default_value = "2s")]
    pub(crate) dial_timeout: Duration,
    /// Timeout for short-running commands
    #[arg(long, global = true, env = "ETCDCTL_COMMAND_TIMEOUT", value_parser = duration, default_value = "5s")]
    pub command_timeout: Duration,
    /// Interval of keepalive pings on an idle connection; 0s = never
    #[arg(long, global = true, env = "ETCDCTL_KEEPALIVE_TIME", value_parser = syntax::duration::limit, default_value = "2s")]
    pub(crate) keepalive_time: Duration,
    /// Timeout for keepalive pings; 0s = none
    #[arg(long, global = true, env = "ETCDCTL_KEEPALIVE_TIMEOUT", value_parser = syntax::duration::limit, default_value = "6s")]
    pub(crate) keepalive_timeout: Duration,
    /// Output format: simple, fields, json, protobuf or table
    #[arg(
        short = 'w',
        long,
        global = true,
        env = "ETCDCTL_WRITE_OUT",
        default_value = "simple"
    )]
    pub write_out: String,
    /// Print byte strings as hex
    #[arg(long, global = true, env = "ETCDCTL_HEX", value_name = "BOOL", default_value = "false", num_args = 0..=1,
          require_equals = true, default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    pub(crate) hex: bool,
    /// Maximum request size in bytes; 0 = no client-side limit
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_MAX_REQUEST_BYTES",
        default_value_t = 0
    )]
    max_request_bytes: usize,
    /// Maximum response size in bytes; 0 = 2 GiB
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_MAX_RECV_BYTES",
        default_value_t = 0
    )]
    max_recv_bytes: usize,
    /// JWT to authenticate with instead of a user and password
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_AUTH_JWT_TOKEN",
        value_name = "TOKEN",
        hide_env_values = true
    )]
    pub auth_jwt_token: Option<String>,
    /// Accepted for compatibility; has no effect
    #[arg(long, global = true, env = "ETCDCTL_DEBUG", value_name = "BOOL", default_value = "false", num_args = 0..=1,
          require_equals = true, default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    debug: bool,
    /// Connect without TLS to endpoints that have no scheme, unless certificates are given
    #[arg(long, global = true, env = "ETCDCTL_INSECURE_TRANSPORT", value_name = "BOOL", default_value = "true",
          num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = go_bool,
          action = ArgAction::Set)]
    pub(crate) insecure_transport: bool,
    /// Skip verification of the server certificate (for testing only)
    #[arg(long, global = true, env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY", value_name = "BOOL",
          default_value = "false", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_parser = go_bool)]
    pub(crate) insecure_skip_tls_verify: bool,
    /// Accept endpoints without TLS from SRV records
    #[arg(long, global = true, env = "ETCDCTL_INSECURE_DISCOVERY", value_name = "BOOL", default_value = "true",
          num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = go_bool,
          action = ArgAction::Set)]
    insecure_discovery: bool,
    /// Domain to query for SRV records of the endpoints
    #[arg(
        short = 'd',
        long,
        global = true,
        env = "ETCDCTL_DISCOVERY_SRV",
        value_name = "DOMAIN"
    )]
    discovery_srv: Option<String>,
    /// Service name suffix for the SRV query
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_DISCOVERY_SRV_NAME",
        value_name = "NAME"
    )]
    discovery_srv_name: Option<String>,
    /// DNS server for the SRV query, as address:port [default: the system's]
    #[arg(
        long,
        global = true,
        env = "ETCDCTL_DISCOVERY_DNS_SERVER",
        value_name = "ADDRESS"
    )]
    discovery_dns_server: Option<SocketAddr>,
}

impl Globals {
    /// Builds the flags from defaults and the environment. Fails if a variable has an invalid value.
    pub(crate) fn unset() -> Result<Self, Failure> {
        #[derive(Parser)]
        struct Unset {
            #[command(flatten)]
            globals: Globals,
        }
        let unset = cmdline::read::<Unset>([]);
        let unset = unset.map_err(|error| Failure::error(syntax::flags::first_line(&error)))?;
        Ok(unset.globals)
    }

    /// Whether `--write-out` asks for JSON.
    #[must_use]
    pub fn is_json(&self) -> bool {
        self.write_out == "json"
    }

    /// Rejects a request larger than `--max-request-bytes`.
    pub(crate) fn check_request_size(&self, request: &impl prost::Message) -> Result<(), Failure> {
        let (bytes, max) = (request.encoded_len(), self.max_request_bytes);
        if max == 0 || bytes <= max {
            return Ok(());
        }
        let line = format!("trying to send message larger than max ({bytes} vs. {max})");
        Err(Failure::error(line).hint("raise --max-request-bytes, or send less data per request"))
    }

    pub(crate) const fn response_bytes_max(&self) -> usize {
        match self.max_recv_bytes {
            0 => RESPONSE_BYTES_MAX,
            bytes => bytes,
        }
    }

    /// Configures SRV discovery. `insecure` allows endpoints without TLS.
    pub(crate) fn with_discovery(
        mut self,
        domain: Option<String>,
        service: Option<String>,
        insecure: bool,
    ) -> Self {
        self.discovery_srv = domain;
        self.discovery_srv_name = service;
        self.insecure_discovery = insecure;
        self
    }

    /// Returns the user name and password, if a user is set. Fails if the password is missing.
    pub fn credentials(&self) -> Result<Option<(String, String)>, Failure> {
        let Some(user) = &self.connection.user else {
            return Ok(None);
        };
        if let Some(path) = &self.connection.password_file {
            let password = password::read(path).map_err(Error::from)?;
            return Ok(Some((user.clone(), password)));
        }
        let (name, password) = match &self.connection.password {
            Some(password) => (user.as_str(), password.as_str()),
            None => user.split_once(':').ok_or_else(|| {
                Failure::bad_arguments("the password is missing")
                    .hint("pass --password, or --user name:password")
            })?,
        };
        Ok(Some((name.to_owned(), password.to_owned())))
    }

    /// Prompts for a missing password if stdin is a terminal.
    pub(crate) fn ask_password(&mut self) -> Result<(), Failure> {
        if self.connection.password_file.is_none()
            && self.credentials().is_err()
            && prompt::is_interactive()
        {
            self.connection.password = Some(prompt::read_hidden("Password: ")?);
        }
        Ok(())
    }

    /// Rejects inconsistent flags.
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        if self.connection.password_file.is_some() && self.connection.user.is_none() {
            return Err(Failure::bad_arguments(AccessError::NoUser.to_string()));
        }
        match (&self.connection.cert, &self.connection.key) {
            (Some(_), None) => Err(Failure::bad_arguments("--cert is given without --key")),
            (None, Some(_)) => Err(Failure::bad_arguments("--key is given without --cert")),
            _ => Ok(()),
        }
    }

    /// Like [`Self::resolve`], and prompts for a missing password.
    pub async fn ready(&self) -> Result<Self, Failure> {
        let mut globals = self.resolve().await?;
        globals.ask_password()?;
        Ok(globals)
    }

    /// Returns a validated copy with the `MUSTER_…` variables applied and the endpoints set.
    pub async fn resolve(&self) -> Result<Self, Failure> {
        let mut globals = self.clone();
        globals.connection = globals.connection.with_variables();
        // Allows spaces in a list such as `a:1, b:1`.
        let names = globals.connection.endpoints.iter();
        globals.endpoints = names.map(|name| name.trim().to_owned()).collect();
        globals.validate()?;
        globals.discover().await
    }

    /// Returns a copy with the endpoints resolved from SRV records, if `--discovery-srv` is set.
    pub(crate) async fn discover(&self) -> Result<Self, Failure> {
        let mut located = self.clone();
        let Some(domain) = self.discovery_srv.as_ref().filter(|name| !name.is_empty()) else {
            return Ok(located);
        };
        let domain = Domain {
            name: domain.clone(),
            service: self.discovery_srv_name.clone(),
            server: self.discovery_dns_server,
        };
        let mut found = domain
            .find(Role::Client)
            .await
            .map_err(|error| Failure::error(agent::chain(&error)).hint(error.hint()))?;
        if !self.insecure_discovery {
            found.retain(|endpoint| endpoint.secure);
        }
        if found.is_empty() {
            let line = format!(
                "the SRV records of {} list only endpoints without TLS",
                domain.name
            );
            return Err(Failure::error(line).hint("allow them with --insecure-discovery"));
        }
        located.endpoints = found.iter().map(SrvEndpoint::url).collect();
        Ok(located)
    }
}

/// Prints the global flags, like `etcdctl options`.
pub(crate) fn show_options() {
    let command = Globals::augment_args(clap::Command::new("etcdctl").disable_help_flag(true))
        .help_template("The following options can be passed to any command:\n\n{options}\n");
    print!("{}", command.clone().render_help());
}

/// Makes the connection flags global and gives them etcdctl's variables. `--endpoints` may be repeated.
fn as_in_etcdctl(flag: Arg) -> Arg {
    let flag = match flag.get_id().as_str() {
        "endpoints" => {
            // A default value would hide the shared variable.
            let default = Variables::read()
                .endpoints
                .is_none()
                .then_some(ENDPOINT_DEFAULT);
            flag.env("ETCDCTL_ENDPOINTS")
                .action(ArgAction::Append)
                .default_value(default)
                .hide_default_value(true)
        }
        "user" => flag.env("ETCDCTL_USER"),
        "password" => flag.env("ETCDCTL_PASSWORD"),
        "password_file" => flag,
        "cacert" => flag.env("ETCDCTL_CACERT"),
        "cert" => flag.env("ETCDCTL_CERT"),
        "key" => flag.env("ETCDCTL_KEY"),
        _ => return flag,
    };
    flag.global(true)
}

/// Parses a duration in Go's syntax: `5s`, `1h30m`, `300ms`.
pub fn duration(text: &str) -> Result<Duration, ParseDurationError> {
    syntax::duration::parse(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit() {
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("300ms"), Ok(Duration::from_millis(300)));
        for wrong in ["5", "s", "", "-1s", "1x"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }
}
