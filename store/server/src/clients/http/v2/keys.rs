//! `/v2/keys`. Writes are optimistic: read the current state, plan the change,
//! then run a transaction that fails if the state has changed.

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::{Method, Request, Response, StatusCode};
use store_machine::auth::{Actor, Need};
use store_machine::command::Command;
use store_machine::error::Refusal;
use store_machine::reply::{KeyValue, RangeReply, Reply, TxnOpReply};
use store_machine::request::RangeEnd;
use store_machine::revision::LeaseId;
use store_v2::{
    Action, Code, Error, Expiration, KeysResponse, LeaseTtls, Listing, Lookup, Params, Path, Plan,
    RawKeys, Verb, decide,
};

use super::{
    V2Caller, error_response, is_read, not_allowed, now_ms, to_v2_error, watch, with_index,
};
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::body_reader::{self, BodyError};
use crate::clients::budget::{Account, Reservation, UNRESERVED_BYTES_MAX};
use crate::clients::http::{JSON, response};
use crate::clients::upload::Upload;
use crate::replica::handle::{Consistency, Failure, Handle};

/// Maximum attempts of a conflicting write. Each conflict means that another writer finished, so this many concurrent
/// writers of one key all succeed.
const ATTEMPTS_MAX: usize = 64;

/// Maximum attempts when users or roles change during a request. Such changes are manual and rare.
const AUTH_ATTEMPTS_MAX: usize = 8;

/// Maximum attempts of a listing that compactions interrupt.
const LISTINGS_MAX: usize = 8;

/// A listed pair is in memory twice: as stored and as JSON.
const COPIES: u64 = 2;

/// Overhead per pair: its tree node, its path and its JSON fields.
const NODE_BYTES: u64 = 1_024;

/// Maximum TTL lookups per response, for leases not created through v2. Each goes to the leader.
const TTL_LOOKUPS_MAX: usize = 256;

/// Serves a request for the node at `raw`, the undecoded URL path.
pub(super) async fn serve(api: &Arc<Api>, raw: &str, request: Request<Upload>) -> Response<Body> {
    let verb = match request.method() {
        method if is_read(method) => Verb::Get,
        method if *method == Method::PUT => Verb::Put,
        method if *method == Method::POST => Verb::Post,
        method if *method == Method::DELETE => Verb::Delete,
        _ => return not_allowed("HEAD,GET,PUT,POST,DELETE"),
    };
    let response = perform(api, verb, raw, request).await;
    response.unwrap_or_else(|error| error_response(&error))
}

async fn perform(
    api: &Arc<Api>,
    verb: Verb,
    raw: &str,
    request: Request<Upload>,
) -> Result<Response<Body>, Error> {
    let mut caller = V2Caller::authenticate(api, &request).await?;
    let query = request.uri().query().unwrap_or_default().to_owned();
    let (form, _reservation) = match verb {
        Verb::Put | Verb::Post => form(api, request).await?,
        Verb::Get | Verb::Delete => (String::new(), None),
    };
    let params = Params::parse(verb, raw, &[&form, &query])?;
    for _ in 1..AUTH_ATTEMPTS_MAX {
        match attempt(api, &caller, &params).await {
            Err(error) if error.code == Code::Unauthorized && caller.refresh(api).await? => {}
            response => return response,
        }
    }
    attempt(api, &caller, &params).await
}

async fn attempt(
    api: &Arc<Api>,
    caller: &V2Caller,
    params: &Params,
) -> Result<Response<Body>, Error> {
    authorize(api, caller, params)?;
    if params.wait {
        return watch::serve(api, caller, params).await;
    }
    if params.verb == Verb::Get {
        let response = get(api, caller, params).await;
        api.v2.count(Action::Get, response.is_ok());
        let ((response, reservation), api) = (response?, Arc::clone(api));
        let large = reservation.is_some();
        return compute(large, move || respond(&api, &response, reservation)).await;
    }
    let response = write(api, caller, params).await;
    api.v2.count(Action::of(params), response.is_ok());
    response.map(|response| respond(api, &response, None))
}

/// Reads the body if it is a form. Otherwise returns an empty string.
async fn form(api: &Api, request: Request<Upload>) -> Result<(String, Option<Reservation>), Error> {
    let kind = request.headers().get(CONTENT_TYPE);
    let is_form = kind.is_some_and(|kind| {
        kind.as_bytes()
            .starts_with(b"application/x-www-form-urlencoded")
    });
    if !is_form {
        return Ok((String::new(), None));
    }
    let unread = |cause: String| Error::without_index(Code::InvalidForm, cause);
    let bytes_max = api.limits.receive_bytes_max;
    let body = body_reader::read_to_end(&api.account, request.into_body(), bytes_max).await;
    let (body, reservation) = body.map_err(|cause| match cause {
        BodyError::Full => to_v2_error(Failure::TooManyRequests),
        cause => unread(cause.to_string()),
    })?;
    let form = String::from_utf8(body.into()).map_err(|cause| unread(cause.to_string()))?;
    Ok((form, reservation))
}

