//! Output formats, one file each. A format renders an [`CommandOutput`] to bytes or reports that it does not support it. This
//! module never contacts a store.

mod fields;
mod json;
mod protobuf;
mod simple;
mod table;

use std::io::Write as _;

pub(crate) use gotemplate::quote as quoted;
use store_proto::etcdserverpb::{
    AlarmResponse, AuthRoleGetResponse, AuthRoleListResponse, AuthStatusResponse,
    AuthUserGetResponse, AuthUserListResponse, CompactionResponse, DeleteRangeResponse,
    HashKvResponse, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseRevokeResponse, LeaseTimeToLiveResponse, MemberAddResponse, MemberListResponse,
    MemberPromoteResponse, MemberRemoveResponse, MemberUpdateResponse, PutResponse, RangeResponse,
    ResponseHeader, StatusResponse, TxnResponse, WatchResponse,
};

use crate::failure::Failure;
use crate::flags::Globals;

/// The result of a command, ready to print.
pub(crate) enum CommandOutput {
    Range(RangeResponse, RangeStyle),
    Put(PutResponse),
    Delete(DeleteRangeResponse),
    Txn(TxnResponse),
    /// Includes the requested revision, which the response omits.
    Compaction(CompactionResponse, i64),
    Grant(LeaseGrantResponse),
    /// Includes the lease ID.
    Revoke(LeaseRevokeResponse, i64),
    /// The flag is true if the keys were requested.
    TimeToLive(LeaseTimeToLiveResponse, bool),
    KeepAlive(LeaseKeepAliveResponse),
    Leases(LeaseLeasesResponse),
    Members(MemberListResponse),
    /// Includes the new member's name and its peer URLs as typed.
    MemberAdd(MemberAddResponse, String, String),
    /// Includes the member ID.
    MemberRemove(MemberRemoveResponse, u64),
    MemberUpdate(MemberUpdateResponse, u64),
    MemberPromote(MemberPromoteResponse, u64),
    Alarms(AlarmResponse),
    Watch(WatchResponse),
    Health(Vec<Health>),
    Status(Vec<(String, StatusResponse)>),
    Hash(Vec<(String, HashKvResponse)>),
    AuthStatus(AuthStatusResponse),
    /// Includes the role name.
    Role(String, AuthRoleGetResponse),
    Roles(AuthRoleListResponse),
    /// Includes the user name.
    User(String, AuthUserGetResponse),
    Users(AuthUserListResponse),
    /// A response with only a header. The simple format prints a confirmation line.
    Done(Done),
}

pub(crate) struct Done {
    pub(crate) header: Option<ResponseHeader>,
    /// Bytes, because the line may contain keys.
    pub(crate) line: Vec<u8>,
}

impl CommandOutput {
    pub(crate) fn done(header: Option<ResponseHeader>, line: impl Into<Vec<u8>>) -> Self {
        let line = line.into();
        Self::Done(Done { header, line })
    }
}

/// How the simple format shows keys.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RangeStyle {
    pub(crate) values_only: bool,
}

pub(crate) struct Health {
    pub(crate) endpoint: String,
    pub(crate) took: String,
    /// `None` if the endpoint is healthy.
    pub(crate) error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Simple,
    Fields,
    Json,
    Protobuf,
    Table,
}

/// Prints results in the format selected by `--write-out`.
pub struct Printer {
    pub format: Format,
    hex: bool,
}

impl Printer {
    pub(crate) fn new(globals: &Globals) -> Result<Self, Failure> {
        let format = match globals.write_out.as_str() {
            "simple" => Format::Simple,
            "fields" => Format::Fields,
            "json" => Format::Json,
            "protobuf" => Format::Protobuf,
            "table" => Format::Table,
            _ => return Err(Failure::bad_feature("unsupported output format")),
        };
        Ok(Self {
            format,
            hex: globals.hex,
        })
    }

    /// Fails if the format does not support this result or stdout cannot be written.
    pub(crate) fn print(&self, response: &CommandOutput) -> Result<(), Failure> {
        let unsupported =
            |name| Failure::bad_feature(format!("{name} not supported as output format"));
        let bytes = match self.format {
            Format::Simple => simple::render(response, self.hex),
            Format::Fields => fields::render(response, self.hex)
                .ok_or_else(|| unsupported("fields"))?
                .into_bytes(),
            Format::Json => json::render(response, self.hex).into_bytes(),
            Format::Protobuf => {
                protobuf::render(response).ok_or_else(|| unsupported("protobuf"))?
            }
            Format::Table => table::render(response)
                .ok_or_else(|| unsupported("table"))?
                .into_bytes(),
        };
        if let (Format::Simple, CommandOutput::Health(all)) = (self.format, response) {
            let unhealthy = all.iter().filter(|health| health.error.is_some());
            unhealthy.for_each(|health| eprintln!("{}", simple::health_text(health)));
        }
        let mut out = std::io::stdout().lock();
        out.write_all(&bytes)
            .and_then(|()| out.flush())
            .map_err(|cause| Failure::io(format!("write to stdout: {cause}")))
    }
}
