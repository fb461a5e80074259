//! The steps of a pass that involve the service: check the staged file, reload, and verify.
//! Each runs a command or a driver from `deliver`.

use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use confd_decide::agent::Fault;
use confd_decide::change::FAILING_MAX;
use confd_decide::child::Failure;
use confd_decide::output::is_hash;
use confd_decide::reload::Driver;
use confd_decide::resource::Resource;
use confd_deliver::command::{self, CommandError, Placeholders};
use confd_deliver::drivers::{self, Planned};
use confd_deliver::files::Staged;
use confd_deliver::supervisor::{Change, Link};
use confd_deliver::switch;
use tokio::sync::{mpsc, oneshot};

use super::staging::blocking;

/// A step's result, and the output of its command if that failed.
pub(crate) type Outcome = (Result<(), Fault>, String);

async fn run(setting: &'static str, command: &str, limit: Duration) -> Outcome {
    let result = command::run(setting, command, limit).await;
    let output = result.as_ref().err().map(CommandError::output);
    let output = output.unwrap_or_default().to_owned();
    (result.map_err(Fault::from), output)
}

/// The output of [`reload_exec`] if it could only send a signal.
pub(super) const ONLY_SIGNALLED: &str = "only signalled";

const DONE: Outcome = (Ok(()), String::new());

/// Runs the `check_cmd` of each staged file, then that of the set.
pub(crate) async fn check(resource: &Resource, staged: &[Staged]) -> Outcome {
    check_apart(resource, staged, "").await
}

/// Like [`check`], with a suffix for the names of its temporary files.
pub(crate) async fn check_apart(resource: &Resource, staged: &[Staged], suffix: &str) -> Outcome {
    if !resource.is_set() {
        let staged = staged.first().map(|one| one.path.as_path());
        return check_one(resource, staged.unwrap_or(&resource.dest), None, suffix).await;
    }
    let folder = switch::check_folder(resource, suffix);
    let (set, files, path) = (resource.clone(), staged.to_vec(), folder.clone());
    let outcome = match blocking(move || link_set(&set, &files, &path)).await {
        Ok(Ok(())) => check_set(resource, staged, &folder, suffix).await,
        Err(fault) => (Err(fault), String::new()),
        Ok(Err(error)) => {
            let fault = Fault::new(format!("lay out the set in {}: {error}", folder.display()));
            (Err(fault), String::new())
        }
    };
    // If this fails, the next check removes the folder.
    let _ = blocking(|| std::fs::remove_dir_all(folder)).await;
    outcome
}

async fn check_one(
    resource: &Resource,
    staged: &Path,
    set: Option<&Path>,
    suffix: &str,
) -> Outcome {
    let Some(command) = &resource.check_cmd else {
        return DONE;
    };
    let mut placeholders = Placeholders {
        src: staged,
        dest: &resource.dest,
        set,
        wrap: None,
    };
    let wrap = match &resource.check_wrap {
        None => None,
        Some(text) => {
            let (dest, text) = (resource.dest.clone(), placeholders.in_text(text));
            let suffix = suffix.to_owned();
            match blocking(move || write_wrapper(&dest, &text, &suffix)).await {
                Ok(Ok(wrap)) => Some(wrap),
                Ok(Err(fault)) | Err(fault) => return (Err(fault), String::new()),
            }
        }
    };
    placeholders.wrap = wrap.as_ref().map(|wrap| wrap.0.as_path());
    let command = placeholders.in_command(command);
    let outcome = run("check_cmd", &command, resource.check_cmd_timeout).await;
    if let Some(wrap) = wrap {
        // If this fails, the next check replaces the file.
        let _ = blocking(|| drop(wrap)).await;
    }
    outcome
}

/// The temporary `check_wrap` file, removed on drop.
struct WrapperFile(PathBuf);

