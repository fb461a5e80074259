//! Authentication: `auth enable`, `disable` and `status`.
//! Also provides the auth client for `user.rs` and `role.rs`.

use clap::Subcommand;
use store_proto::error::EtcdError;
use store_proto::etcdserverpb::auth_client::AuthClient;
use store_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest,
    AuthUserGrantRoleRequest,
};

use super::with_timeout;
use crate::connect::{Connection, connect};
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{CommandOutput, Printer};

/// Authentication subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Auth {
    /// Enable authentication
    Enable { args: Vec<String> },
    /// Disable authentication
    Disable { args: Vec<String> },
    /// Show whether authentication is enabled
    Status { args: Vec<String> },
}

pub(super) async fn client(globals: &Globals) -> Result<AuthClient<Connection>, Failure> {
    Ok(AuthClient::new(connect(globals).await?))
}

impl Auth {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let (args, name) = match &self {
            Self::Enable { args } => (args, "enable"),
            Self::Disable { args } => (args, "disable"),
            Self::Status { args } => (args, "status"),
        };
        if !args.is_empty() {
            return Err(Failure::bad_arguments(format!(
                "auth {name} command does not accept any arguments"
            )));
        }
        let mut client = client(globals).await?;
        match self {
            Self::Enable { .. } => {
                let enabled = with_timeout(globals, client.auth_enable(AuthEnableRequest {})).await;
                match enabled {
                    // Like etcdctl, create the root role and grant it to the root user.
                    Err(failure) if failure.is(EtcdError::RootRoleMissing) => {
                        let (name, user) = ("root".to_owned(), "root".to_owned());
                        let role = AuthRoleAddRequest { name };
                        with_timeout(globals, client.role_add(role)).await?;
                        let role = "root".to_owned();
                        let grant = AuthUserGrantRoleRequest { user, role };
                        with_timeout(globals, client.user_grant_role(grant)).await?;
                        with_timeout(globals, client.auth_enable(AuthEnableRequest {})).await?;
                    }
                    enabled => drop(enabled?),
                }
                println!("Authentication Enabled");
                Ok(())
            }
            Self::Disable { .. } => {
                with_timeout(globals, client.auth_disable(AuthDisableRequest {})).await?;
                println!("Authentication Disabled");
                Ok(())
            }
            Self::Status { .. } => {
                let status =
                    with_timeout(globals, client.auth_status(AuthStatusRequest {})).await?;
                printer.print(&CommandOutput::AuthStatus(status))
            }
        }
    }
}
