//! `muster doctor`: checks a store and the local machine, and reports each problem with advice. `finding.rs` prints
//! the result of a check; the other modules implement the checks. The command changes nothing: it only reads, and
//! measures the disk with an unnamed temporary file.

mod addresses;
mod alarm;
mod browsers;
pub(crate) mod certificates;
mod clock;
mod disk;
mod engine;
mod exposure;
pub(crate) mod finding;
mod guesses;
mod https;
pub(crate) mod members;
pub(crate) mod page;
mod prefixes;
mod proxies;
mod services;
mod watch;

use std::path::PathBuf;
use std::process::ExitCode;

use agent::clock::unix_nanos;
use catalog::record::Record;
use registrator::settings::config::DOCKER_HOST_DEFAULT;
use store_client::connect::certificate_hint;
use store_client::failure::{HANG_UP, HANG_UP_HINT};
use store_ctl::connect::{connect, with_timeout};
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::{Member, RangeRequest};
use store_proto::mvccpb::KeyValue;
use tokio::task::JoinSet;
use verdict::hosts::findings as fleet;

pub(crate) use self::finding::bytes;
use self::members::MemberProbe;
use self::prefixes::Prefixes;
use crate::overview;
use crate::overview::fleet::{Store, range};
use verdict::hosts::Fleet;
use verdict::{Finding, Keys, Kind, Severity};

/// Exit status for warnings without errors.
const EXIT_WARNING: u8 = 1;
/// Exit status if a check failed.
const EXIT_ERROR: u8 = 3;

/// The entry in a member's status errors while its disk is full. The protocol has no code for it.
pub(crate) const DISK_FULL: &str = "disk full";
const DISK_FULL_ADVICE: &str =
    "free space on that disk or enlarge it; the store then accepts writes again by itself";

/// 1 MiB: target size of a range response, to keep the load on the store low.
const PAGE_BYTES: usize = 1 << 20;
/// More than a store within its default quota usually has.
const KEYS_MAX_DEFAULT: u64 = 1_000_000;
/// Keys in the first page. Later pages are sized from the previous one.
const FIRST_PAGE: i64 = 256;
/// Maximum keys per page, however small they are.
const PAGE_KEYS_MAX: i64 = 10_000;

/// Flags of `muster doctor`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  all checks passed\n  1  at least one warning\n  2  invalid usage\n  3  at least one check failed\n\n\
                  Prints one line per check: `ok`, `WARN`, `WRONG`, or `-` (skipped). The global flags \
                  and their ETCDCTL_… variables are those of `muster ctl`; the flags for this machine use the names \
                  of the store's flags and their ETCD_… variables.\n\n\
                  Examples:\n  muster doctor\n  \
                  muster doctor --strict --json",
    max_term_width = 100
)]
pub struct Args {
    #[command(flatten)]
    globals: Globals,
    /// Data folder of the local store, to measure its disk [default: only the free space in that of `muster up`]
    #[arg(long, env = "ETCD_DATA_DIR", value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
    /// Client listen URLs of the local store
    #[arg(
        long,
        env = "ETCD_LISTEN_CLIENT_URLS",
        value_name = "URLS",
        value_delimiter = ','
    )]
    listen_client_urls: Vec<String>,
    /// Peer listen URLs of the local store
    #[arg(
        long,
        env = "ETCD_LISTEN_PEER_URLS",
        value_name = "URLS",
        value_delimiter = ','
    )]
    listen_peer_urls: Vec<String>,
    /// Container engine of this machine
    #[arg(
        long,
        env = "DOCKER_HOST",
        value_name = "URL",
        default_value = DOCKER_HOST_DEFAULT
    )]
    docker_host: String,
    /// The store's certificate for client connections
    #[arg(long, env = "ETCD_CERT_FILE", value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// CA certificates that the store uses to verify clients
    #[arg(long, env = "ETCD_TRUSTED_CA_FILE", value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// The store's certificate for peer connections
    #[arg(long, env = "ETCD_PEER_CERT_FILE", value_name = "FILE")]
    peer_cert_file: Option<PathBuf>,
    /// CA certificates that the store uses to verify peers
    #[arg(long, env = "ETCD_PEER_TRUSTED_CA_FILE", value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Maximum number of keys to read to find the largest prefixes; 0 skips this check. By default, they are shown in JSON and
    /// when space is short
    #[arg(long, value_name = "KEYS", default_value_t = KEYS_MAX_DEFAULT)]
    keys_max: u64,
    /// Also warn of a host or route that is drained or in maintenance, and of each agent's problems
    #[arg(long)]
    strict: bool,
    /// Print JSON: a list of objects with the fields what, kind, subject, ok, severity, detail and advice
    #[arg(long)]
    json: bool,
    /// For watch.sh: check nothing, read a report from standard input, and tell the changes that have lasted this long
    #[arg(long, hide = true, value_name = "SECONDS")]
    tell_after: Option<u64>,
}

