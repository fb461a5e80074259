//! Waits until the front ends answer a name's HTTP-01 challenge. A validation that overtakes their reload would fail and
//! count against the CA's limit. The wait is bounded and never stops an order: the CA may reach what we cannot.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use catalog::agent::FrontEnd;
use catalog::certificate::CHALLENGE_PATH;
use http::{HeaderMap, Method};
use http_client::Client;
use store_client::dial::reachable;
use store_client::endpoint::Endpoint;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// A reload with thousands of routes on a busy host.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// For a user's own proxy, whose address we do not know.
const BLIND_WAIT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Good answers in a row. After a reload, a worker with the earlier routes still accepts connections for a moment.
const ANSWERS_MIN: usize = 5;
const POLL_FIRST: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(500);

/// `answer` is the token, a dot and the thumbprint.
pub(crate) async fn wait(
    front_ends: &watch::Receiver<Vec<FrontEnd>>,
    store: &[Endpoint],
    name: &str,
    answer: &str,
) {
    let (started, mut pause) = (Instant::now(), POLL_FIRST);
    loop {
        let all = front_ends.borrow().clone();
        let is_blind_wait_over = started.elapsed() >= BLIND_WAIT;
        let checks = all.iter().map(|one| async move {
            let is_ready = match one.proxy.http {
                Some(address) => answers(reachable(store, address).await, name, answer).await,
                None => is_blind_wait_over,
            };
            (!is_ready).then_some(one.name.as_str())
        });
        let late: Vec<&str> = futures::future::join_all(checks)
            .await
            .into_iter()
            .flatten()
            .collect();
        if late.is_empty() && (is_blind_wait_over || !all.is_empty()) {
            return;
        }
        if started.elapsed() >= WAIT_MAX {
            return tracing::warn!(
                "{} did not answer the challenge of {name}; the CA is asked to try",
                late.join(", ")
            );
        }
        sleep(pause).await;
        pause = (pause * 3 / 2).min(POLL_MAX);
    }
}

async fn answers(address: SocketAddr, name: &str, answer: &str) -> bool {
    let Ok(mut target) = http_client::target(&address.to_string(), "http", 80) else {
        return false;
    };
    name.clone_into(&mut target.authority);
    let path = format!(
        "{CHALLENGE_PATH}{}",
        answer.split('.').next().unwrap_or_default()
    );
    for _ in 0..ANSWERS_MIN {
        // A new connection each time, which any worker may accept.
        let (client, headers) = (Client::with_tls(target.clone(), None), HeaderMap::new());
        let response = client
            .send_timeout(Method::GET, &path, &headers, Bytes::new(), REQUEST_TIMEOUT)
            .await;
        if !response.is_ok_and(|response| response.body.trim_ascii() == answer.as_bytes()) {
            return false;
        }
        sleep(POLL_FIRST).await;
    }
    true
}
