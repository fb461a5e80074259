//! The flags of `muster up` that concern a fleet, and what a host's place in one changes about its other settings.

use std::path::Path;

use agent::Failure;
use catalog::fleet::Role;
use fleet::{Folder, Given, State, Token};
use store_server::config::Config as StoreConfig;

use crate::settings::{Args, Kind};

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct FleetArgs {
    /// Join a fleet with the token that `muster invite` prints, or with the one in @FILE; harmless on later starts
    #[arg(
        long,
        value_name = "TOKEN",
        env = "MUSTER_JOIN",
        hide_env_values = true
    )]
    join: Option<String>,

    /// Where other hosts of a fleet reach this one [default: the address that leads to them, port 4380]
    #[arg(long, value_name = "IP[:PORT]")]
    fleet_address: Option<Given>,
}

impl FleetArgs {
    /// An empty variable names none.
    pub(crate) fn token(&self) -> Result<Option<Token>, Failure> {
        let Some(given) = self.join.as_deref().filter(|text| !text.trim().is_empty()) else {
            return Ok(None);
        };
        let read = |path: &str| {
            let text = agent::input::read_text(path);
            text.map_err(|error| Failure::usage(format!("--join: read {path}: {error}")))
        };
        let text = given
            .strip_prefix('@')
            .map_or_else(|| Ok(given.to_owned()), read)?;
        let token = Token::parse(&text).map_err(|error| {
            Failure::usage(format!("--join: {error}"))
                .hint("copy the whole token that `muster invite` prints")
        });
        token.map(Some)
    }
}

/// The embedded store, and the host's place in a fleet.
pub(crate) struct Membership {
    pub(crate) config: fleet::Config,
    /// `None` outside a fleet, and before the join.
    pub(crate) state: Option<State>,
    /// The registrator's address comes from the state, so the parts must start again when it changes.
    pub(crate) gives_address: bool,
}

impl Membership {
    pub(crate) fn new(args: &Args, data_dir: &Path, store: StoreConfig) -> Result<Self, Failure> {
        let folder = Folder(data_dir.to_owned());
        let state = folder.state()?;
        if let Some((state, node)) = state.as_ref().zip(args.node.as_ref())
            && !state.name.eq_ignore_ascii_case(node)
        {
            return Err(Failure::usage(format!(
                "--node {node}: this host is in a fleet as {}",
                state.name
            ))
            .hint("to rename it, run `muster hosts leave` and join again"));
        }
        let runs = |kind| !args.without.contains(&kind);
        let token = args.fleet.token()?;
        let is_worker = role(state.as_ref(), token.as_ref()) == Some(Role::Worker);
        let has_proxy = runs(Kind::Confd) && args.proxy.is_some() && !is_worker;
        let parts = [
            ("registrator", runs(Kind::Registrator)),
            (
                "confd",
                has_proxy || (runs(Kind::Confd) && args.confdir.is_dir()),
            ),
            ("proxy", has_proxy),
            ("dns", args.dns.is_some()),
            ("acme", args.acme.options()?.is_some()),
        ];
        let config = fleet::Config {
            folder,
            store,
            name: args.node.clone().unwrap_or_else(|| {
                rustix::system::uname()
                    .nodename()
                    .to_string_lossy()
                    .into_owned()
            }),
            address: args.fleet.fleet_address,
            token,
            is_cut_off: std::sync::Arc::default(),
            parts: parts
                .iter()
                .filter(|(_, runs)| *runs)
                .map(|(name, _)| (*name).to_owned())
                .collect(),
            sampler: has_proxy.then_some(proxy::traffic::sample),
            connections: grants::connections,
            sealing_key: args.certificates.key_file().map(Path::to_owned),
        };
        let membership = Self {
            config,
            state,
            gives_address: false,
        };
        if is_worker && args.acme.options()?.is_some() {
            return Err(Failure::usage("--acme: a worker has no certificates")
                .hint("use --acme on the members"));
        }
        Ok(membership)
    }

    pub(crate) const fn is_joining(&self) -> bool {
        self.state.is_none() && self.config.token.is_some()
    }

    pub(crate) fn is_worker(&self) -> bool {
        role(self.state.as_ref(), self.config.token.as_ref()) == Some(Role::Worker)
    }

    /// Gives the agents the host's name in the fleet. On a worker or without a proxy, its published ports get its
    /// address there.
    pub(crate) fn apply(&mut self, args: &mut Args) {
        let Some(state) = &self.state else {
            return;
        };
        args.node = Some(state.name.clone());
        if args.ip.is_none() && (self.is_worker() || (args.proxy.is_none() && !args.internal)) {
            self.gives_address = true;
            args.internal |= args.proxy.is_some();
            args.ip = state
                .address_unless_default(self.config.address)
                .filter(|_| !args.selection.chooses_host_address())
                .map(|ip| ip.to_string());
        }
    }
}

/// Before the join, the token gives the role.
fn role(state: Option<&State>, token: Option<&Token>) -> Option<Role> {
    let invited = token.map(|token| token.role);
    state.map(|state| state.role).or(invited)
}