/// Runs the checks, prints the findings and returns the exit status.
pub(crate) async fn run(mut args: Args) -> Result<ExitCode, Failure> {
    if let Some(seconds) = args.tell_after {
        return watch::run(seconds).map(|()| ExitCode::SUCCESS);
    }
    args.docker_host = Box::pin(engine::find(&args.docker_host)).await;
    let found = match resolve_endpoints(&mut args.globals).await {
        Ok(()) => check(&args).await,
        Err(failure) => vec![Finding::error("store", failure.one_line(), "")],
    };
    Ok(print_findings(&found, args.json || args.globals.is_json()))
}

/// Prints the findings and returns the exit status.
pub(crate) fn print_findings(found: &[Finding], as_json: bool) -> ExitCode {
    if as_json {
        let list: Vec<_> = found.iter().map(finding::to_json).collect();
        println!("{}", serde_json::Value::from(list));
    } else {
        print!("{}", finding::to_text(found));
    }
    match found.iter().map(|finding| finding.severity).max() {
        Some(Severity::Error) => ExitCode::from(EXIT_ERROR),
        Some(Severity::Warning) => ExitCode::from(EXIT_WARNING),
        _ => ExitCode::SUCCESS,
    }
}

/// Validates the global flags and resolves the endpoints from SRV records if requested.
pub(crate) async fn resolve_endpoints(globals: &mut Globals) -> Result<(), Failure> {
    *globals = globals.resolve().await?;
    Ok(())
}

async fn check(args: &Args) -> Vec<Finding> {
    let folder = args.data_dir.clone();
    let disk = tokio::task::spawn_blocking(move || match &folder {
        Some(folder) => disk::check(folder),
        None => disk::check_default(),
    });
    let disk = disk.await.ok();
    // The disk test stalls processes, and would distort the clock check. The other checks run meanwhile.
    let clock = tokio::task::spawn_blocking(clock::check);
    let mut found = Vec::from_iter(disk);
    found.extend(check_host(args).await);
    let first = Box::pin(check_store(args, &mut found)).await;
    let position = usize::from(!found.is_empty());
    found.splice(position..position, clock.await.ok());
    [first, found].concat()
}

/// Adds to `found`, and returns the warnings about services: the cause of a failing route belongs on the first screen.
async fn check_store(args: &Args, found: &mut Vec<Finding>) -> Vec<Finding> {
    let globals = &args.globals;
    let store = match Box::pin(identify(globals)).await {
        Ok(store) => store,
        Err(finding) => {
            found.push(finding);
            return Vec::new();
        }
    };
    let (keys, mut routed) = Box::pin(survey(&store, globals)).await;
    let verdict = verdict::judge(&keys);
    let calls = verdict.findings.iter().filter(|one| one.kind == Kind::Call);
    let named = Vec::from_iter(calls.map(|one| one.service.clone()));
    let guessed_ports = verdict.guessed_ports();
    let selected = services::check(&verdict, drains(globals).await, args.strict);
    let (warnings, notes): (Vec<_>, Vec<_>) = selected.into_iter().partition(Finding::is_warning);
    found.extend(Box::pin(engine::awaited(&args.docker_host, &keys, globals)).await);
    found.extend(Box::pin(engine::forbidden(&args.docker_host, &keys)).await);
    routed.retain(|one| !one.routes.is_empty());
    let (Store::Cluster(list) | Store::Fleet(_, list)) = &store;
    let bridges = exposure::bridges(list, globals).await;
    let has_majority = match store {
        Store::Cluster(list) => {
            found.extend(Box::pin(check_cluster(&list.members, globals)).await);
            true
        }
        Store::Fleet(hosts, list) => {
            found.extend(Box::pin(check_fleet(&hosts, &list.members, globals)).await);
            hosts.is_current
        }
    };
    if has_majority {
        found.extend(https::check(globals).await);
        for (grant, text) in Box::pin(crate::grants::problems(globals, &named)).await {
            found.push(Finding::warning("grants", text, "").about("grant", grant));
        }
    }
    found.extend(proxies::check(globals).await);
    found.extend(exposure::published_ports(&routed, &args.docker_host).await);
    found.extend(bridges);
    let guesses = guesses::check(&args.docker_host, globals, guessed_ports).await;
    found.extend([notes, guesses].concat());
    let lacks_space = |one: &Finding| {
        ["quota", "alarm", "disk"]
            .iter()
            .any(|name| one.check.starts_with(name))
            && one.is_warning()
    };
    if args.json || args.keys_max != KEYS_MAX_DEFAULT || found.iter().any(lacks_space) {
        found.extend(largest(args).await);
    }
    warnings
}

