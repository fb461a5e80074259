//! Alarms: `alarm list` and `alarm disarm`.
//! Disarming lists the active alarms and deactivates each one.

use clap::Subcommand;
use store_proto::etcdserverpb::alarm_request::AlarmAction;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::{AlarmRequest, AlarmResponse};

use super::with_timeout;
use crate::connect::connect;
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{CommandOutput, Printer};

/// Alarm subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Alarm {
    /// List all alarms
    List { args: Vec<String> },
    /// Disarm all alarms
    Disarm { args: Vec<String> },
}

impl Alarm {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let (args, name) = match &self {
            Self::List { args } => (args, "list"),
            Self::Disarm { args } => (args, "disarm"),
        };
        if !args.is_empty() {
            return Err(Failure::bad_arguments(format!(
                "alarm {name} command accepts no arguments"
            )));
        }
        let mut client = MaintenanceClient::new(connect(globals).await?);
        let all = AlarmRequest {
            action: AlarmAction::Get.into(),
            ..AlarmRequest::default()
        };
        let mut alarms = with_timeout(globals, client.alarm(all)).await?;
        if name == "disarm" {
            let active = std::mem::take(&mut alarms).alarms;
            alarms = AlarmResponse::default();
            for alarm in active {
                let request = AlarmRequest {
                    action: AlarmAction::Deactivate.into(),
                    member_id: alarm.member_id,
                    alarm: alarm.alarm,
                };
                alarms
                    .alarms
                    .extend(with_timeout(globals, client.alarm(request)).await?.alarms);
            }
        }
        printer.print(&CommandOutput::Alarms(alarms))
    }
}
