//! Reads the grants and the hosts' reports on them, for `muster grant`, `muster doctor` and `muster explain`.
//! `survey.rs` describes them. The crate `grants` has the command, and serves them.

mod explanation;
pub(crate) mod survey;

use catalog::grant::service::Service;
use catalog::grant::{HEALTH_SERVICE, RECORDS};
use store_client::connect::Options;
use store_client::link::{Link, Retry};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_ctl::connect::{self, Connection};
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_proto::health::HealthCheckRequest;
use store_proto::health::health_client::HealthClient;

pub(crate) use self::explanation::Explanation;
pub use self::survey::Survey;

/// Whether the store is that of `muster up`, whose hosts serve grants.
pub async fn serves_grants(link: &Link) -> Result<bool, Failure> {
    let check = |connection| async {
        let request = HealthCheckRequest {
            service: HEALTH_SERVICE.to_owned(),
        };
        match HealthClient::new(connection).check(request).await {
            Err(status)
                if matches!(
                    status.code(),
                    tonic::Code::NotFound | tonic::Code::Unimplemented
                ) =>
            {
                Ok(false.into())
            }
            checked => checked.map(|response| response.map(|_| true)),
        }
    };
    Ok(link.call(Retry::Short, check).await?)
}

/// Reads the grants, the hosts, their reports, and the records of these services.
pub async fn read(link: &Link, services: &[Service]) -> Result<Survey, Failure> {
    let records = services
        .iter()
        .map(|service| format!("{RECORDS}{}", service.name));
    read_with(link, records).await
}

/// `records` are the prefixes of the records.
async fn read_with(link: &Link, records: impl Iterator<Item = String>) -> Result<Survey, Failure> {
    let prefixes = records.chain(verdict::PREFIXES.map(str::to_owned));
    let mut pairs = Vec::new();
    for range in KeyRange::normalise(
        prefixes
            .map(|prefix| KeyRange::prefix(prefix.as_bytes()))
            .collect(),
    ) {
        pairs.extend(link.range(Retry::Short, ops::read(&range)).await?.kvs);
    }
    Ok(Survey::new(&pairs))
}

/// The problems that `grant list` prints, each after its grant, for `doctor`. Leaves out those of the `named` services. Its
/// other checks report a store or a host that does not answer.
pub(crate) async fn problems(globals: &Globals, named: &[String]) -> Vec<(String, String)> {
    let survey = async { read(&connect::link(globals).await?, &[]).await };
    survey.await.unwrap_or_default().warnings(named)
}

/// Explains the way from the host `own` to a service. `None` if the store has no grants, or knows nothing of the service.
pub(crate) async fn explain(store: &Options, service: &str, own: &str) -> Option<Explanation> {
    let service = service.parse().ok()?;
    let link = Link::new(Connection::open(store).await.ok()?).await.ok()?;
    serves_grants(&link).await.ok()?.then_some(())?;
    read_with(&link, std::iter::once(RECORDS.to_owned()))
        .await
        .ok()?
        .explain(&service, own)
}
