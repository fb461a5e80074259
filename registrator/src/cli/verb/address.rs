//! `muster explain` for an address or a container: asks the engine, the store and every front end, and follows one request along
//! the whole way (`verdict::trace`).

mod attempt;

use std::process::ExitCode;

use agent::clock::unix_nanos;
use catalog::agent::{CONFD_PREFIX, FrontEnd};
use catalog::certificate::order::{ORDER_PREFIX, Order};
use catalog::certificate::{CHALLENGE_KEY, names_for};
use catalog::route::{ANY_HOST, Route, lock};
use catalog::traffic::Query;
use etcd_client::{GetOptions, KvClient};
use futures::future::{join, join_all};
use serde_json::json;
use store_client::failure::describe;
use tokio::time::timeout;
use verdict::trace::{Trace, request};
use verdict::{Cause, Keys, Verdict};

use super::absent::{Absent, may_lack};
use super::inspector::{Inspector, store, store_error, unanswered};
use super::report::Report;
use super::responses::{PATIENCE, RESPONSE_TIMEOUT, Wait, await_response, trace_traffic};
use super::{
    EXIT_SUCCESS, FAILED, VerbResult, exit_code, fail, front_ends, listeners, networks, relays,
    running_agent, show,
};
use crate::registry::survey;
use crate::rules::container::Container;
use crate::rules::desired::{Evaluation, unrouted};
use crate::rules::routes::{Claims, Context};
use crate::settings::config::{Args, Config};

/// Explains an address, or a container of this host. `None` for a single word that is neither.
pub async fn explain(args: &Args, name: &str, report: &mut Report) -> Option<ExitCode> {
    let config = match Config::resolve(args) {
        Ok(config) => running_agent::merge(args, config).await.0,
        Err(error) => return Some(fail(2, &error.to_string(), error.hint())),
    };
    if !name.contains(['/', ':'])
        && let Ok((mut inspector, container)) = Inspector::find_container(&config, name).await
        // The engine would also match a short name such as `db` as an id prefix.
        && (container.name == name || name.len() >= 12)
    {
        return Some(exit_code(
            Box::pin(explain_container(
                &config,
                &mut inspector,
                &container,
                report,
            ))
            .await,
        ));
    }
    if !name.contains(['.', '/', ':']) && name != "localhost" {
        return None;
    }
    if name.parse().is_ok_and(catalog::relay::is_loopback) {
        // `own_proxy.rs` finds the instance for which it stands.
        return Some(ExitCode::SUCCESS);
    }
    Some(match request(name) {
        Ok(requested) => {
            exit_code(Box::pin(explain_addresses(&config, &[(&requested, None)], report)).await)
        }
        Err(reason) => fail(2, &format!("{name:?} {reason}"), None),
    })
}

async fn explain_container(
    config: &Config,
    inspector: &mut Inspector,
    container: &Container,
    report: &mut Report,
) -> VerbResult {
    let explanation = show::explanation(config, &container.id).await?;
    // Without the agent's flags, the explanation of a container without an instance would be a guess.
    let has_instance = explanation.ports.iter().any(|port| port.service.is_some());
    if explanation.registry_unread
        && !has_instance
        && let Some(message) = unanswered(config).await
    {
        return Err(message);
    }
    let (mut section, mut text) = (json!(explanation), explanation.to_text());
    inspector.read_definitions(config).await;
    inspector.read_neighbours(container).await?;
    let evaluation = inspector.evaluate_healthy(container);
    let has_route = evaluation.records().any(|record| !record.routes.is_empty());
    let lacks_route =
        !has_route && Claims::from_container(container, &Context::for_all_proxies()).wants_route;
    let claims = Claims::from_container(container, &inspector.rules.context);
    let remedy = claims.unnamed_hint().or(unrouted::remedy(container));
    if let Some(remedy) = remedy.filter(|_| evaluation.unrouted.is_some()) {
        text.push_str(&format!("  hint: {remedy}\n"));
        section["hint"] = json!(remedy);
    }
    report.add("container", section, &text);
    let refusal = running_agent::refusal(config, &inspector.rules.node, &container.name).await;
    let awaits_check = container.setup.pending_check.is_some() && explanation.skipped.is_some();
    let is_withheld = refusal.is_some() || explanation.has_failing_check || awaits_check;
    let status = if evaluation.wanted.is_empty() || lacks_route || is_withheld {
        FAILED
    } else {
        EXIT_SUCCESS
    };
    let routes = evaluation.records().flat_map(|record| {
        let service = Some(record.name.as_str());
        record.routes.iter().map(move |route| (route, service))
    });
    let routes: Vec<_> = routes.collect();
    Ok(status.max(Box::pin(explain_addresses(config, &routes, report)).await?))
}

