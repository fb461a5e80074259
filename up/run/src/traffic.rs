//! The failing traffic on the board. It is that of this host's proxy: asking the other front ends would cost each host a
//! connection to every other one each second.

use catalog::traffic::{Query, Summary};

use crate::board::Problem;

/// The messages have no figures, because each new text is printed as a new problem.
pub(super) fn problems() -> Vec<Problem> {
    let query = Query::of_errors();
    let summary = Summary::new(
        &query,
        [(String::new(), Ok(proxy::traffic::sample(&query)))].into(),
    );
    let mut problems = Vec::new();
    for route in &summary.routes {
        for (one, _) in route.problems() {
            let place = one.instance.as_ref().map_or_else(
                || "and reach no instance".to_owned(),
                |one| format!("at {one}"),
            );
            problems.push(Problem {
                message: cli::printable(&format!(
                    "requests for {} fail with 5xx {place}",
                    route.route
                )),
                hint: Some(cli::printable(&format!(
                    "{}; `muster traffic` has the figures",
                    one.hint()
                ))),
            });
        }
    }
    problems
}
