//! `move-leader`: transfers leadership to another member.
//! The current leader must be one of the configured endpoints.

use clap::Args;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::{MoveLeaderRequest, StatusRequest};

use super::with_timeout;
use crate::connect::to_endpoints;
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{CommandOutput, Printer};

/// `move-leader MEMBER`
#[derive(Debug, Args)]
pub(crate) struct MoveLeader {
    args: Vec<String>,
}

impl MoveLeader {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let [member] = self.args.as_slice() else {
            return Err(Failure::bad_arguments(
                "move-leader command needs 1 argument",
            ));
        };
        let target_id = u64::from_str_radix(member, 16).map_err(|_| {
            Failure::bad_arguments(format!(
                "strconv.ParseUint: parsing {member:?}: invalid syntax"
            ))
        })?;
        // The request must go to the leader.
        for endpoint in &globals.endpoints {
            let connection = to_endpoints(std::slice::from_ref(endpoint), globals).await?;
            let mut client = MaintenanceClient::new(connection);
            let status = with_timeout(globals, client.status(StatusRequest {})).await?;
            if status.leader != status.header.unwrap_or_default().member_id {
                continue;
            }
            let request = MoveLeaderRequest { target_id };
            let done = with_timeout(globals, client.move_leader(request)).await?;
            let line = format!(
                "Leadership transferred from {:x} to {target_id:x}",
                status.leader
            );
            return printer.print(&CommandOutput::done(done.header, line));
        }
        Err(Failure::bad_arguments(format!(
            "no leader endpoint given at [{}]",
            globals.endpoints.join(" ")
        )))
    }
}
