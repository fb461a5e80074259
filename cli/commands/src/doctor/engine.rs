//! Checks that this user can access the local container engine, and that it is recent enough for the registrator.
//! `muster registrator doctor` checks more, using the registrator's settings.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use engine_client::{API_MIN, QueryError, query as query_engine};
use registrator::settings::config::{DOCKER_HOST_DEFAULT, default_host};
use serde_json::Value;
use store_ctl::flags::Globals;
use verdict::Finding;
use verdict::Keys;

const CHECK: &str = "engine";
/// Exists where Docker has run.
const DATA_FOLDER: &str = "/var/lib/docker";

/// The engine that the registrator would use, such as Podman on a host without Docker. `host` is the value of `--docker-host`.
pub(super) async fn find(host: &str) -> String {
    choose(host, default_host()).await
}

/// Nothing shows that muster uses a socket that was only `found`, so that socket must answer.
async fn choose(host: &str, found: String) -> String {
    let is_other = host == DOCKER_HOST_DEFAULT && found != host;
    if is_other && query_engine(&found, "/version").await.is_ok() {
        found
    } else {
        host.to_owned()
    }
}

/// Checks the engine. A missing socket is an error only if the user named it.
pub(super) async fn check(host: &str, named: bool) -> Finding {
    let Some(path) = host.strip_prefix("unix://").map(Path::new) else {
        return Finding::skipped(
            CHECK,
            format!("{host}: not checked; run `muster registrator doctor`"),
        );
    };
    match query_engine(host, "/version").await {
        Ok(body) => evaluate(path, 200, &body),
        Err(QueryError::Status(status)) => evaluate(path, status, b""),
        Err(QueryError::Connect {
            kind: ErrorKind::NotFound,
            ..
        }) if !named => Finding::skipped(CHECK, format!("not found at {}", path.display())),
        Err(QueryError::Connect { kind, reason }) => connect_finding(path, kind, &reason),
        Err(cause) => Finding::error(
            CHECK,
            format!("{} does not answer: {cause}", path.display()),
            "restart the engine, or select another one with --docker-host",
        ),
    }
}

/// Reports an installed engine whose socket is gone, if `muster up` waits for it. Such a registrator has no status that says so.
pub(super) async fn awaited(host: &str, keys: &Keys, globals: &Globals) -> Option<Finding> {
    let socket = host.strip_prefix("unix://")?;
    let mut expected = keys.statuses.iter().filter(|(_, one)| {
        one.silent_since.is_none() && one.parts.iter().any(|part| part == "registrator")
    });
    let waiting = expected.find(|(name, _)| keys.registrators.iter().all(|one| one.node != **name));
    let is_alone = keys.statuses.is_empty() && keys.registrators.is_empty();
    let is_stopped = host == DOCKER_HOST_DEFAULT
        && !Path::new(socket).exists()
        && Path::new(DATA_FOLDER).exists();
    (is_stopped && (is_alone || waiting.is_some())).then_some(())?;
    let link = store_ctl::connect::link(globals).await.ok()?;
    crate::grants::serves_grants(&link)
        .await
        .ok()?
        .then_some(())?;
    let name = waiting.map_or_else(store_ctl::process::host, |(name, _)| name.clone());
    let detail = format!("the container engine does not run: there is no {socket}");
    let advice = "start it; `systemctl status docker` says why it has stopped. For Podman, start podman.socket";
    Some(Finding::warning(CHECK, detail, advice).about(CHECK, name))
}

/// Reports a socket proxy that forbids `/info`. A registrator without `--node` waits for that response, and has no status
/// meanwhile. It is only a note if anything is registered.
pub(super) async fn forbidden(host: &str, keys: &Keys) -> Option<Finding> {
    let socket = host.strip_prefix("unix://")?;
    let response = query_engine(host, "/info").await;
    matches!(response, Err(QueryError::Status(403))).then_some(())?;
    let detail = format!("{socket} forbids GET /info, which a registrator without --node needs");
    let is_empty = keys.registrators.is_empty() && keys.records.is_empty();
    Some(if is_empty && keys.unread.is_empty() {
        let advice = "allow that path in the socket proxy, or start the registrator with --node";
        Finding::warning(CHECK, detail, advice)
    } else {
        Finding::note(CHECK, detail)
    })
}

/// The running containers as the engine lists them. Empty if it cannot be asked.
pub(super) async fn containers(host: &str) -> Vec<Value> {
    if !host.starts_with("unix://") {
        return Vec::new();
    }
    let body = query_engine(host, "/containers/json").await;
    serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default()
}