impl Drop for WrapperFile {
    fn drop(&mut self) {
        // If this fails, the next check replaces the file.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Writes the `check_wrap` file next to the destination, so that relative paths in it resolve.
fn write_wrapper(dest: &Path, text: &str, suffix: &str) -> Result<WrapperFile, Fault> {
    let name = dest.file_name().unwrap_or_default().to_string_lossy();
    let path = dest.with_file_name(format!(".{name}.wrap{suffix}"));
    let written = std::fs::remove_file(&path)
        .or_else(|error| match error.kind() {
            ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        })
        // The file may contain secrets, and an existing symlink must not be followed.
        .and_then(|()| {
            let mut options = std::fs::OpenOptions::new();
            options.write(true).create_new(true).mode(0o600).open(&path)
        })
        .and_then(|mut file| file.write_all(text.as_bytes()));
    match written {
        Ok(()) => Ok(WrapperFile(path)),
        Err(error) => Err(Fault::new(format!(
            "write check_wrap to {}: {error}",
            path.display()
        ))),
    }
}

async fn check_set(resource: &Resource, staged: &[Staged], folder: &Path, suffix: &str) -> Outcome {
    for part in resource.files.iter().chain([resource]) {
        let outcome = check_one(part, path_to_check(part, staged), Some(folder), suffix).await;
        if outcome.0.is_err() {
            return outcome;
        }
    }
    DONE
}

/// The staged file, or the destination if that is already up to date.
fn path_to_check<'a>(part: &'a Resource, staged: &'a [Staged]) -> &'a Path {
    let found = staged.iter().find(|one| one.dest == part.dest);
    found.map_or(&part.dest, |one| &one.path)
}

/// Mirrors the set's destination paths below `folder`, as symlinks to the new content.
fn link_set(resource: &Resource, staged: &[Staged], folder: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    for part in &resource.files {
        let path = folder.join(part.dest.strip_prefix("/").unwrap_or(&part.dest));
        std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
        std::os::unix::fs::symlink(path_to_check(part, staged), path)?;
    }
    Ok(())
}

pub(crate) async fn reload(resource: &Resource, planned: Option<Planned>) -> Outcome {
    match (&resource.reload, &resource.reload_cmd) {
        (Some(driver), _) => (
            drivers::reload(resource, driver, planned).await,
            String::new(),
        ),
        (None, Some(command)) => {
            // The staged file is in place by now, so both names mean the destination.
            let command = command::expand(command, &resource.dest, &resource.dest);
            run("reload_cmd", &command, resource.reload_cmd_timeout).await
        }
        (None, None) => DONE,
    }
}

/// Asks the supervisor to start or reload the `--exec` service.
pub(crate) async fn notify_exec(supervisor: mpsc::Sender<Change>, limit: Duration) -> Outcome {
    let (reply, replied) = oneshot::channel();
    let request = async {
        // Fails only if the supervisor has ended, and then the receiver fails too.
        let _ = supervisor.send(reply).await;
        replied.await
    };
    match tokio::time::timeout(limit, request).await {
        Ok(Ok(Ok(()))) => DONE,
        Ok(Ok(Err(message))) => {
            let hint = Some("check the --exec-env file".to_owned());
            (Err(Fault::new(message).maybe_hint(hint)), String::new())
        }
        _ => {
            let fault = Fault::new("the --exec service is not running")
                .with_hint("check the service's output to see why it exits");
            (Err(fault), String::new())
        }
    }
}

/// Reloads the `--exec` service through the supervisor, and waits for the new workers of nginx or haproxy.
pub(super) async fn reload_exec(exec: Link, limit: Duration) -> Outcome {
    let running = *exec.running.borrow();
    if let Err(fault) = running.await_loaded(limit).await {
        return (Err(fault), String::new());
    }
    let Some(workers) = running.workers().await else {
        let (result, _) = notify_exec(exec.changes, limit).await;
        let is_same_run =
            result.is_ok() && running.pid.is_some() && exec.running.borrow().pid == running.pid;
        return (
            result,
            if is_same_run { ONLY_SIGNALLED } else { "" }.to_owned(),
        );
    };
    let proof = async {
        notify_exec(exec.changes, limit).await.0?;
        let proof = tokio::time::timeout(limit, workers.await_successors()).await;
        proof.map_err(|_| Fault::new(format!("the reload timed out after {limit:?}")))?
    };
    (proof.await, String::new())
}

/// Reloads with the resource's own driver or command. These cannot reach an `--exec` service that waits for its
/// restart, or change its environment, so the supervisor then starts it on the new file.
pub(crate) async fn reload_or_start(
    resource: &Resource,
    planned: Option<Planned>,
    exec: Option<Link>,
) -> Outcome {
    let Some(mut exec) = exec else {
        return reload(resource, planned).await;
    };
    if exec.running.borrow().is_leaving {
        return (
            Err(Fault::new("the --exec service is stopping").unheard()),
            String::new(),
        );
    }
    let is_down = |failure: &Option<Failure>| failure.as_ref().is_some_and(|one| one.is_down);
    // The driver would wait for workers that never come. A command has to finish, because it may have other work.
    let has_lost_master = |failure: &Option<Failure>| match &resource.reload {
        Some(Driver::Nginx(nginx)) => {
            is_down(failure) && drivers::nginx_master(&nginx.pid_file).is_err()
        }
        _ => false,
    };
    tokio::select! {
        // Cancelled only when no nginx is left to reload.
        outcome = reload(resource, planned) => {
            let needs_start = is_down(&exec.failure.borrow()) || (outcome.0.is_ok() && exec.has_outdated_environment());
            if !needs_start {
                return outcome;
            }
        }
        // Only observes.
        true = async { exec.failure.wait_for(has_lost_master).await.is_ok() } => {}
    }
    notify_exec(exec.changes, resource.reload_cmd_timeout).await
}

/// Runs a verification, but fails as soon as the `--exec` service has exited because of its files.
pub(crate) async fn unless_exited(
    verify: impl Future<Output = Outcome>,
    exec: Option<Link>,
) -> Outcome {
    let exited = async {
        let mut failure = exec?.failure;
        let blames =
            |failure: &Option<Failure>| failure.as_ref().is_some_and(|one| one.blames_files);
        let found = failure.wait_for(blames).await.ok()?;
        found.as_ref().map(Fault::exited)
    };
    tokio::select! {
        // Cancelling kills `verify_cmd`.
        outcome = verify => outcome,
        // Only observes.
        Some(fault) = exited => (Err(fault), String::new()),
    }
}

/// Returns once `verify_url` has answered with errors for [`FAILING_MAX`]. A service that may be starting is allowed 502 to 504.
pub(crate) async fn refuted(resource: &Resource) -> Option<Fault> {
    let (url, mut since) = (resource.verify_url.as_ref()?, None);
    let may_be_starting = matches!(
        resource.reload,
        None | Some(Driver::Systemd { .. } | Driver::Docker { .. })
    );
    loop {
        match drivers::status(url).await {
            Some(502..=504) if may_be_starting => since = None,
            Some(status @ 300..)
                if since.get_or_insert_with(Instant::now).elapsed() >= FAILING_MAX =>
            {
                return Some(Fault::new(format!("GET {url}: status {status}")));
            }
            Some(300..) => {}
            _ => since = None,
        }
        tokio::time::sleep(FAILING_MAX / 10).await;
    }
}

/// Repeats a verification that has passed, without waiting for a URL to recover.
pub(crate) async fn verify_again(resource: &Resource) -> Result<(), Fault> {
    run_verify_cmd(resource).await.0?;
    for url in resource.verify_url.iter().chain(&resource.verify_hash) {
        let response = tokio::time::timeout(FAILING_MAX, drivers::fetch(url)).await;
        response.map_err(|_| Fault::new(format!("GET {url}: no response")))??;
    }
    Ok(())
}

/// Whether the service's response is a config hash that occurs in one of the resource's files.
fn hash_matches(resource: &Resource, response: &str) -> bool {
    let hash = response.trim();
    is_hash(hash)
        && resource.parts().iter().any(|part| {
            let text = std::fs::read_to_string(&part.dest);
            text.is_ok_and(|text| text.contains(hash))
        })
}

pub(super) async fn run_verify_cmd(resource: &Resource) -> Outcome {
    let Some(command) = &resource.verify_cmd else {
        return DONE;
    };
    let command = command::expand(command, &resource.dest, &resource.dest);
    run("verify_cmd", &command, resource.reload_cmd_timeout).await
}

/// Verifies that the service runs on the current file.
pub(crate) async fn verify(resource: &Resource) -> Outcome {
    let outcome = run_verify_cmd(resource).await;
    if outcome.0.is_err() {
        return outcome;
    }
    let request = async {
        if let Some(url) = &resource.verify_url {
            drivers::verify(resource, url, |_| true).await?;
        }
        if let Some(url) = &resource.verify_hash {
            drivers::verify(resource, url, |response| hash_matches(resource, response)).await?;
        }
        Ok::<(), Fault>(())
    };
    (request.await, String::new())
}
