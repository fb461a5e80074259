//! Reports the instances whose requests fail. Other checks report a store or a host that does not answer, so figures that
//! are missing give no finding.

use catalog::traffic::Query;
use store_ctl::flags::Globals;

use super::finding::Finding;
use crate::printable;

pub(super) async fn check(globals: &Globals) -> Vec<Finding> {
    let Ok(link) = store_ctl::connect::link(globals).await else {
        return Vec::new();
    };
    let summary =
        store_client::traffic::read(&link.client().kv_client(), &Query::of_errors()).await;
    let routes = summary.iter().flat_map(|summary| &summary.routes);
    let findings = routes.flat_map(|route| {
        route.problems().map(|(one, problem)| {
            Finding::warning(
                "traffic",
                printable(&format!("{}: {problem}", route.route)),
                printable(&one.hint()),
            )
        })
    });
    findings.collect()
}
