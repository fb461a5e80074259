//! Plans the whole project, prints the plan, and names all obstacles. It changes images, and no container.

pub(crate) mod dry_run;
pub(crate) mod images;
mod json;
mod lint;
mod other_projects;
mod pins;
mod test_requests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use agent::Failure;
use catalog::agent::FrontEnd;
use catalog::grant::USAGE_PREFIX;
use catalog::usage;
use futures::future::try_join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::deploy::access::context::Context;
use crate::deploy::access::store::Registry;
use crate::deploy::decide::container::{Container, names};
use crate::deploy::decide::plan::order::{Order, Subject};
use crate::deploy::decide::plan::steps::{Action, Step, schedule};
use crate::deploy::decide::test_request::EXAMPLE;
use crate::deploy::decide::update::downtime;
use crate::deploy::plan::dry_run::DryRun;
use crate::deploy::plan::images::{Fetched, fetch_all};
use crate::deploy::plan::lint::Lint;

use crate::deploy::terminal::{confirm, report, say};

/// For what only adds a line to the plan. A dry run needs no running muster.
pub(crate) const NOTE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Plan {
    pub(crate) steps: Vec<Step>,
    /// The containers of services that have left the file, if the user wants them removed.
    pub(crate) orphans: Vec<Container>,
    /// See [`Fetched::pins`].
    pub(crate) pins: Vec<String>,
    /// The keys and values that keep what `--share-names` has accepted.
    pub(crate) accepted: BTreeMap<String, String>,
}

/// `names` are in the order of their dependencies. Returns `None` after a refusal, which it has printed.
pub(crate) async fn plan(
    context: &Context<'_>,
    names: &[&str],
    registry: Option<&Registry>,
) -> Result<Option<Plan>, Failure> {
    let (project, containers) = (context.project, context.containers().await?);
    let mut subjects = Vec::from_iter(names.iter().map(|name| context.subject(name, &containers)));
    let Fetched {
        mut obstacles,
        pins,
    } = Box::pin(fetch_all(context, &subjects)).await?;
    let is_off = |one: &mut Subject<'_>| {
        let has_none = one.containers_of(one.name).next().is_none();
        project.services[one.name].replicas() == 0 && (has_none || !context.args.yes)
    };
    for one in subjects.extract_if(.., is_off) {
        say(
            one.name,
            "left as it is, because the file asks for no container; --yes removes any that it has",
        );
    }
    let lint = Lint::new(context, &subjects, &containers, registry).await?;
    let planned = lint.records.clone();
    let known = Box::pin(other_projects::read(
        context,
        planned,
        &containers,
        registry,
    ))
    .await;
    subjects.retain(|one| obstacles.iter().all(|(other, _)| *other != one.name));
    let (dry_run, mut steps) = (
        Box::pin(DryRun::of_all(context, &subjects)).await?,
        Vec::new(),
    );
    for subject in subjects {
        let planned = async {
            let step = dry_run.facts(context, subject, &steps).await?.plan()?;
            other_projects::check(context, &known, &step)?;
            check(context, &step, &containers, &lint)
                .await
                .map(|()| step)
        };
        let planned = Box::pin(planned).await;
        match planned {
            Ok(step) => steps.push(step),
            Err(refusal) => obstacles.push((subject.name, not_updated(refusal))),
        }
    }
    let steps = schedule(project, steps);
    let (mut notes, mut accepted) = (BTreeSet::new(), BTreeMap::new());
    let tests = try_join_all(
        steps
            .iter()
            .map(|step| test_requests::describe(context, step)),
    )
    .await?;
    for (step, tests) in steps.iter().zip(tests) {
        tell(context, step, &containers, &lint).await?;
        for line in tests {
            say(&step.name, &line);
        }
        lint.print_findings(context, step, &mut notes);
        accepted.extend(other_projects::announce(context, &known, step));
        context
            .announce_downtime(step, &containers, &lint, registry)
            .await?;
    }
    if registry.is_some()
        && let Ok(Some(state)) =
            timeout(NOTE_TIMEOUT, Box::pin(context.node.overridden_state())).await
    {
        let host = context.node.name();
        say(
            &project.name,
            &format!(
                "{host} is {state} and gets no traffic until `muster undrain node/{host}`, so only muster's own requests test a new version"
            ),
        );
    }
    let orphans = find_orphans(context, &containers).await?;
    let gaps = Vec::from_iter(
        steps
            .iter()
            .filter_map(|step| Some((step.name.as_str(), step.gap.clone()?))),
    );
    let is_accepted =
        gaps.is_empty() || context.args.yes || (obstacles.is_empty() && ask(context, &gaps).await);
    if !is_accepted {
        obstacles.extend(gaps.into_iter().map(|(name, gap)| {
            let hint = format!(
                "{}; or pass --yes, which accepts the downtime",
                gap.hint.as_deref().unwrap_or_default()
            );
            (name, not_updated(gap).hint(hint))
        }));
    }
    for (name, failure) in &obstacles {
        report(name, failure);
    }
    if context.args.json {
        println!(
            "{}",
            json::plan(&project.name, &steps, &orphans, &obstacles)
        );
    }
    if !obstacles.is_empty() {
        say(
            &project.name,
            "no container was changed, and no job has run",
        );
        return Ok(None);
    }
    Ok(Some(Plan {
        steps,
        orphans,
        pins,
        accepted,
    }))
}

