//! Why a source of keys cannot be read.
//! confd's other backends use the same categories as the store.

use crate::failure::Class;

/// The error categories that `/status` and the metrics report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The connection failed, or closed before the response was complete.
    Unreachable,
    /// The client lacks read permission.
    Refused,
    /// The source leaves out keys that the client may not read.
    Hidden,
    /// The result is empty, and the source does not confirm that the client could see existing keys.
    Unconfirmed,
    /// The source is temporarily unavailable: sealed, on standby, without a leader, or rate limiting.
    Busy,
    /// The response violates the source's API, such as a proxy's error page or an undecodable value.
    Invalid,
}

impl Reason {
    pub const ALL: [Self; 6] = [
        Self::Unreachable,
        Self::Refused,
        Self::Hidden,
        Self::Unconfirmed,
        Self::Busy,
        Self::Invalid,
    ];

    /// The label in `/status` and the metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Refused => "refused",
            Self::Hidden => "hidden",
            Self::Unconfirmed => "unconfirmed",
            Self::Busy => "busy",
            Self::Invalid => "invalid",
        }
    }
}

impl From<Class> for Reason {
    fn from(class: Class) -> Self {
        match class {
            Class::Forbidden => Self::Refused,
            Class::Busy => Self::Busy,
            Class::Refused | Class::LeaseGone => Self::Invalid,
            Class::Unreachable => Self::Unreachable,
        }
    }
}
