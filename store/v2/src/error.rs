//! Errors of the v2 API.
//! Codes, messages and HTTP statuses are those of etcd 2, because clients compare them.

use serde_json::json;

/// etcd 2's `errorCode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    KeyNotFound = 100,
    /// `prevValue` or `prevIndex` does not match.
    TestFailed = 101,
    /// The path is a directory.
    NotFile = 102,
    /// An ancestor of the path is a file.
    NotDir = 104,
    NodeExists = 105,
    /// `/` cannot be changed.
    RootReadOnly = 107,
    DirNotEmpty = 108,
    Unauthorized = 110,
    /// `prevValue` is empty.
    PrevValueRequired = 201,
    TtlNotANumber = 202,
    IndexNotANumber = 203,
    InvalidField = 209,
    InvalidForm = 210,
    /// A refresh request has a value.
    RefreshValue = 211,
    /// A refresh request has no TTL.
    RefreshTtlRequired = 212,
    /// The store failed to execute the request.
    RaftInternal = 300,
    /// There is no leader.
    DuringLeaderElect = 301,
    /// History was compacted.
    EventIndexCleared = 401,
}

impl Code {
    /// etcd 2's text.
    #[must_use]
    pub const fn message(self) -> &'static str {
        match self {
            Self::KeyNotFound => "Key not found",
            Self::TestFailed => "Compare failed",
            Self::NotFile => "Not a file",
            Self::NotDir => "Not a directory",
            Self::NodeExists => "Key already exists",
            Self::RootReadOnly => "Root is read only",
            Self::DirNotEmpty => "Directory not empty",
            Self::Unauthorized => "The request requires user authentication",
            Self::PrevValueRequired => "PrevValue is Required in POST form",
            Self::TtlNotANumber => "The given TTL in POST form is not a number",
            Self::IndexNotANumber => "The given index in POST form is not a number",
            Self::InvalidField => "Invalid field",
            Self::InvalidForm => "Invalid POST form",
            Self::RefreshValue => "Value provided on refresh",
            Self::RefreshTtlRequired => "A TTL must be provided on refresh",
            Self::RaftInternal => "Raft Internal Error",
            Self::DuringLeaderElect => "During Leader Election",
            Self::EventIndexCleared => "The event in requested index is outdated and cleared",
        }
    }

    /// Returns the HTTP status. As in etcd 2, the default is 400.
    #[must_use]
    pub const fn status(self) -> u16 {
        match self {
            Self::KeyNotFound => 404,
            Self::NotFile | Self::DirNotEmpty => 403,
            Self::Unauthorized => 401,
            Self::TestFailed | Self::NodeExists => 412,
            Self::RaftInternal | Self::DuringLeaderElect => 500,
            _ => 400,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub code: Code,
    /// The affected key or field; omitted from the response if empty.
    pub cause: String,
    /// The store's index at the time of the error; 0 if the store was not read.
    pub index: i64,
}

impl Error {
    /// Creates an error for a request that failed before the store was read.
    #[must_use]
    pub fn without_index(code: Code, cause: impl Into<String>) -> Self {
        Self {
            code,
            cause: cause.into(),
            index: 0,
        }
    }

    /// Returns the response body.
    #[must_use]
    pub fn json(&self) -> String {
        let mut body = json!({ "errorCode": self.code as i32, "message": self.code.message() });
        if !self.cause.is_empty() {
            body["cause"] = self.cause.clone().into();
        }
        body["index"] = self.index.into();
        crate::node::line(&body)
    }
}
