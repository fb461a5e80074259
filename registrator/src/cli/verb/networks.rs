//! For `muster explain`: finds an instance on this host whose address is on a network
//! that the host itself cannot reach.

use std::net::IpAddr;

use catalog::table::ServedRoute;
use verdict::trace::Trace;

use super::inspector::Inspector;
use crate::rules::address::isolating_driver;
use crate::rules::container::Container;
use crate::settings::config::Config;

/// Adds a step for the first such instance.
pub(super) async fn trace(
    trace: &mut Trace,
    config: &Config,
    served: &ServedRoute<'_>,
) -> Option<()> {
    let engine = Inspector::new(config).await.ok()?.engine;
    for record in &served.instances {
        if let Some(known) = &record.container
            && let Ok(Some(mut container)) = engine.inspect_now(&known.id).await
            && engine.read_drivers(&mut container).await.is_ok()
            && let Some((text, hint)) = fault(&container, record.address)
        {
            return trace.fail("network", text, hint);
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
