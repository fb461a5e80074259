//! Grants: the sockets for the `store` and for `services`, `muster link`, and the examples with real `containers`.

pub(crate) mod containers;
mod external_store;
mod link_ends;
pub(crate) mod services;
pub(crate) mod store;
