//! The store's entries in `muster reference`, besides clap's flags: routes, methods, configuration groups and metrics.
//! They are generated from the tables that serve requests.

use crate::clients::grpc::method::Method;
use crate::clients::http;
use crate::config::{file, ignored_flags};

/// Returns (kind, text) pairs.
#[must_use]
pub fn entries() -> Vec<(&'static str, String)> {
    let methods = Method::ALL.iter();
    let methods = methods.map(|method| format!("grpc /{}/{}", method.service(), method.name()));
    let routes = http::routes().into_iter().chain(methods);
    let groups = file::groups().into_iter();
    let former = ignored_flags::DEPRECATED.iter();
    let metrics = http::metrics::names().into_iter();
    routes
        .map(|route| ("route", format!("store {route}")))
        .chain(groups.map(|key| ("key", format!("store.yaml {key}"))))
        .chain(former.map(|flag| ("flag", format!("muster store --{flag}="))))
        .chain(metrics.map(|name| ("metric", format!("store {name}"))))
        .collect()
}
