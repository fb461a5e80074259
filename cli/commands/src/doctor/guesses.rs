//! Shows the registrator's warnings about this host's containers. A guess may be right,
//! so they are notes, also with `--strict`, and never notify.

use std::collections::BTreeSet;

use store_ctl::flags::Globals;
use verdict::Finding;

/// Returns the `guessed_ports` of all hosts first. Adds nothing without an engine or its registrator.
pub(super) async fn check(
    docker_host: &str,
    globals: &Globals,
    guessed_ports: BTreeSet<Finding>,
) -> Vec<Finding> {
    let mut connection = globals.connection.clone();
    connection.endpoints.clone_from(&globals.endpoints);
    let flags = registrator::Args {
        docker_host: Some(docker_host.to_owned()),
        connection,
        ..registrator::Args::default()
    };
    let services = guessed_ports.iter().map(|finding| finding.service.clone());
    let services: Vec<String> = services.collect();
    let warnings = Box::pin(registrator::warnings_of_host(&flags, &services)).await;
    let warnings = warnings.into_iter();
    let notes = warnings.map(|warning| Finding::note("containers", warning));
    guessed_ports.into_iter().chain(notes).collect()
}
