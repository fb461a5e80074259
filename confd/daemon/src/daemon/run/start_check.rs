//! Finds out whether the `--exec` service works after a start. `confd/decide/src/agent/start_checks.rs` decides when.

use std::sync::Arc;
use std::time::Duration;

use confd_decide::agent::Fault;
use confd_decide::bundle;
use confd_decide::resource::Resource;
use confd_deliver::drivers;

use super::services::{self, Outcome};
use super::staging::blocking;
use crate::system::listeners;

/// Each look reads the open files of the service's processes.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// Runs the parts of the verification that apply to the file in place: the URLs describe a rendered file, and the hash an
/// unedited one. `copy` is the rendered content, if `verify_hash` needs it.
pub(super) async fn verify(
    resource: Arc<Resource>,
    is_rendered: bool,
    copy: Option<Arc<[u8]>>,
) -> Outcome {
    if !is_rendered {
        return services::run_verify_cmd(&resource).await;
    }
    let files = Arc::clone(&resource);
    if !blocking(move || copy.is_some_and(|copy| is_edited(&files, &copy)))
        .await
        .unwrap_or_default()
    {
        return services::verify(&resource).await;
    }
    let without_hash = Resource {
        verify_hash: None,
        ..Resource::clone(&resource)
    };
    match services::verify(&without_hash).await {
        (Ok(()), _) => await_answer(&resource).await,
        failed => failed,
    }
}

fn is_edited(resource: &Resource, copy: &[u8]) -> bool {
    let mut parts = bundle::split(resource, copy).into_iter().flatten();
    parts.any(|(part, text)| {
        std::fs::read(&part.dest).is_ok_and(|found| Some(&*found) != text.as_deref())
    })
}

pub(super) async fn await_answer(resource: &Resource) -> Outcome {
    let mut last = no_answer();
    let looks = async {
        while let Err(fault) = answers(resource).await {
            last = fault;
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    };
    let result = tokio::time::timeout(resource.reload_cmd_timeout, looks).await;
    (result.map_err(|_| last), String::new())
}

/// Any open port counts, because a URL or the driver's socket may exist only with another file, or after a reload script.
/// For the same reason, only `verify_url` without such a script can refute the service.
async fn answers(resource: &Resource) -> Result<(), Fault> {
    let refutes = resource.verify_url.is_some() && !resource.has_reload_script();
    let listens = !blocking(listeners::of_descendants).await?.is_empty();
    if listens && !refutes {
        return Ok(());
    }
    if let Some(url) = resource
        .verify_url
        .as_ref()
        .or(resource.verify_hash.as_ref())
    {
        match drivers::status(url).await {
            Some(status @ 500..) if refutes => {
                return Err(Fault::new(format!("GET {url}: status {status}")));
            }
            Some(_) => return Ok(()),
            None => {}
        }
    }
    if listens || drivers::has_workers(resource).await {
        return Ok(());
    }
    Err(no_answer())
}

fn no_answer() -> Fault {
    Fault::new("the --exec service does not answer")
        .with_hint("check the service's output to see what it waits for")
}
