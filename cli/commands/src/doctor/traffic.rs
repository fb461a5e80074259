//! Reports the instances whose requests fail. Other checks report a store or a host that does not answer, so figures that
//! are missing give no finding.

use store_ctl::flags::Globals;

use super::finding::Finding;

pub(super) async fn check(globals: &Globals) -> Vec<Finding> {
    let problems = crate::traffic::problems(globals).await.into_iter();
    problems
        .map(|(problem, hint)| Finding::warning("traffic", problem, hint))
        .collect()
}