/// The keys that the findings follow from, and all records, even if they may be out of date.
async fn survey(store: &Store, globals: &Globals) -> (Keys, Vec<Record>) {
    let mut keys = Box::pin(crate::traffic::survey(globals)).await;
    let records = keys.records.clone();
    if matches!(store, Store::Fleet(hosts, _) if !hosts.is_current) {
        // Without a majority, only the requests are up to date.
        keys.traffic = std::mem::take(&mut keys).traffic;
    }
    for pair in readable(catalog::agent::PREFIX, globals).await {
        keys.add_status(&String::from_utf8_lossy(&pair.key), &pair.value);
    }
    (keys, records)
}

/// The keys below a prefix; none without permission to read them.
async fn readable(prefix: &str, globals: &Globals) -> Vec<KeyValue> {
    let Ok(connection) = connect(globals).await else {
        return Vec::new();
    };
    let listed = range(prefix, true, &connection, globals).await;
    listed.map(|listed| listed.kvs).unwrap_or_default()
}

async fn drains(globals: &Globals) -> Vec<Finding> {
    let Ok(connection) = connect(globals).await else {
        return Vec::new();
    };
    let drained = overview::fleet::drained(&connection, globals).await;
    Vec::from_iter(
        drained
            .iter()
            .map(|(node, state)| fleet::drain(node, *state)),
    )
}

async fn check_fleet(hosts: &Fleet, listed: &[Member], globals: &Globals) -> Vec<Finding> {
    let mut found = fleet::host_findings(hosts, unix_nanos());
    found.extend([fleet::quorum(hosts), fleet::versions(hosts)]);
    found.extend(clock::of_hosts(hosts));
    found.extend(exposure::client_ports(hosts, listed, globals).await);
    if let Some(probe) = members::probe_contacted(hosts, listed, globals).await {
        found.extend(members::evaluate_alone(&probe, hosts.is_current));
        found.extend(check_endpoint(&probe, globals).await);
    }
    found
}

/// What a member's HTTP responses show: its rules for web pages, and its clock.
async fn check_endpoint(probe: &MemberProbe, globals: &Globals) -> Vec<Finding> {
    let mut found = Vec::from_iter(browsers::check(&probe.endpoint, globals).await);
    if let Some(page) = &probe.metrics
        && let Some(date) = page.date
    {
        let ahead = clock::skew_seconds(date, page.sent_at, page.received_at);
        found.push(clock::evaluate_skew(&probe.endpoint, ahead));
    }
    found
}

async fn check_cluster(listed: &[Member], globals: &Globals) -> Vec<Finding> {
    let all = probe_members(listed.to_vec(), globals).await;
    let mut found = members::evaluate(&all);
    for probe in &all {
        found.extend(check_endpoint(probe, globals).await);
    }
    found.extend(addresses::check_advertised(listed));
    found.extend(addresses::peers(listed, globals).await);
    let urls = listed
        .iter()
        .flat_map(|member| member.client_ur_ls.iter().chain(&member.peer_ur_ls));
    for url in urls.filter(|url| url.starts_with("https:") || url.starts_with("unixs:")) {
        found.push(certificates::check_url(url, globals).await);
    }
    found
}

/// Runs the checks that need no running store.
async fn check_host(args: &Args) -> Vec<Finding> {
    let mut found =
        vec![engine::check(&args.docker_host, args.docker_host != DOCKER_HOST_DEFAULT).await];
    let listen = args.listen_client_urls.iter().chain(&args.listen_peer_urls);
    let listen = listen.filter(|url| !url.is_empty());
    found.extend(listen.map(|url| addresses::check_bindable(url)));
    let globals = &args.globals;
    let files = certificates::configured_paths([
        ("of the store", args.cert_file.as_ref()),
        ("authorities of the store", args.trusted_ca_file.as_ref()),
        ("of the store for peers", args.peer_cert_file.as_ref()),
        (
            "authorities of the store for peers",
            args.peer_trusted_ca_file.as_ref(),
        ),
        ("of this client", globals.connection.cert.as_ref()),
        (
            "authorities of this client",
            globals.connection.cacert.as_ref(),
        ),
    ]);
    found.extend(
        files
            .into_iter()
            .map(|(kind, path)| certificates::check_file(kind, path)),
    );
    found
}

