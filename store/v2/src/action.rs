//! The actions of the v2 API.
//! Each request, response and watch event has one.

use crate::params::{Params, Verb};

/// The operation on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Get,
    Set,
    Create,
    Update,
    CompareAndSwap,
    Delete,
    CompareAndDelete,
    Expire,
}

impl Action {
    /// Returns the action that a request asks for.
    #[must_use]
    pub const fn of(params: &Params) -> Self {
        let conditional = params.prev_index > 0 || params.prev_value.is_some();
        match (params.verb, params.prev_exist) {
            (Verb::Get, _) => Self::Get,
            (Verb::Delete, _) if conditional => Self::CompareAndDelete,
            (Verb::Delete, _) => Self::Delete,
            (Verb::Post, _) | (Verb::Put, Some(false)) => Self::Create,
            (Verb::Put, _) if conditional => Self::CompareAndSwap,
            (Verb::Put, Some(true)) => Self::Update,
            (Verb::Put, None) => Self::Set,
        }
    }

    /// Returns the name in responses.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Create => "create",
            Self::Update => "update",
            Self::CompareAndSwap => "compareAndSwap",
            Self::Delete => "delete",
            Self::CompareAndDelete => "compareAndDelete",
            Self::Expire => "expire",
        }
    }
}
