//! Authentication: `auth enable`, `disable` and `status`.

use clap::Subcommand;
use store_proto::etcdserverpb::auth_client::AuthClient;
use store_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest,
    AuthUserGrantRoleRequest,
};

use super::in_time;
use crate::connect::{Connection, connect};
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{Answer, Printer};

/// The error returned while the user root lacks the role root.
const NO_ROOT_ROLE: &str = "etcdserver: root user does not have root role";

/// Authentication subcommands.
#[derive(Debug, Subcommand)]
pub enum Auth {
    /// Enable authentication
    Enable { words: Vec<String> },
    /// Disable authentication
    Disable { words: Vec<String> },
    /// Show whether authentication is enabled
    Status { words: Vec<String> },
}

pub(super) async fn client(globals: &Globals) -> Result<AuthClient<Connection>, Failure> {
    Ok(AuthClient::new(connect(globals).await?))
}

impl Auth {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let (words, name) = match &self {
            Self::Enable { words } => (words, "enable"),
            Self::Disable { words } => (words, "disable"),
            Self::Status { words } => (words, "status"),
        };
        if !words.is_empty() {
            return Err(Failure::bad_arguments(format!(
                "auth {name} command does not accept any arguments"
            )));
        }
        let mut client = client(globals).await?;
        match self {
            Self::Enable { .. } => {
                let enabled = in_time(globals, client.auth_enable(AuthEnableRequest {})).await;
                match enabled {
                    // Like etcdctl, create the root role and grant it to the root user.
                    Err(failure) if failure.to_string() == NO_ROOT_ROLE => {
                        let (name, user) = ("root".to_owned(), "root".to_owned());
                        let role = AuthRoleAddRequest { name };
                        in_time(globals, client.role_add(role)).await?;
                        let role = "root".to_owned();
                        let grant = AuthUserGrantRoleRequest { user, role };
                        in_time(globals, client.user_grant_role(grant)).await?;
                        in_time(globals, client.auth_enable(AuthEnableRequest {})).await?;
                    }
                    enabled => drop(enabled?),
                }
                println!("Authentication Enabled");
                Ok(())
            }
            Self::Disable { .. } => {
                in_time(globals, client.auth_disable(AuthDisableRequest {})).await?;
                println!("Authentication Disabled");
                Ok(())
            }
            Self::Status { .. } => {
                let status = in_time(globals, client.auth_status(AuthStatusRequest {})).await?;
                printer.print(&Answer::AuthStatus(status))
            }
        }
    }
}
