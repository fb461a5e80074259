//! The command line.

use std::path::PathBuf;

use clap::Parser;
use clap::builder::{PossibleValue, PossibleValuesParser};

use crate::cases::{CASES, Case, FLEET_CASES, PROXY_CASES, Renderer, TEMPLATE_CASES};
use crate::cluster::Store;
use crate::proxy::Proxy;

/// Measures muster beside etcd, Traefik, Caddy and consul-template on this machine
#[derive(Debug, Parser)]
#[command(name = "bench", version)]
pub(crate) struct Args {
    /// Run this case; repeatable [default: those up to registrator]
    #[arg(long = "case", value_name = "NAME", value_parser = case_names())]
    cases: Vec<String>,
    /// Measure this store; repeatable
    #[arg(long = "store", value_name = "STORE", default_values = ["etcd", "muster"])]
    pub(crate) stores: Vec<Store>,
    /// Measure this proxy in the proxy-… cases; repeatable
    #[arg(long = "proxy", value_name = "PROXY", default_values = ["traefik", "caddy", "nginx", "haproxy"])]
    pub(crate) proxies: Vec<Proxy>,
    /// Measure this agent in the template-… cases; repeatable
    #[arg(long = "renderer", value_name = "RENDERER", default_values = ["consul-template", "dialect", "tera"])]
    pub(crate) renderers: Vec<Renderer>,
    /// Runs per case and store or proxy
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    /// Measured seconds per run, after a warm-up of one second
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=300))]
    pub(crate) seconds: u64,
    /// Multiply the number of keys, watchers, resources, containers, routes and DNS names
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=10))]
    pub(crate) scale: u8,
    /// Hosts in the cases fleet-3 and fleet-50
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u8).range(3..=200), conflicts_with = "json")]
    pub(crate) hosts: u8,
    /// The etcd to compare with
    #[arg(long, value_name = "PROGRAM", default_value = "etcd")]
    pub(crate) etcd: PathBuf,
    /// The consul-template to compare with
    #[arg(long, value_name = "PROGRAM", default_value = "consul-template")]
    pub(crate) consul_template: PathBuf,
    /// The muster to measure
    #[arg(long, value_name = "PROGRAM", default_value = "target/release/muster")]
    pub(crate) muster: PathBuf,
    /// The original registrator, for start-to-answer; needs an etcd with the v2 API (up to 3.5)
    #[arg(long, value_name = "PROGRAM", requires = "confd")]
    pub(crate) registrator: Option<PathBuf>,
    /// The original confd, for start-to-answer; it must speak the v2 API (up to 0.16)
    #[arg(long, value_name = "PROGRAM", requires = "registrator")]
    pub(crate) confd: Option<PathBuf>,
    /// A folder on the disk to measure
    #[arg(long, value_name = "FOLDER", default_value = "target/bench")]
    pub(crate) data_dir: PathBuf,
    /// Save the figures of every round in this file; cases that do not run keep theirs
    #[arg(long, value_name = "FILE", conflicts_with = "scale")]
    pub(crate) json: Option<PathBuf>,
    /// Replace the generated tables in this Markdown file
    #[arg(long, value_name = "FILE")]
    pub(crate) document: Option<PathBuf>,
}

impl Args {
    pub(crate) fn selects<F>(&self, case: &Case<F>) -> bool {
        (self.cases.is_empty() && case.by_default)
            || self.cases.iter().any(|name| name == case.name)
    }
}

fn case_names() -> PossibleValuesParser {
    let stores = CASES.iter().map(|case| (case.name, case.about));
    stores
        .chain(PROXY_CASES.iter().map(|case| (case.name, case.about)))
        .chain(TEMPLATE_CASES.iter().map(|case| (case.name, case.about)))
        .chain(FLEET_CASES.iter().map(|case| (case.name, case.about)))
        .map(|(name, about)| PossibleValue::new(name).help(about))
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cases_are_selected_by_name() {
        for case in CASES {
            let args = Args::parse_from(["bench", "--case", case.name]);
            assert_eq!(CASES.iter().filter(|case| args.selects(case)).count(), 1);
            assert_eq!(Args::parse_from(["bench"]).selects(case), case.by_default);
        }
        assert!(Args::try_parse_from(["bench", "--case", "unknown"]).is_err());
    }
}