/// The containers of this host, with what becomes of them.
struct Host {
    inspector: Inspector,
    containers: Vec<(Container, Evaluation)>,
}

impl Host {
    /// `None` if the engine is unreachable.
    async fn read(config: &Config) -> Option<Self> {
        let mut inspector = Inspector::new(config).await.ok()?;
        let all = inspector.containers().await.ok()?;
        inspector.read_definitions(config).await;
        inspector.share(&all);
        let evaluated = all.into_iter().map(|container| {
            let evaluation = inspector.evaluate_healthy(&container);
            (container, evaluation)
        });
        let containers = evaluated.collect();
        Some(Self {
            inspector,
            containers,
        })
    }
}

/// Explains each address, with the service that claims it, from one reading of the store and the engine.
async fn explain_addresses(
    config: &Config,
    addresses: &[(&Route, Option<&str>)],
    report: &mut Report,
) -> VerbResult {
    if addresses.is_empty() {
        return Ok(EXIT_SUCCESS);
    }
    let registry =
        front_ends::registry(config).ok_or("routes need the native layout in a store")?;
    let mut kv = match store(config).await {
        Ok(client) => client.kv_client().max_decoding_message_size(usize::MAX),
        Err(reason) => return Err(store_error(config, reason).await),
    };
    let pairs = kv
        .get(registry.as_str(), Some(GetOptions::new().with_prefix()))
        .await;
    let pairs = pairs.map_err(|error| format!("read {registry}: {}", describe(&error)))?;
    let mut keys = Keys::new(&registry);
    for pair in pairs.kvs() {
        keys.add(
            &String::from_utf8_lossy(pair.key()),
            pair.value(),
            pair.create_revision(),
        );
    }
    // Without the permission to read these, routes are explained from the records alone.
    survey::read(&kv, &keys.prefixes(), &mut keys).await;
    let verdict = verdict::judge(&keys);
    let (host, mut status) = (Box::pin(Host::read(config)).await, EXIT_SUCCESS);
    for &address in addresses {
        let trace = Box::pin(trace_address(
            config,
            address,
            (&keys, &verdict),
            host.as_ref(),
            &mut kv,
        ))
        .await;
        let subject = address.0.to_string();
        report.add_trace("route", &subject, &trace, &subject);
        if trace.has_failed {
            status = FAILED;
        }
    }
    Ok(status)
}

