//! Two proxies between clients and a cluster, with etcd's flags. `gateway.rs` forwards TCP connections without
//! inspecting them. `grpc.rs` proxies gRPC calls, using the pure modules `watch.rs`, `keep_alive.rs`, `cache.rs` and
//! `namespace.rs`. Both share `clients.rs` (listener), `upstream.rs` (endpoints and TLS) and `outcome.rs` (errors and
//! signals).

mod cache;
mod clients;
mod gateway;
mod grpc;
mod keep_alive;
mod namespace;
mod outcome;
mod upstream;
mod watch;

use std::ffi::OsString;
use std::future::Future;
use std::process::ExitCode;

use agent::Failure;
use clap::{CommandFactory as _, Parser};

/// Runs `etcd gateway` with the remaining arguments. Needs a runtime with I/O and timers.
pub async fn gateway(args: Vec<OsString>) -> ExitCode {
    run(args, gateway::run).await
}

/// Like [`gateway()`], for `etcd grpc-proxy`.
pub async fn grpc_proxy(args: Vec<OsString>) -> ExitCode {
    run(args, grpc::run).await
}

/// Returns the clap definition of the gateway.
#[must_use]
pub fn gateway_declared() -> clap::Command {
    gateway::Cli::command()
}

/// Returns the clap definition of the gRPC proxy.
#[must_use]
pub fn grpc_proxy_declared() -> clap::Command {
    grpc::Cli::command()
}

/// The gRPC proxy's routes and metrics, for `muster reference`.
#[must_use]
pub fn entries() -> Vec<(&'static str, String)> {
    grpc::entries()
}

async fn run<C: Parser, F: Future<Output = Result<ExitCode, Failure>>>(
    args: Vec<OsString>,
    serve: impl FnOnce(C) -> F,
) -> ExitCode {
    let cli: C = match syntax::flags::read(args, C::command(), &[]) {
        Ok(cli) => cli,
        Err(error) => {
            // clap reports `--help` as an error too, and picks the right stream and exit status.
            return agent::output::status_after(error.print(), error.exit_code());
        }
    };
    match serve(cli).await {
        Ok(status) => status,
        Err(outcome) => outcome.report(),
    }
}

#[cfg(test)]
mod tests {
    /// As etcd's commands take theirs: before the command, twice, or with an empty value.
    #[test]
    fn flags_are_accepted_at_any_position() {
        for line in [
            "--endpoints=h:1 start",
            "--endpoints h:1 start --endpoints=i:2 --listen-addr= --listen-addr a:1",
            "start --discovery-srv  --endpoints a:1",
        ] {
            let args = line.split(' ').map(Into::into);
            let read =
                syntax::flags::read::<super::gateway::Cli>(args, super::gateway_declared(), &[]);
            assert!(read.is_ok(), "{line}: {}", read.unwrap_err());
        }
    }

    #[test]
    fn the_command_lines_are_well_formed() {
        super::gateway_declared().debug_assert();
        super::grpc_proxy_declared().debug_assert();
    }
}
