//! For `muster explain`: finds an instance on this host whose address is on a network
//! that its proxy cannot reach.

use std::net::IpAddr;

use catalog::table::ServedRoute;
use verdict::trace::Trace;

use super::advice::Advisor;
use super::inspector::Inspector;
use crate::rules::address::isolating_driver;
use crate::rules::container::Container;
use crate::settings::config::Config;

/// Adds a step for the first such instance. Otherwise, if `with_warnings`, it notes those of the first instance that has any.
pub(super) async fn trace(
    trace: &mut Trace,
    config: &Config,
    served: &ServedRoute<'_>,
    with_warnings: bool,
) -> Option<()> {
    let inspector = Inspector::new(config).await.ok()?;
    let (engine, mut local) = (&inspector.engine, Vec::new());
    for record in &served.instances {
        if let Some(known) = &record.container
            && let Ok(Some(mut container)) = engine.inspect_now(&known.id).await
            && engine.read_drivers(&mut container).await.is_ok()
        {
            if let Some((text, hint)) = fault(&container, record.address) {
                return trace.fail("network", text, hint);
            }
            local.push(container);
        }
    }
    if with_warnings && !local.is_empty() {
        let advisor = Advisor::new(config, &inspector).await;
        // The step `port` has compared the listeners.
        let of = |container: &Container| advisor.warnings_with(container, None);
        let container = local.iter().find(|container| !of(container).is_empty())?;
        for warning in of(container) {
            trace.note("container", format!("{}: {warning}", container.name));
        }
    }
    Some(())
}

/// Returns the cause and a hint.
fn fault(container: &Container, address: IpAddr) -> Option<(String, String)> {
    let network = container.networks.iter().find(|network| {
        network.v4.map(IpAddr::V4) == Some(address) || network.v6.map(IpAddr::V6) == Some(address)
    })?;
    let text = format!(
        "{} is registered on the {} network {}, which a proxy on its host cannot reach",
        container.name,
        isolating_driver(network)?,
        network.name
    );
    let mut networks = container.networks.iter();
    let hint = match networks.find(|one| one.driver.as_deref() == Some("bridge")) {
        Some(bridge) => format!("set its label muster.network={}", bridge.name),
        None => "also connect it to a bridge network".to_owned(),
    };
    Some((text, hint))
}