async fn trace_address(
    config: &Config,
    (requested, service): (&Route, Option<&str>),
    (keys, verdict): (&Keys, &Verdict<'_>),
    host: Option<&Host>,
    kv: &mut KvClient,
) -> Trace {
    let mut trace = Trace::default();
    let has_route = service.is_some() || verdict.route_for(requested).is_some();
    if !has_route && verdict.unrouted_for(requested).is_none() && trace.sites(keys, requested) {
        return trace;
    }
    let absent = Absent::new(keys, verdict, requested);
    let containers = trace_containers(&mut trace, host, requested, verdict, absent);
    if Box::pin(containers).await.is_some() {
        Box::pin(trace_route(
            &mut trace,
            config,
            (requested, service),
            (keys, verdict),
            kv,
        ))
        .await;
    }
    if let Some(hold) = verdict
        .route_for(requested)
        .and_then(|route| verdict.hold(route))
    {
        trace.note("hold", format!("{}; {}", hold.text, hold.hint));
    }
    let is_claimed = verdict.route_for(requested).is_some();
    for (closed, finding) in verdict.closed_routes() {
        // A fixed route for every host gets only the requests that no other route takes.
        if closed.matches(requested) && !(is_claimed && closed.host == ANY_HOST) {
            trace.fail::<()>("fixed route", finding.text, finding.hint);
        }
    }
    trace_order(&mut trace, kv, &requested.host).await;
    let mut served = verdict.table.routes.iter();
    let served = served.find(|one| one.route.matches(&requested.host, &requested.path));
    let awaited = verdict.route_for(requested).map(|one| one.service);
    let owner = served.map(|route| route.service).or(awaited);
    for (omitted, text) in &keys.omitted {
        if Some(omitted.as_str()) == owner {
            trace.note("template", text);
        }
    }
    if let Some(owner) = owner {
        trace.calls(&verdict.graph.chain(owner), unix_nanos());
    }
    trace
}

/// Reports a failing order for the host, also while its earlier certificate still works.
async fn trace_order(trace: &mut Trace, kv: &mut KvClient, host: &str) -> Option<()> {
    // Without this key, ACME is no longer in use.
    kv.get(CHALLENGE_KEY, None).await.ok()?.kvs().first()?;
    for name in names_for(host) {
        let found = kv.get(format!("{ORDER_PREFIX}{name}"), None).await.ok()?;
        let order = found
            .kvs()
            .first()
            .and_then(|pair| serde_json::from_slice::<Order>(pair.value()).ok());
        if let Some(error) = order.and_then(|order| order.error) {
            let hint = format!("fix that; `muster certs renew '{name}'` then tries at once");
            return trace.fail(
                "certificate",
                format!("the order for {name} failed: {error}"),
                &hint,
            );
        }
    }
    Some(())
}

/// The steps before the record.
async fn trace_containers(
    trace: &mut Trace,
    host: Option<&Host>,
    requested: &Route,
    verdict: &Verdict<'_>,
    mut absent: Absent,
) -> Option<()> {
    let table = &verdict.table;
    let is_served = table.routes.iter().any(|served| {
        !served.instances.is_empty() && served.route.matches(&requested.host, &requested.path)
    });
    let faults = labels(trace, host, requested, &mut absent);
    if let Some(finding) = verdict.unrouted_for(requested) {
        return trace.fail("label", finding.text, finding.hint);
    }
    for (fault, hint) in faults {
        match is_served || !absent.is_empty() {
            true => trace.note("label", fault),
            false => trace.fail("label", fault, hint)?,
        }
    }
    absent
        .report(trace, table, requested, host.map(|host| &host.inspector))
        .await
}

async fn trace_route(
    trace: &mut Trace,
    config: &Config,
    (requested, service): (&Route, Option<&str>),
    (keys, verdict): (&Keys, &Verdict<'_>),
    kv: &KvClient,
) -> Option<()> {
    let Verdict {
        table,
        fleet,
        front_ends,
        ..
    } = verdict;
    let served = trace.route(table, requested, service, verdict)?;
    trace.login(served, table, &verdict.records)?;
    if keys.unread.iter().any(|prefix| prefix == CONFD_PREFIX) {
        let hint = "grant the user read access to /muster/status/";
        return trace.fail("proxy", format!("cannot read {CONFD_PREFIX}"), hint);
    } else if keys.proxies.is_empty() && is_proxied(keys, served.service) {
        trace.note(
            "proxy",
            "no proxy serves routes, but your own proxy's template reads this service",
        );
        return Some(());
    } else if keys.proxies.is_empty() {
        let hint = "start `muster confd --proxy` or `muster up --proxy`";
        return trace.fail("proxy", "no confd announces that it serves routes", hint);
    }
    relays::trace(trace, fleet, served).await;
    let proxies = trace.proxies_for(front_ends, served.route);
    let ask = async |front_end: &FrontEnd, mut trace: Trace| {
        if trace.front_end(front_end, served).is_some() {
            let response = attempt::response(
                &mut trace,
                config,
                &front_end.proxy,
                requested,
                &served.route.options,
            );
            match await_response(config, &front_end.proxy, Box::pin(response)).await {
                Wait::Ended => {}
                Wait::TimedOut => trace.timed_out(RESPONSE_TIMEOUT),
                Wait::ProxyHangs => trace.hung_proxy(front_end),
            }
        }
        trace
    };
    let mut asked = join_all(proxies.iter().map(|proxy| ask(proxy, trace.clone())));
    let branches = match timeout(PATIENCE, &mut asked).await {
        Ok(branches) => branches,
        Err(_) => {
            join(asked, tell_known_cause(verdict, served.route, kv))
                .await
                .0
        }
    };
    let (shared, mut statuses) = (trace.steps.len(), Vec::new());
    for (&front_end, branch) in proxies.iter().zip(&branches) {
        trace.join(branch, shared);
        statuses.extend(branch.status.map(|status| (front_end, status)));
    }
    trace.different_additions(front_ends, served.route);
    trace.failing_hop(fleet, served, &statuses);
    let has_error = statuses
        .iter()
        .any(|(_, status)| matches!(status, 502..=504));
    listeners::trace(trace, served, has_error);
    if has_error {
        // The explanation of a container has begun with its warnings.
        Box::pin(networks::trace(trace, config, served, service.is_none())).await;
    }
    let blank = trace.without_steps();
    let fails_again = async || {
        let asked = proxies.iter().map(|proxy| ask(proxy, blank.clone()));
        join_all(asked).await.iter().any(|branch| branch.has_failed)
    };
    Box::pin(trace_traffic(
        trace,
        kv,
        (served.route, verdict),
        fails_again,
    ))
    .await;
    if !trace.has_failed && needs_dns(&requested.host) {
        let host = &requested.host;
        trace.note("name", format!("not looked up; if clients cannot find {host}, point it to a proxy's host in DNS or /etc/hosts"));
    }
    Some(())
}

fn is_proxied(keys: &Keys, service: &str) -> bool {
    let mut records = keys.records.iter().filter(|record| record.name == service);
    records.any(|record| {
        let key = format!("{}{service}/{}", keys.registry(), record.instance);
        keys.served.files_of(&key, record).next().is_some()
    })
}

/// Says what the store and the clients' requests show already, while the front ends keep the command waiting.
async fn tell_known_cause(verdict: &Verdict<'_>, route: &Route, kv: &KvClient) {
    let summary = store_client::traffic::read(kv, &Query::of_route(route))
        .await
        .unwrap_or_default();
    let own = verdict.routes.get(&lock::name(route));
    let cause = own.and_then(|one| {
        one.cause
            .as_ref()
            .map(Cause::sentence)
            .or_else(|| one.reason.clone())
    });
    let problems = summary.routes.iter().flat_map(|one| one.problems());
    for text in cause
        .as_deref()
        .into_iter()
        .chain(problems.map(|(_, text)| text).take(1))
    {
        eprintln!("known so far: {}", show::printable(text));
    }
    eprintln!("waiting up to {RESPONSE_TIMEOUT:?} for the proxies");
}

/// Browsers and curl resolve the names below `localhost` themselves.
fn needs_dns(host: &str) -> bool {
    let is_local = host.rsplit('.').next() == Some("localhost");
    !is_local && host != ANY_HOST && host.parse::<std::net::IpAddr>().is_err()
}

/// Looks at the containers of this host. Returns why those that mention the host name have no route for it, with hints.
fn labels(
    trace: &mut Trace,
    host: Option<&Host>,
    requested: &Route,
    absent: &mut Absent,
) -> Vec<(String, String)> {
    let Some(Host {
        inspector,
        containers,
    }) = host
    else {
        trace.note("label", "not checked: this host's engine is unreachable");
        return Vec::new();
    };
    let mut faults = Vec::new();
    for (container, evaluation) in containers {
        let routes: Vec<&Route> = evaluation
            .records()
            .flat_map(|record| &record.routes)
            .collect();
        let mut settings = container.labels.values().chain(&container.env);
        let unable = absent.add_if_unable(inspector, container, requested);
        let is_match = |route: &&Route| route.matches(&requested.host, &requested.path);
        if let Some(route) = routes.iter().copied().find(is_match).or(unable.as_ref()) {
            if unable.is_none() {
                absent.add_able(container);
            }
            trace.pass(
                "label",
                format!("container {} claims {route}", container.name),
            );
        } else if routes.iter().all(|route| route.host != requested.host)
            && requested.host != ANY_HOST
            && may_lack(&evaluation.missing_routes, requested)
            && settings.any(|value| value.to_lowercase().contains(&requested.host))
        {
            let skipped = evaluation.skipped.iter().filter(|_| {
                Claims::from_container(container, &Context::for_all_proxies()).wants_route
            });
            let reasons = skipped
                .map(ToString::to_string)
                .chain(evaluation.warnings.iter().cloned())
                .chain(evaluation.unsupported.iter().cloned());
            let name = &container.name;
            let hint = unrouted::remedy(container).map_or_else(
                || format!("fix that, and create the container again if you change its labels; `muster explain {name}` has the details"),
                str::to_owned,
            );
            faults.extend(
                reasons.map(|reason| (format!("container {name}: {reason}"), hint.clone())),
            );
        }
    }
    faults
}
