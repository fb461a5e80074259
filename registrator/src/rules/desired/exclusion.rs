//! The reasons to leave out a whole container or a port
//! before any address is looked for.

use super::SkipReason;
use crate::rules::container::{Container, NetworkMode, Run};
use crate::rules::labels::PortLabels;
use crate::rules::scheme::Scheme;
use crate::rules::template::{Filter, TemplateContext};

/// Selects the containers and ports to register.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admission {
    /// Only containers with the label `muster.enable=true`.
    pub opt_in: bool,
    /// Only ports with an explicit service name.
    pub explicit: bool,
    /// Only containers that match this filter.
    pub filter: Option<Filter>,
    /// Label whose value is the address of a container's services.
    pub address_label: Option<String>,
}

impl Admission {
    pub(crate) fn admits(&self, container: &Container, node: &str) -> bool {
        let (scheme, subject) = (
            Scheme::new(&container.labels),
            TemplateContext::new(container, node),
        );
        exclusion_reason(self, &scheme, &subject).is_none()
    }
}

/// Returns the reason if the container is excluded.
pub(super) fn exclusion_reason(
    admission: &Admission,
    scheme: &Scheme,
    subject: &TemplateContext,
) -> Option<SkipReason> {
    match scheme.enable {
        Some(false) => return Some("its label muster.enable is false".to_owned().into()),
        None if admission.opt_in => {
            let text = "it has no label muster.enable=true, which --opt-in requires";
            return Some(text.to_owned().into());
        }
        Some(true) | None => {}
    }
    let filter = admission.filter.as_ref()?;
    match filter.matches(subject) {
        Ok(true) => None,
        Ok(false) => Some(SkipReason::Excluded(format!(
            "it does not match the filter {}",
            filter.text()
        ))),
        Err(reason) => Some(SkipReason::Invalid(format!(
            "the filter {} cannot be applied: {reason}",
            filter.text()
        ))),
    }
}

/// Returns the reason if the port is excluded.
pub(super) fn port_exclusion_reason(
    settings: &PortLabels,
    admission: &Admission,
) -> Option<String> {
    if let Some(label) = &settings.ignore {
        return Some(format!("{label} is set"));
    }
    (admission.explicit && settings.name.is_none())
        .then(|| "it has no service name, which --explicit requires".to_owned())
}

/// Why the container cannot serve at all, if so.
pub(super) fn not_serving_reason(container: &Container) -> Option<String> {
    if container.is_one_off() {
        return Some(
            "it is a one-off container of `docker compose run`, or of a Compose hook".to_owned(),
        );
    }
    match (container.run, &container.network_mode) {
        (Run::Stopped, _) => Some(match &container.setup.exit {
            Some(exit) if exit.status != 0 => {
                format!("it does not run; it has exited with status {}", exit.status)
            }
            _ => "it does not run".to_owned(),
        }),
        (Run::Restarting, _) => Some("it waits to be restarted".to_owned()),
        (Run::Paused, _) => Some("it is paused".to_owned()),
        (Run::Running, NetworkMode::None) => Some("it has no network".to_owned()),
        (Run::Running, NetworkMode::Container(owner)) => Some(format!(
            "it shares the network of container {owner}, which does not run"
        )),
        (Run::Running, NetworkMode::Own | NetworkMode::Host) => None,
    }
}
