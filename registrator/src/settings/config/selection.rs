//! The flags that choose containers and their addresses. `muster registrator` and `muster up` both take them.

use std::path::PathBuf;

// No doc comment: clap would show it as the description of the command.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct SelectionArgs {
    /// Register only ports with a name from a label or variable
    #[arg(long)]
    pub explicit: bool,
    /// Register only containers with the label muster.enable=true
    #[arg(long)]
    pub opt_in: bool,
    /// Register only containers that match this expression, such as
    /// 'compose.project == "shop" and labels.tier == "front"'
    #[arg(long, value_name = "EXPRESSION")]
    pub filter: Option<String>,
    /// How to use a container's HEALTHCHECK: off (ignore it), wait (register while healthy) or mark (register with its
    /// state); the label muster.gate overrides this [default: wait]
    #[arg(long, value_name = "POLICY")]
    pub gate: Option<String>,
    /// Longest wait for a health check's first result before the container counts as healthy; label
    /// muster.gate.timeout for one container [default: as long as the engine waits]
    #[arg(long, value_name = "TIME")]
    pub gate_timeout: Option<String>,
    /// Let label muster.check.script run commands on this host
    #[arg(long)]
    pub allow_scripts: bool,
    /// YAML file with static services, read again at every resync, by default each minute
    #[arg(long, value_name = "FILE")]
    pub services: Option<PathBuf>,
    /// Label whose value is the address of a container's services
    #[arg(long, value_name = "LABEL")]
    pub use_ip_from_label: Option<String>,
    /// Container networks in order of preference, comma-separated [default: the engine's order]
    #[arg(long, value_name = "NAMES")]
    pub network: Option<String>,
    /// Host and container address ranges in order of preference, such as 10.0.0.0/8,fd00::/8
    #[arg(long, value_name = "RANGES")]
    pub prefer: Option<String>,
    /// Interface to take this host's addresses from [default: that of the default route]
    #[arg(long, value_name = "NAME")]
    pub interface: Option<String>,
    /// Address families: ipv4,ipv6 or ipv6,ipv4 (both, the first one preferred), ipv4, ipv6
    /// [default: ipv4,ipv6]
    #[arg(long, value_name = "FAMILIES")]
    pub family: Option<String>,
}

impl SelectionArgs {
    /// Whether a flag chooses among the host's addresses. A single address in `--ip` would leave it no choice.
    #[must_use]
    pub const fn chooses_host_address(&self) -> bool {
        self.interface.is_some() || self.prefer.is_some() || self.family.is_some()
    }
}
