//! The request headers defined by grpc-gateway:
//! call metadata and the timeout.

use std::future::Future;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt as _, unfold};
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::malformed;
use crate::clients::grpc::errors::ApiError;

/// Prefix of metadata headers: `Grpc-Metadata-Token` carries `token`.
const METADATA: &str = "grpc-metadata-";

/// The client's timeout: a number followed by a letter, such as `5S`.
const TIMEOUT: &str = "grpc-timeout";

/// Copies each metadata header to its unprefixed gRPC name.
pub(super) fn add_metadata(headers: &mut HeaderMap) {
    let own = |(name, value): (&HeaderName, &HeaderValue)| {
        let name = name.as_str().strip_prefix(METADATA)?;
        Some((name.parse::<HeaderName>().ok()?, value.clone()))
    };
    let metadata: Vec<_> = headers.iter().filter_map(own).collect();
    headers.extend(metadata);
}

/// The client's deadline, if it set one.
#[derive(Clone, Copy)]
pub(super) struct Deadline(Option<Instant>);

impl Deadline {
    /// Parses the `grpc-timeout` header.
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<Self, Status> {
        let Some(value) = headers.get(TIMEOUT) else {
            return Ok(Self(None));
        };
        let text = value.to_str().unwrap_or_default();
        let time = parse(text).ok_or_else(|| malformed(format!("invalid grpc-timeout: {text}")))?;
        Ok(Self(Instant::now().checked_add(time)))
    }

    /// Applies the deadline to a single response.
    pub(super) async fn unary<A>(
        self,
        response: impl Future<Output = Result<A, Status>>,
    ) -> Result<A, Status> {
        match self.0 {
            None => response.await,
            Some(end) => timeout_at(end, response)
                .await
                .unwrap_or_else(|_| Err(exceeded())),
        }
    }

    /// Applies the deadline to a stream, which then ends with `DeadlineExceeded`.
    pub(super) fn streaming<A: Send + 'static>(
        self,
        responses: BoxStream<'static, Result<A, Status>>,
    ) -> BoxStream<'static, Result<A, Status>> {
        let Some(end) = self.0 else {
            return responses;
        };
        let bounded = unfold(Some(responses), move |responses| async move {
            let mut responses = responses?;
            match timeout_at(end, responses.next()).await {
                Ok(response) => Some((response?, Some(responses))),
                Err(_) => Some((Err(exceeded()), None)),
            }
        });
        bounded.boxed()
    }
}

fn exceeded() -> Status {
    ApiError::Deadline.into()
}

fn parse(text: &str) -> Option<Duration> {
    let unit = text.chars().last()?;
    let number: i64 = text.strip_suffix(unit)?.parse().ok()?;
    // A negative timeout expires immediately.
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