fn authorize(api: &Api, caller: &V2Caller, params: &Params) -> Result<(), Error> {
    let (key, below) = (params.path.key(), params.path.subtree());
    if RawKeys::contains(&params.path) {
        // Keys without a v2 path can be anywhere in the keyspace, and are read-only.
        return match params.verb {
            Verb::Get => caller.require(api, &Need::Read(b"\0", &RangeEnd::Open)),
            _ => Err(Error::without_index(
                Code::RootReadOnly,
                params.path.as_str(),
            )),
        };
    }
    match params.verb {
        Verb::Get if params.recursive => {
            caller.require(api, &Need::Read(&below.start, &below.end))?;
            caller.require(api, &Need::Read(&key, &RangeEnd::Single))
        }
        Verb::Get => caller.require(api, &Need::Read(&key, &RangeEnd::Single)),
        Verb::Post => caller.require(api, &Need::Write(&below.start, &below.end)),
        Verb::Put | Verb::Delete => {
            caller.require(api, &Need::Write(&key, &RangeEnd::Single))?;
            if params.recursive {
                caller.require(api, &Need::Write(&below.start, &below.end))?;
            }
            Ok(())
        }
    }
}

/// Reads a node. Also returns the memory that a response with it takes.
async fn look_up(
    handle: &Handle,
    path: Path,
    consistency: Consistency,
) -> Result<(Lookup, u64), Error> {
    let response = handle
        .read_txn(Lookup::request(&path), consistency)
        .await
        .map_err(to_v2_error)?;
    let revision = response.header.revision.0;
    let pages = response.body.replies.iter().map(|reply| match reply {
        TxnOpReply::Range(page) => page_bytes(page),
        _ => 0,
    });
    let bytes = pages.sum();
    let lookup = Lookup::from_reply(path, response.body, revision);
    Ok((lookup.ok_or_else(|| to_v2_error(Failure::Stopped))?, bytes))
}

fn page_bytes(page: &RangeReply) -> u64 {
    let cost = |kv: &KeyValue| COPIES * (kv.key.len() + kv.value.len()) as u64 + NODE_BYTES;
    page.kvs.iter().map(cost).sum()
}

/// A response and its memory reservation.
type Listed = (KeysResponse, Option<Reservation>);

/// The memory reservation of a growing listing.
struct ListingMemory<'b> {
    account: &'b Arc<Account>,
    reservation: Option<Reservation>,
    bytes: u64,
    /// The listing keeps every pair in the range, so the full amount is reserved with the first page.
    keeps_all: bool,
}

impl<'b> ListingMemory<'b> {
    const fn new(account: &'b Arc<Account>, keeps_all: bool) -> Self {
        Self {
            account,
            reservation: None,
            bytes: 0,
            keeps_all,
        }
    }

    /// Reserves memory for another page.
    async fn add(&mut self, page: &RangeReply) -> Result<(), Error> {
        let bytes = page_bytes(page);
        let pairs = (page.kvs.len() as u64).max(1);
        let expected = match std::mem::take(&mut self.keeps_all) {
            true => (bytes / pairs).saturating_mul(page.count),
            false => 0,
        };
        self.add_bytes(bytes, expected).await
    }

    async fn add_bytes(&mut self, bytes: u64, expected: u64) -> Result<(), Error> {
        self.bytes += bytes;
        let needed = self.bytes.max(expected);
        if needed <= UNRESERVED_BYTES_MAX as u64 {
            return Ok(());
        }
        match &mut self.reservation {
            Some(reservation) => reservation.grow(needed).await,
            None => {
                let reservation = self.account.response(needed).await;
                reservation.map(|reservation| self.reservation = Some(reservation))
            }
        }
        .map_err(|_| to_v2_error(Failure::TooManyRequests))
    }
}

async fn get(api: &Api, caller: &V2Caller, params: &Params) -> Result<Listed, Error> {
    let consistency = if params.quorum {
        Consistency::Linearizable
    } else {
        Consistency::Serializable
    };
    let handle = caller.handle(api);
    if let Some(raw_keys) = RawKeys::from_path(&params.path) {
        return get_raw_keys(api, &handle, raw_keys, consistency).await;
    }
    for _ in 0..LISTINGS_MAX {
        let (lookup, bytes) = look_up(&handle, params.path.clone(), consistency).await?;
        lookup.check_exists()?;
        if lookup.is_dir() {
            // A directory listing includes the values of its children.
            let below = params.path.subtree();
            caller.require(api, &Need::Read(&below.start, &below.end))?;
        }
        let mut memory = ListingMemory::new(&api.account, params.recursive);
        memory.add_bytes(bytes, 0).await?;
        let mut listing = Listing::new(lookup, params.recursive);
        let mut complete = true;
        while let Some(page) = listing.request() {
            match handle.range(page, Consistency::Serializable).await {
                Ok(page) => {
                    memory.add(&page.body).await?;
                    listing.add_page(page.body)?;
                }
                // The revision was compacted during the read. Restart at the latest one.
                Err(Failure::Refused(Refusal::Compacted)) => {
                    complete = false;
                    break;
                }
                Err(failure) => return Err(to_v2_error(failure)),
            }
        }
        if complete {
            let large = memory.reservation.is_some();
            let (leases, listing) = compute(large, || (listing.foreign_leases(), listing)).await?;
            let lease_ttls = read_lease_ttls(&handle, &leases).await;
            let response = compute(large, move || listing.finish(&lease_ttls, now_ms())).await?;
            return Ok((response, memory.reservation));
        }
    }
    Err(to_v2_error(Failure::TooManyRequests))
}

