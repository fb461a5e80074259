//! The DNS server's routes and metrics for `muster reference`.
//! Its flags come from the clap declarations.

use crate::api::ROUTES;
use crate::counts::Counts;
use crate::metrics::metrics;
use crate::status::Status;

/// Returns (kind, text) pairs.
#[must_use]
pub fn entries() -> Vec<(&'static str, String)> {
    let routes = ROUTES.map(|path| ("route", format!("dns GET {path}")));
    let page = metrics(&Status::default(), &Counts::default(), None);
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let names = types.filter_map(|line| line.split(' ').next());
    let metrics = names.map(|name| ("metric", format!("dns {name}")));
    routes.into_iter().chain(metrics).collect()
}