fn connect_finding(path: &Path, kind: ErrorKind, reason: &str) -> Finding {
    let detail = format!("{}: {reason}", path.display());
    let advice = match kind {
        ErrorKind::PermissionDenied => {
            let group = std::fs::metadata(path).map(|file| file.gid());
            let group = group.map_or_else(|_| "GROUP".to_owned(), |group| group.to_string());
            format!(
                "the socket belongs to group {group}: add this user to it (usermod -aG, SupplementaryGroups=, \
                 docker run --group-add {group}, or `group_add: [\"{group}\"]` in a Compose file)"
            )
        }
        _ => "start the engine, mount its socket there, or set --docker-host".to_owned(),
    };
    Finding::error(CHECK, detail, advice)
}

fn evaluate(path: &Path, status: u16, body: &[u8]) -> Finding {
    let parsed: Value = serde_json::from_slice(body).unwrap_or_default();
    let api = parsed["ApiVersion"].as_str().unwrap_or_default();
    let Some(version) = numbers(api) else {
        let detail = format!(
            "{} did not report its version: status {status}",
            path.display()
        );
        return Finding::skipped(CHECK, detail);
    };
    let release = parsed["Version"].as_str().unwrap_or_default();
    let detail = format!("version {release}, API {api} at {}", path.display());
    if version < API_MIN {
        let advice = "upgrade the engine: Docker 20.10 is the oldest tested version";
        Finding::warning(CHECK, detail, advice)
    } else {
        Finding::ok(CHECK, detail)
    }
}

fn numbers(version: &str) -> Option<(u32, u32)> {
    let (major, minor) = version.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;
    use verdict::Severity;

    fn state_of(api: &str) -> Severity {
        let answer = format!("{{\"ApiVersion\":\"{api}\",\"Version\":\"1\"}}");
        evaluate(Path::new("/s"), 200, answer.as_bytes()).severity
    }

    #[test]
    fn an_old_engine_is_warned_of() {
        assert_eq!(state_of("1.41"), Severity::Ok);
        assert_eq!(state_of("1.51"), Severity::Ok);
        assert_eq!(state_of("1.40"), Severity::Warning);
        assert_eq!(state_of("new"), Severity::Skipped);
        let forbidden = evaluate(Path::new("/s"), 403, b"<html>");
        assert!(forbidden.text.contains("403"), "{forbidden:?}");
    }

    /// Starts an engine in `folder` that gives this status to every request, and returns its URL.
    fn engine(folder: &Path, status: u16) -> String {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let path = folder.join("engine.sock");
        let listener = tokio::net::UnixListener::bind(&path).unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        format!("unix://{}", path.display())
    }

    #[tokio::test]
    async fn another_socket_replaces_only_the_default_and_only_if_it_answers() {
        let folder = tempfile::tempdir().unwrap();
        let podman = engine(folder.path(), 200);
        let dead = format!("{podman}.old");
        for (host, found, expected) in [
            (DOCKER_HOST_DEFAULT, &podman, &*podman),
            (DOCKER_HOST_DEFAULT, &dead, DOCKER_HOST_DEFAULT),
            ("unix:///named.sock", &podman, "unix:///named.sock"),
        ] {
            assert_eq!(choose(host, found.clone()).await, expected);
        }
    }

    #[tokio::test]
    async fn a_forbidden_info_is_a_warning_only_while_no_registrator_runs() {
        let folder = tempfile::tempdir().unwrap();
        let (host, mut keys) = (engine(folder.path(), 403), Keys::default());
        for expected in [Severity::Warning, Severity::Note] {
            let found = forbidden(&host, &keys).await.unwrap();
            assert_eq!(found.severity, expected, "{found:?}");
            assert!(found.text.contains("GET /info"), "{found:?}");
            keys.registrators
                .push(catalog::agent::Registrator::default());
        }
    }

    #[tokio::test]
    async fn a_dead_socket_is_an_error_and_a_missing_default_socket_is_skipped() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("docker.sock");
        let host = format!("unix://{}", path.display());
        assert_eq!(check(&host, false).await.severity, Severity::Skipped);
        assert_eq!(check(&host, true).await.severity, Severity::Error);
        drop(UnixListener::bind(&path).unwrap());
        let found = check(&host, false).await;
        assert_eq!(found.severity, Severity::Error, "{found:?}");
        assert!(found.hint.contains("start the engine"), "{found:?}");
        assert_eq!(
            check("tcp://h:2375", true).await.severity,
            Severity::Skipped
        );
    }

    #[tokio::test]
    async fn a_socket_that_is_not_for_this_user_names_its_group() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let group = file.as_file().metadata().unwrap().gid();
        let found = connect_finding(file.path(), ErrorKind::PermissionDenied, "denied");
        assert!(
            found.hint.contains(&format!("--group-add {group}")),
            "{found:?}"
        );
    }
}
