//! Connects `instant-acme` to our HTTP client, opens the account, and turns errors into faults. The library drops
//! `Retry-After`, so it is read here.

use std::cell::Cell;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use certs::SealingKey;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use instant_acme::{
    Account, AccountBuilder, BodyWrapper, BytesResponse, Error, HttpClient, NewAccount, Problem,
};
use store_client::failure::TlsProblem;

use crate::fault::{Fault, Scope};
use crate::flags::Options;
use crate::https::Https;

tokio::task_local! {
    /// The `Retry-After` of the last response that this task got.
    pub(crate) static RETRY_AFTER: Cell<Option<Duration>>;
    /// The body of the last successful response, during [`download`].
    static BODY: Cell<Option<Bytes>>;
}

#[derive(Debug, thiserror::Error)]
enum Outage {
    #[error("{0}")]
    Unreachable(String),
    /// A 404, 429 or 5xx, whose body need not be a problem document.
    #[error("status {}", .0.status)]
    Status(http_client::Response),
}

struct Transport(Arc<Https>);

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let https = self.0.clone();
        Box::pin(async move {
            let outage = |outage: Outage| Error::Other(Box::new(outage));
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            if head.uri.scheme_str() != Some("https") {
                return Err(outage(Outage::Unreachable(format!(
                    "{} is not an https URL",
                    head.uri
                ))));
            }
            let response = https.send(Request::from_parts(head, body.to_bytes())).await;
            let response = response.map_err(|error| outage(Outage::Unreachable(error)))?;
            // Opening the account polls nothing, and has no such variable.
            let _ =
                RETRY_AFTER.try_with(|last| last.set(http_client::retry_after(&response.headers)));
            if matches!(response.status, 404 | 429 | 500..) {
                return Err(outage(Outage::Status(response)));
            }
            if response.status == 200 {
                let _ = BODY.try_with(|last| last.set(Some(response.body.clone())));
            }
            let mut answer = http::Response::builder()
                .status(response.status)
                .body(Full::new(response.body))?;
            *answer.headers_mut() = response.headers;
            Ok(BytesResponse::from(answer))
        })
    }
}

fn builder(options: &Options) -> AccountBuilder {
    let https = Arc::new(Https::new(options.ca_file.clone()));
    Account::builder_with_http(Box::new(Transport(https)))
}

/// Opens an earlier account at its own CA.
pub(crate) async fn reopen(options: &Options, key: &SealingKey, sealed: &str) -> Option<Account> {
    let credentials = serde_json::from_str(&key.open(sealed).ok()?).ok()?;
    builder(options).from_credentials(credentials).await.ok()
}

/// Downloads a certificate without its order. The library has no call for that, but asks for an order in the same way.
pub(crate) async fn download(account: &Account, url: String) -> Result<String, Error> {
    let request = async {
        let result = account.order(url).await;
        let body = BODY.with(Cell::take).filter(|body| !body.is_empty());
        match body {
            Some(body) => Ok(String::from_utf8_lossy(&body).into_owned()),
            None => result.map(|_| String::new()),
        }
    };
    BODY.scope(Cell::new(None), request).await
}

/// Opens the stored account, or registers one. Returns it with its sealed credentials.
pub(crate) async fn open(
    options: &Options,
    key: &SealingKey,
    stored: Option<&str>,
) -> Result<(Account, String), Fault> {
    let builder = builder(options);
    let of_all = |error: Error| Fault {
        scope: Scope::Authority,
        ..fault("", &error)
    };
    if let Some(sealed) = stored {
        match key.open(sealed).map(|text| serde_json::from_str(&text)) {
            Ok(Ok(credentials)) => {
                return Ok((
                    builder
                        .from_credentials(credentials)
                        .await
                        .map_err(of_all)?,
                    sealed.to_owned(),
                ));
            }
            Ok(Err(_)) => {
                tracing::warn!("registering a new ACME account, because the stored one is damaged");
            }
            Err(error) => tracing::warn!(
                "registering a new ACME account, because the stored one is unusable: {error}"
            ),
        }
    }
    let contact = format!("mailto:{}", options.email);
    let account = NewAccount {
        contact: &[&contact],
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let created = builder.create(
        &account,
        options.directory.clone(),
        options.binding.as_ref(),
    );
    let (account, credentials) = created.await.map_err(|error| match &error {
        Error::Api(problem)
            if !problem
                .r#type
                .as_ref()
                .is_some_and(|kind| kind.ends_with("externalAccountRequired")) =>
        {
            Fault::new(
                Scope::Authority,
                "the CA refused to register the account",
                problem.detail.as_deref().unwrap_or_default(),
            )
        }
        _ => of_all(error),
    })?;
    let sealed = key.seal(&serde_json::to_string(&credentials).unwrap_or_default());
    let sealed = sealed.map_err(|error| {
        Fault::new(
            Scope::Authority,
            "the account cannot be stored",
            &error.to_string(),
        )
    })?;
    Ok((account, sealed))
}

pub(crate) fn fault(name: &str, error: &Error) -> Fault {
    let outage = match error {
        Error::Api(problem) => return from_problem(name, problem, problem.status.unwrap_or(400)),
        Error::Other(cause) => cause.downcast_ref::<Outage>(),
        _ => None,
    };
    match outage {
        Some(Outage::Unreachable(detail)) => {
            let summary = match TlsProblem::of(detail) {
                Some(TlsProblem::Expired | TlsProblem::NotValidYet) => {
                    "the CA's own certificate is not valid at this time; check this host's clock"
                }
                Some(TlsProblem::UnknownIssuer) => {
                    "the CA's own certificate is not trusted; name its root with --acme-ca"
                }
                _ => "the CA cannot be reached",
            };
            Fault::new(Scope::Authority, summary, detail)
        }
        Some(Outage::Status(response)) => {
            let mut fault = match serde_json::from_slice::<Problem>(&response.body) {
                Ok(problem) => from_problem(name, &problem, response.status),
                Err(_) => Fault::from_problem(
                    name,
                    "",
                    &format!("status {}, {}", response.status, response.excerpt()),
                    response.status,
                ),
            };
            fault.retry_after = http_client::retry_after(&response.headers).or(fault.retry_after);
            fault
        }
        None => Fault::new(
            Scope::Doubt,
            "the CA's answer is not understood",
            &error.to_string(),
        ),
    }
}

/// Why a validation failed.
pub(crate) fn from_challenge(name: &str, problem: &Problem, is_by_dns: bool) -> Fault {
    let [kind, detail] =
        [&problem.r#type, &problem.detail].map(|text| text.as_deref().unwrap_or_default());
    let general = from_problem(name, problem, problem.status.unwrap_or(400));
    let is_about_record = is_by_dns && general.scope == Scope::Order;
    Fault::from_txt_problem(kind, detail)
        .filter(|_| is_about_record)
        .unwrap_or(general)
}

pub(crate) fn from_problem(name: &str, problem: &Problem, status: u16) -> Fault {
    let (kind, detail) = match &problem.subproblems[..] {
        [only] => (&only.r#type, &only.detail),
        _ => (&problem.r#type, &problem.detail),
    };
    Fault::from_problem(
        name,
        kind.as_deref().unwrap_or_default(),
        detail.as_deref().unwrap_or_default(),
        status,
    )
}