/// Refuses a step that is certain to fail.
async fn check(
    context: &Context<'_>,
    step: &Step,
    containers: &[Container],
    lint: &Lint<'_>,
) -> Result<(), Failure> {
    for network in &step.changed_networks {
        let is_own = |id: &String| {
            containers
                .iter()
                .any(|one| one.id() == id && context.project.services.contains_key(one.service()))
        };
        let mut attached = context.engine().attached_to(network).await?;
        attached.retain(|id, _| !is_own(id));
        if let Some(other) = attached.into_values().next() {
            return Err(Failure::new(format!(
                "the network {network} has changed, and {other} still uses it"
            ))
            .hint("undo that change, or stop that container first"));
        }
    }
    if matches!(step.action, Action::Update(_) | Action::Restart) {
        for container in step.old.iter().chain(&step.kept) {
            let files = Box::pin(context.files_of(container)).await?;
            if let Some(file) = files.into_iter().find(|file| file.is_frozen()) {
                let error = file
                    .error
                    .as_deref()
                    .unwrap_or("`muster agents` shows its error");
                return Err(Failure::new(format!(
                    "the file of {} cannot follow its containers: {error}",
                    file.name
                ))
                .hint(
                    "fix that error, and deploy again; that proxy would keep the old addresses",
                ));
            }
        }
    }
    if let Some(Err(reason)) = &context.project.services[&step.name].test {
        return Err(Failure::new(format!("x-muster is invalid: {reason}"))
            .hint(format!("write it as in {EXAMPLE}")));
    }
    if step.action == Action::Start {
        check_ports(context, &step.name, &lint.front_ends).await?;
    }
    lint.refusal(context, step).map_or(Ok(()), Err)
}

/// Refuses a host port on which this host's proxy listens.
async fn check_ports(
    context: &Context<'_>,
    name: &str,
    front_ends: &[FrontEnd],
) -> Result<(), Failure> {
    let own = front_ends
        .iter()
        .filter(|one| one.name.split('/').next() == Some(context.node.name()));
    for taken in own
        .flat_map(|one| [one.proxy.http, one.proxy.https])
        .flatten()
    {
        let mut ports = context.project.services[name].host_ports();
        let overlaps = ports.any(|port| {
            let is_everywhere =
                taken.ip().is_unspecified() || port.address.is_none_or(|own| own.is_unspecified());
            port.is_tcp
                && port.number == taken.port()
                && (is_everywhere || port.address == Some(taken.ip()))
        });
        let at = match taken.ip().is_unspecified() {
            true => SocketAddr::from((Ipv4Addr::LOCALHOST, taken.port())),
            false => taken,
        };
        // The proxy opens its HTTPS port only once it has a certificate.
        if overlaps
            && matches!(
                timeout(NOTE_TIMEOUT, TcpStream::connect(at)).await,
                Ok(Ok(_))
            )
        {
            return Err(Failure::new(format!("it publishes the port {}, which muster's proxy has", taken.port()))
                .hint("if this service is a proxy such as Traefik, remove it from the file, since muster serves its routes; otherwise give it a route in place of the port"));
        }
    }
    Ok(())
}