/// Runs a pass over a listing. That of a `large` one runs on a blocking thread, because it would hold up the other
/// connections of this worker.
async fn compute<T: Send + 'static>(
    large: bool,
    pass: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    if !large {
        return Ok(pass());
    }
    let result = tokio::task::spawn_blocking(pass).await;
    result.map_err(|_| to_v2_error(Failure::Stopped))
}

async fn get_raw_keys(
    api: &Api,
    handle: &Handle,
    mut raw_keys: RawKeys,
    mut consistency: Consistency,
) -> Result<Listed, Error> {
    let mut memory = ListingMemory::new(&api.account, false);
    while let Some(page) = raw_keys.request() {
        let page = handle.range(page, consistency).await.map_err(to_v2_error)?;
        memory.add(&page.body).await?;
        raw_keys.add_page(page.body, page.header.revision.0);
        // Later pages use the same revision, so local reads are enough.
        consistency = Consistency::Serializable;
    }
    let large = memory.reservation.is_some();
    let response = compute(large, || raw_keys.finish(&LeaseTtls::new(), now_ms())).await??;
    Ok((response, memory.reservation))
}

async fn write(api: &Api, caller: &V2Caller, params: &Params) -> Result<KeysResponse, Error> {
    let handle = &caller.handle(api);
    let mut granted = None;
    for _ in 0..ATTEMPTS_MAX {
        let decided = plan_write(handle, params).await;
        let (plan, index) = match decided {
            Ok(decided) => decided,
            Err(error) => {
                revoke_unused(api, granted).await;
                return Err(error);
            }
        };
        if let (Some((term, seconds)), None) = (plan.lease, granted) {
            granted = Some(grant(handle, term, seconds).await?);
        }
        let txn = plan.txn(granted.filter(|_| plan.lease.is_some()));
        let done = match handle.propose(Command::Txn(txn)).await {
            Ok(done) => done,
            Err(failure) => {
                if matches!(failure, Failure::Refused(_)) {
                    revoke_unused(api, granted).await;
                }
                return Err(Error {
                    index,
                    ..to_v2_error(failure)
                });
            }
        };
        if let Reply::Txn(reply) = done.body
            && reply.succeeded
        {
            return Ok(plan.finish(reply.revision.0));
        }
    }
    revoke_unused(api, granted).await;
    Err(to_v2_error(Failure::TooManyRequests))
}

async fn plan_write(handle: &Handle, params: &Params) -> Result<(Plan, i64), Error> {
    let (mut lookup, _) = look_up(handle, params.path.clone(), Consistency::Linearizable).await?;
    if params.verb == Verb::Post {
        let path = params.target(lookup.revision());
        (lookup, _) = look_up(handle, path, Consistency::Linearizable).await?;
    }
    let lease_ttls = read_lease_ttls(handle, &lookup.foreign_leases()).await;
    let plan = decide(params, &lookup, &lease_ttls, now_ms())?;
    Ok((plan, lookup.revision()))
}

/// Grants a lease whose id encodes its expiry. Retries on an id collision.
async fn grant(handle: &Handle, term: Expiration, seconds: i64) -> Result<LeaseId, Error> {
    loop {
        let id = term.lease(rand::random());
        match handle.lease_grant(id, seconds).await {
            Ok(_) => return Ok(id),
            Err(Failure::Refused(Refusal::LeaseExists)) => {}
            Err(failure) => return Err(to_v2_error(failure)),
        }
    }
}

/// Revokes an unused lease. If that fails, the lease still expires.
async fn revoke_unused(api: &Api, lease: Option<LeaseId>) {
    if let Some(id) = lease {
        let _ = api
            .handle
            .with_actor(Actor::Store)
            .propose(Command::LeaseRevoke { id, term: 0 })
            .await;
    }
}

async fn read_lease_ttls(handle: &Handle, leases: &[LeaseId]) -> LeaseTtls {
    let mut lease_ttls = LeaseTtls::new();
    for lease in leases.iter().take(TTL_LOOKUPS_MAX) {
        let lease_ttl = handle.lease_time_to_live(*lease, false).await;
        if let Ok(Some(lease_ttl)) = lease_ttl.map(|response| response.body) {
            lease_ttls.insert(*lease, lease_ttl.remaining_seconds);
        }
    }
    lease_ttls
}

fn respond(api: &Api, result: &KeysResponse, reservation: Option<Reservation>) -> Response<Body> {
    let status = if result.created {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    let json = result.json();
    // A write cannot be refused any more, so its response is counted without a wait.
    let reservation = reservation.or_else(|| body_reader::count_whole(&api.account, json.len()));
    let mut reply = response(status, JSON, Body::Plain(json.into()).holding(reservation));
    with_index(api, &mut reply, result.index);
    reply
}
