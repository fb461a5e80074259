//! Sends an update's test requests to the old version, so that the plan can say whether they would show a bad version.

use agent::Failure;
use catalog::agent::Protocol;
use catalog::record::State;

use crate::deploy::access::context::Context;
use crate::deploy::decide::plan::steps::{Action, Step};
use crate::deploy::decide::test_request;
use crate::prober::measure;

/// The lines for this step. A service that is not served, and names no request, gets none.
pub(super) async fn describe(context: &Context<'_>, step: &Step) -> Result<Vec<String>, Failure> {
    let service = &context.project.services[&step.name];
    let is_tested = matches!(step.action, Action::Update(_)) && service.is_monitored();
    let old = step
        .old
        .first()
        .filter(|old| is_tested && context.is_tested(old));
    let Some(old) = old else {
        return Ok(Vec::new());
    };
    let forecast = context.node.forecast(old.id()).await;
    let forecast = forecast.map_err(Failure::new)?;
    // An unhealthy container has no records, and any version is better.
    let Some(records) = forecast
        .filter(|forecast| forecast.health != State::Down)
        .map(|forecast| forecast.records)
    else {
        return Ok(Vec::new());
    };
    let targets = context.targets(old, &records);
    if targets.is_empty() && service.test.is_some() {
        return Ok(vec!["warning: x-muster has no effect, because it has no registered TCP port; declare its port with `expose`, and label it with muster.name".to_owned()]);
    }
    let has_route = records.values().any(|record| !record.routes.is_empty());
    // Its routes are redirects or HTTP/2, and the proxy counts their responses.
    if targets.is_empty() && (has_route || records.is_empty()) {
        return Ok(Vec::new());
    }
    let mut stated = records
        .keys()
        .filter_map(|key| context.served.stated_protocol(key));
    let is_http = stated.all(|protocol| matches!(protocol, Protocol::Http | Protocol::Https));
    Ok(test_request::describe(
        &measure(targets).await,
        has_route,
        is_http,
    ))
}
