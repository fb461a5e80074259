//! Shows the registrator's warnings about this host's containers. A guess may be right,
//! so they are notes, also with `--strict`, and never notify.

use store_ctl::flags::Globals;
use verdict::Finding;

/// Reports nothing without an engine or its registrator.
pub(super) async fn check(docker_host: &str, globals: &Globals) -> Vec<Finding> {
    let mut connection = globals.connection.clone();
    connection.endpoints.clone_from(&globals.endpoints);
    let flags = registrator::Args {
        docker_host: Some(docker_host.to_owned()),
        connection,
        ..registrator::Args::default()
    };
    let warnings = Box::pin(registrator::warnings_of_host(&flags)).await;
    let warnings = warnings.into_iter();
    warnings
        .map(|warning| Finding::note("containers", warning))
        .collect()
}