/// Prints a step. A dry run also tells how a service that needs no update now would get one.
async fn tell(
    context: &Context<'_>,
    step: &Step,
    containers: &[Container],
    lint: &Lint<'_>,
) -> Result<(), Failure> {
    let (name, mut line) = (step.name.as_str(), step.to_string());
    match step.action {
        Action::Keep | Action::Start if context.args.dry_run => {
            line += &format!("; {}", lint.outlook(context, name));
        }
        Action::Update(Order::StartFirst) if step.is_recreated => {
            if let Some(reason) = context.subject(name, containers).inference() {
                line += &format!("; {reason}");
            }
        }
        Action::Update(Order::StopFirst) if step.kept.is_empty() => {
            let group = context.project.group(name);
            if group.len() > 1 {
                line += &format!(", together with {}", group[1..].join(", "));
            }
            if let Some(limit) = context.rollback_limit(name, &step.old).await? {
                line += &format!("; {limit}");
            }
        }
        _ => {}
    }
    say(name, &line);
    let has_needs = !context.project.services[name].depends_on.is_empty();
    if let Some(text) = context
        .compose
        .outdated()
        .filter(|_| has_needs && step.is_recreated && !step.old.is_empty())
    {
        say(name, &format!("it may be unchanged: {text}"));
    }
    Ok(())
}

/// Names the containers of services that have left the file. Returns those that are to be removed.
async fn find_orphans(
    context: &Context<'_>,
    containers: &[Container],
) -> Result<Vec<Container>, Failure> {
    let mut orphans = containers.to_vec();
    orphans.retain(|one| !context.project.services.contains_key(one.service()));
    if orphans.is_empty() {
        return Ok(orphans);
    }
    let known = match context.compose.all_services().await {
        Ok(known) => known,
        Err(failure) if context.args.remove_orphans => return Err(failure),
        // Without the list, a service of another profile would pass for an orphan.
        Err(_) => return Ok(Vec::new()),
    };
    orphans.retain(|one| !known.contains(one.service()));
    let removes =
        context.args.remove_orphans || context.compose.is_set("COMPOSE_REMOVE_ORPHANS").await;
    if !removes && context.compose.is_set("COMPOSE_IGNORE_ORPHANS").await {
        orphans.clear();
    }
    for one in &orphans {
        let name = names(std::slice::from_ref(one));
        let line = match (removes, one.is_running() && context.is_served(one)) {
            (true, true) if one.holds_resources() => {
                format!("remove the orphan {name} first, with downtime")
            }
            (true, _) => format!("remove the orphan {name}"),
            (false, true) => format!(
                "the orphan {name} stays and still gets requests; --remove-orphans removes it"
            ),
            (false, false) => format!("the orphan {name} stays; --remove-orphans removes it"),
        };
        say(one.service(), &line);
    }
    orphans.retain(|_| removes);
    Ok(orphans)
}

async fn ask(context: &Context<'_>, gaps: &[(&str, Failure)]) -> bool {
    let lines = gaps
        .iter()
        .map(|(name, gap)| format!("{name} needs downtime: {}", gap.message));
    !context.args.dry_run
        && confirm(
            lines.collect(),
            "Update with this downtime?",
            context.interrupt.clone(),
        )
        .await
}

pub(crate) fn not_updated(refusal: Failure) -> Failure {
    Failure {
        message: format!("not updated: {}", refusal.message),
        ..refusal
    }
}

impl Context<'_> {
    /// Adds to the plan which clients wait. A dry run has no `registry`.
    pub(crate) async fn announce_downtime(
        &self,
        step: &Step,
        containers: &[Container],
        lint: &Lint<'_>,
        registry: Option<&Registry>,
    ) -> Result<(), Failure> {
        if matches!(
            step.action,
            Action::Update(Order::StopFirst) | Action::Restart
        ) {
            let wait = self.gap_wait(registry).await?;
            let is_served = |name: &str| self.is_service_served(name, containers);
            // A store with users may refuse this, and has no grants.
            let usages = match registry {
                Some(registry) => registry.below(USAGE_PREFIX).await.unwrap_or_default(),
                None => BTreeMap::new(),
            };
            let ways = |name: &str| {
                let records = || lint.records.get(name).into_iter().flatten();
                let is_proxied = self.proxied.contains_key(name);
                downtime::Ways {
                    has_route: is_served(name)
                        && (!is_proxied || records().any(|record| !record.routes.is_empty())),
                    is_proxied,
                    is_linked: records().any(|record| {
                        usages
                            .values()
                            .any(|value| usage::has_link_to(value, record))
                    }),
                }
            };
            if let Some(line) = downtime::describe(self.project, &step.name, ways, wait) {
                say(&step.name, &line);
            }
            // Nothing calls a worker.
            let may_be_called = |container: &Container| {
                container.has_data(self.project)
                    || container.0["Config"]["ExposedPorts"].is_object()
            };
            if wait.is_ok()
                && step.old.iter().chain(&step.kept).any(may_be_called)
                && let Some(line) =
                    downtime::undeclared_callers(self.project, &step.name, is_served)
            {
                say(&step.name, &line);
            }
        }
        Ok(())
    }
}