/// Queries every member of a cluster.
pub(crate) async fn probe_members(listed: Vec<Member>, globals: &Globals) -> Vec<MemberProbe> {
    let mut tasks = JoinSet::new();
    for member in listed {
        tasks.spawn(members::probe(member, globals.clone()));
    }
    let mut all: Vec<MemberProbe> = tasks.join_all().await;
    all.sort_by(|probe, other| probe.name.cmp(&other.name));
    all
}

#[expect(clippy::result_large_err, reason = "it is called once")]
pub(crate) async fn identify(globals: &Globals) -> Result<Store, Finding> {
    let store = async { overview::fleet::identify(&connect(globals).await?, globals).await };
    store.await.map_err(|failure| {
        let endpoints = globals.endpoints.join(", ");
        if failure.is_hang_up() {
            let detail = format!("{endpoints}: {failure} ({HANG_UP})");
            return Finding::error("store", detail, HANG_UP_HINT);
        }
        if let Some(failure) = failure.unanswered() {
            let advice = failure.hint.as_deref().unwrap_or_default();
            return Finding::error("store", failure.message.clone(), advice);
        }
        let detail = format!("{endpoints}: {}", failure.one_line());
        let advice = certificate_hint(&detail).unwrap_or(
            "set --endpoints to a running member, with --cacert and --user if it requires TLS or authentication",
        );
        Finding::error("store", detail, advice)
    })
}

/// Reports the largest prefixes.
async fn largest(args: &Args) -> Vec<Finding> {
    if args.keys_max == 0 {
        return Vec::new();
    }
    let (prefixes, count) = match read(args).await {
        Ok(read) => read,
        Err(failure) => {
            return vec![Finding::skipped(
                "prefixes",
                format!("not read: {}", failure.one_line()),
            )];
        }
    };
    let summary = prefixes.finish();
    let (by_bytes, by_versions) = summary.lines();
    let mut of = format!("{} keys, {}", summary.all.keys, bytes(summary.all.bytes));
    if summary.all.keys < count {
        of = format!("{of} (of {count} keys in total; raise --keys-max to read more)");
    }
    if by_bytes.is_empty() {
        return vec![Finding::ok("prefixes", of)];
    }
    vec![
        Finding::ok("prefixes", format!("{of}; by bytes: {by_bytes}")),
        Finding::ok("prefixes", format!("by versions: {by_versions}")),
    ]
}

/// Reads up to `--keys-max` keys at one revision, in serializable pages. Also returns the total key count.
async fn read(args: &Args) -> Result<(Prefixes, u64), Failure> {
    let globals = &args.globals;
    let mut client = KvClient::new(connect(globals).await?)
        .max_decoding_message_size(store_ctl::connect::RESPONSE_BYTES_MAX);
    let mut prefixes = Prefixes::new();
    let mut request = RangeRequest {
        key: bytes::Bytes::from_static(b"\0"),
        range_end: bytes::Bytes::from_static(b"\0"),
        limit: FIRST_PAGE,
        serializable: true,
        ..RangeRequest::default()
    };
    let (mut read, mut count) = (0, 0);
    while read < args.keys_max {
        let page = with_timeout(globals, client.range(request.clone())).await?;
        if request.revision == 0 {
            request.revision = page.header.map_or(0, |header| header.revision);
            count = u64::try_from(page.count).unwrap_or(0);
        }
        let mut page_bytes = 0;
        for pair in &page.kvs {
            let versions = u64::try_from(pair.version).unwrap_or(0);
            prefixes.add(&pair.key, pair.value.len(), versions);
            page_bytes += pair.key.len() + pair.value.len();
        }
        read += page.kvs.len() as u64;
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            break;
        };
        request.key = [last.key.as_ref(), b"\0"].concat().into();
        let fits = page.kvs.len() * PAGE_BYTES / page_bytes.max(1);
        request.limit = i64::try_from(fits)
            .unwrap_or(PAGE_KEYS_MAX)
            .clamp(1, PAGE_KEYS_MAX);
    }
    Ok((prefixes, count))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_is_well_formed() {
        <super::Args as clap::Args>::augment_args(clap::Command::new("doctor")).debug_assert();
    }
}
