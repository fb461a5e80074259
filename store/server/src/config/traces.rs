//! The distributed tracing flags and their validation.
//! `clients/spans.rs` creates and exports the spans.

use clap::Args;
use transport::dial::Target;

use super::args::go_bool;
use super::error::ConfigError;

/// The sampling rate is given per million requests.
const MILLION: i64 = 1_000_000;

/// Tracing flags.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Tracing")]
pub struct TracesArgs {
    /// Send a span for each request to a collector (OTLP over gRPC)
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool)]
    pub enable_distributed_tracing: bool,

    /// Address of the collector
    #[arg(long, value_name = "HOST:PORT", default_value = "localhost:4317")]
    pub distributed_tracing_address: String,

    /// Service name in traces; use the same on all members
    #[arg(long, value_name = "NAME", default_value = "etcd")]
    pub distributed_tracing_service_name: String,

    /// Instance id of this member in traces; omitted if empty
    #[arg(long, value_name = "ID", default_value = "")]
    pub distributed_tracing_instance_id: String,

    /// Samples per million requests without a parent trace. Other requests follow their parent's sampling decision
    #[arg(long, value_name = "REQUESTS", default_value_t = 0,
          value_parser = clap::value_parser!(u32).range(..=MILLION))]
    pub distributed_tracing_sampling_rate: u32,
}

/// Validated tracing settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traces {
    /// URL of the collector.
    pub collector: String,
    /// See `--distributed-tracing-service-name`.
    pub service: String,
    /// See `--distributed-tracing-instance-id`.
    pub instance: String,
    /// See `--distributed-tracing-sampling-rate`.
    pub per_million: u32,
}

impl TracesArgs {
    pub(super) fn validate(&self) -> Result<Option<Traces>, ConfigError> {
        if !self.enable_distributed_tracing {
            return Ok(None);
        }
        let address = &self.distributed_tracing_address;
        let bad = |reason| ConfigError::BadUrl {
            flag: "distributed-tracing-address",
            url: address.clone(),
            reason,
        };
        let target = Target::parse(address).map_err(|error| match error {
            transport::dial::BadUrl::Scheme => bad("the scheme is not http"),
            transport::dial::BadUrl::NoPort => bad("it has no port"),
            transport::dial::BadUrl::Port => bad("the port is not a number below 65536"),
        })?;
        if target.secure == Some(true) {
            return Err(bad("spans are exported without TLS, as in etcd"));
        }
        Ok(Some(Traces {
            collector: format!("http://{}", target.authority),
            service: self.distributed_tracing_service_name.clone(),
            instance: self.distributed_tracing_instance_id.clone(),
            per_million: self.distributed_tracing_sampling_rate,
        }))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::args::Args;

    #[test]
    fn the_collector_is_a_host_and_a_port() {
        let mut args = Args::defaults().traces;
        assert_eq!(args.validate(), Ok(None));
        args.enable_distributed_tracing = true;
        let traces = args.validate().unwrap().unwrap();
        assert_eq!(traces.collector, "http://localhost:4317");
        assert_eq!((traces.service.as_str(), traces.per_million), ("etcd", 0));
        for (address, expected) in [
            ("collector", "it has no port"),
            ("collector:x", "the port is not a number"),
            ("https://collector:4317", "without TLS"),
            ("grpc://collector:4317", "the scheme is not http"),
        ] {
            args.distributed_tracing_address = address.to_owned();
            let error = args.validate().unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
            assert!(error.hint().is_some(), "{error}");
        }
    }
}
