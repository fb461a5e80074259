//! The flags of `muster store` that `muster up` passes on to its embedded store.
//! The store validates them.

use store_server::config::args::Args as StoreArgs;

#[derive(clap::Args, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreFlags {
    /// History that the store keeps: a duration such as 1h or, in revision mode, a number of revisions; 0 keeps all [default:
    /// about 8 MiB; a data folder from version 0.5 or earlier keeps up to 512 MiB]
    #[arg(long, value_name = "RETENTION")]
    auto_compaction_retention: Option<String>,

    /// What that retention counts: periodic (time) or revision [default: periodic]
    #[arg(long, value_name = "MODE")]
    auto_compaction_mode: Option<String>,

    /// The store's quota, as for muster store; use the same value on all members
    #[arg(long, value_name = "BYTES")]
    quota_backend_bytes: Option<i64>,

    /// The largest request, as for muster store; use the same value on all members
    #[arg(long, value_name = "BYTES")]
    max_request_bytes: Option<usize>,

    /// The most connections of the store's clients, as for muster store
    #[arg(long, value_name = "COUNT")]
    max_client_connections: Option<u32>,

    /// Detail of the store's metrics: basic, or extensive to add call durations by method [default: basic]
    #[arg(long = "metrics", value_name = "LEVEL")]
    store_metrics: Option<String>,
}

impl StoreFlags {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The store's defaults, with these flags.
    pub(crate) fn to_args(&self) -> StoreArgs {
        let (own, defaults) = (self.clone(), StoreArgs::defaults());
        StoreArgs {
            auto_compaction_retention: own.auto_compaction_retention,
            auto_compaction_mode: own
                .auto_compaction_mode
                .unwrap_or(defaults.auto_compaction_mode),
            quota_backend_bytes: own
                .quota_backend_bytes
                .unwrap_or(defaults.quota_backend_bytes),
            max_request_bytes: own.max_request_bytes.unwrap_or(defaults.max_request_bytes),
            max_client_connections: own
                .max_client_connections
                .unwrap_or(defaults.max_client_connections),
            metrics: own.store_metrics.unwrap_or(defaults.metrics),
            ..defaults
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    #[test]
    fn the_store_gets_the_flags_that_its_manual_names() {
        let line = "up --quota-backend-bytes 9000 --max-request-bytes 800 --max-client-connections 70 --metrics extensive";
        let command = crate::settings::Args::augment_args(clap::Command::new("up"));
        let flags =
            StoreFlags::from_arg_matches(&command.get_matches_from(line.split(' '))).unwrap();
        let args = flags.to_args();
        let limits = (
            args.quota_backend_bytes,
            args.max_request_bytes,
            args.max_client_connections,
        );
        assert_eq!(
            (limits, args.metrics.as_str()),
            ((9000, 800, 70), "extensive")
        );
        assert!(!flags.is_empty());
    }
}
