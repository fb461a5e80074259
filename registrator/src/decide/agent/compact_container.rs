//! The last inspection of a container in compact form. Frequently read fields are kept as they are; the rest is
//! serialized until the next evaluation.

use super::profile::Profile;
use crate::rules::container::{Container, Health, Run};

/// Compact form of [`Container`].
#[derive(Clone, Debug)]
pub(super) struct CompactContainer {
    pub(super) run: Run,
    pub(super) health: Option<Health>,
    pub(super) started_nanos: Option<i64>,
    pub(super) stop_signal: i32,
    pub(super) stop_timeout_seconds: u64,
    pub(super) profile: Profile,
    /// The whole container in postcard encoding: one allocation instead of three per label. Never leaves the process.
    packed: Box<[u8]>,
}

impl CompactContainer {
    pub(super) fn new(container: &Container) -> Self {
        Self {
            run: container.run,
            health: container.health,
            started_nanos: container.started_nanos,
            stop_signal: container.stop_signal,
            stop_timeout_seconds: container.stop_timeout_seconds,
            profile: Profile::new(container),
            // Serializing strings, numbers and maps cannot fail.
            packed: postcard::to_vec(container).unwrap_or_default().into(),
        }
    }

    /// Unpacks the container. Never `None` in practice, because this process packed it.
    pub(super) fn container(&self) -> Option<Container> {
        let container: Container = postcard::from_bytes(&self.packed).ok()?;
        Some(Container {
            health: self.health,
            ..container
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::decide::agent::tests::web;
    use crate::rules::container::{Binding, NetworkMode, Port};

    #[test]
    fn a_compact_container_expands_to_the_original() {
        let mut container = web("a", 1_000);
        let mut odd = container.clone();
        odd.env = vec!["PATH=/bin".into(), "no equals sign".into(), String::new()];
        odd.labels.insert("schlüssel".into(), "ü\u{0}".into());
        odd.network_mode = NetworkMode::Container("b".into());
        odd.listening = Some(BTreeSet::from([Port::parse("53/udp").unwrap()]));
        odd.networks[0].v6 = Some("fd00::2".parse().unwrap());
        let addresses = ["0.0.0.0", "::"].map(|text| text.parse().unwrap());
        let bindings = addresses.map(|address| Binding {
            address,
            port: 8_080,
        });
        let port = Port::parse("80").unwrap();
        odd.published.insert(port, bindings.into());
        odd.started_nanos = None;
        for container in [&container, &odd] {
            assert_eq!(
                CompactContainer::new(container).container().as_ref(),
                Some(container)
            );
        }
        let mut seen = CompactContainer::new(&container);
        seen.health = Some(Health::Starting);
        container.health = Some(Health::Starting);
        assert_eq!(seen.container(), Some(container));
    }
}
