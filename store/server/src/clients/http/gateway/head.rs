//! What the head of a request says about the call, by the names the grpc-gateway project has for it.

use std::future::Future;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt as _, unfold};
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::malformed;
use crate::clients::grpc::errors::ApiError;

/// Stands before the names of a call's metadata: `Grpc-Metadata-Token` is `token`.
const METADATA: &str = "grpc-metadata-";

/// How long the client waits: a number and its unit.
const TIMEOUT: &str = "grpc-timeout";

/// Adds metadata by its own names, which it has over gRPC.
pub(super) fn add_metadata(headers: &mut HeaderMap) {
    let own = |(name, value): (&HeaderName, &HeaderValue)| {
        let name = name.as_str().strip_prefix(METADATA)?;
        Some((name.parse::<HeaderName>().ok()?, value.clone()))
    };
    let metadata: Vec<_> = headers.iter().filter_map(own).collect();
    headers.extend(metadata);
}

/// Until when the client waits; `None` = as long as it takes.
#[derive(Clone, Copy)]
pub(super) struct Deadline(Option<Instant>);

impl Deadline {
    /// As the request says.
    pub(super) fn of(headers: &HeaderMap) -> Result<Self, Status> {
        let Some(given) = headers.get(TIMEOUT) else {
            return Ok(Self(None));
        };
        let text = given.to_str().unwrap_or_default();
        let time = parse(text).ok_or_else(|| malformed(format!("invalid grpc-timeout: {text}")))?;
        Ok(Self(Instant::now().checked_add(time)))
    }

    /// The answer, if it comes in time.
    pub(super) async fn one<A>(
        self,
        answer: impl Future<Output = Result<A, Status>>,
    ) -> Result<A, Status> {
        match self.0 {
            None => answer.await,
            Some(end) => timeout_at(end, answer)
                .await
                .unwrap_or_else(|_| Err(late())),
        }
    }

    /// The answers that come in time, and behind them why there are no more.
    pub(super) fn many<A: Send + 'static>(
        self,
        answers: BoxStream<'static, Result<A, Status>>,
    ) -> BoxStream<'static, Result<A, Status>> {
        let Some(end) = self.0 else {
            return answers;
        };
        let in_time = unfold(Some(answers), move |answers| async move {
            let mut answers = answers?;
            match timeout_at(end, answers.next()).await {
                Ok(answer) => Some((answer?, Some(answers))),
                Err(_) => Some((Err(late()), None)),
            }
        });
        in_time.boxed()
    }
}

fn late() -> Status {
    ApiError::Deadline.into()
}

fn parse(text: &str) -> Option<Duration> {
    let unit = text.chars().last()?;
    let number: i64 = text.strip_suffix(unit)?.parse().ok()?;
    // Below zero it is over at once.
    let number = u32::try_from(number.max(0)).unwrap_or(u32::MAX);
    let unit = match unit {
        'H' => Duration::from_secs(3600),
        'M' => Duration::from_secs(60),
        'S' => Duration::from_secs(1),
        'm' => Duration::from_millis(1),
        'u' => Duration::from_micros(1),
        'n' => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_a_unit() {
        for (text, wanted) in [
            ("2H", Some(Duration::from_secs(7200))),
            ("99999999S", Some(Duration::from_secs(99_999_999))),
            ("250m", Some(Duration::from_millis(250))),
            ("0n", Some(Duration::ZERO)),
            ("-5S", Some(Duration::ZERO)),
            ("", None),
            ("S", None),
            ("5", None),
            ("5s", None),
        ] {
            assert_eq!(parse(text), wanted, "{text}");
        }
    }

    #[test]
    fn metadata_has_its_own_name() {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-metadata-token", HeaderValue::from_static("t"));
        headers.insert("accept", HeaderValue::from_static("a"));
        add_metadata(&mut headers);
        assert_eq!(headers["token"], "t");
        assert_eq!(headers.len(), 3);
    }
}
