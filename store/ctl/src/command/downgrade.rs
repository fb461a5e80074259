//! `downgrade validate`, `enable` and `cancel`.
//! The server validates the target version.

use clap::Subcommand;
use store_proto::etcdserverpb::DowngradeRequest;
use store_proto::etcdserverpb::downgrade_request::DowngradeAction;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;

use super::with_timeout;
use crate::connect::connect;
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{CommandOutput, Printer};

/// Downgrade subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Downgrade {
    /// Check whether the cluster can be downgraded to a version
    Validate { args: Vec<String> },
    /// Start a downgrade
    Enable { args: Vec<String> },
    /// Cancel the downgrade in progress
    Cancel { args: Vec<String> },
}

impl Downgrade {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let (args, action, label) = match &self {
            Self::Validate { args } => (args, DowngradeAction::Validate, "validate"),
            Self::Enable { args } => (args, DowngradeAction::Enable, "enable"),
            Self::Cancel { args } => (args, DowngradeAction::Cancel, "cancel"),
        };
        let version = match (args.as_slice(), action) {
            ([], DowngradeAction::Cancel) => String::new(),
            ([version], DowngradeAction::Validate | DowngradeAction::Enable) => version.clone(),
            ([], _) => {
                return Err(Failure::bad_arguments("TARGET_VERSION not provided"));
            }
            _ => return Err(Failure::bad_arguments("too many arguments")),
        };
        let request = DowngradeRequest {
            action: action.into(),
            version,
        };
        let mut client = MaintenanceClient::new(connect(globals).await?);
        let done = with_timeout(globals, client.downgrade(request)).await?;
        let line = format!(
            "Downgrade {label} success, cluster version {}",
            done.version
        );
        printer.print(&CommandOutput::done(done.header, line))
    }
}
