//! One run of `muster deploy`: it claims the project, cleans up after a killed run, plans, and performs the plan.
//! A watchdog is the same command, and only ends the update of one service.

use std::process::ExitCode;
use std::time::Duration;

use agent::Failure;
use registrator::node::Node;
use tokio::time::{Instant, sleep, timeout};

use crate::deploy::access::compose::Compose;
use crate::deploy::access::context::{Context, Deployer};
use crate::deploy::access::docker_context;
use crate::deploy::access::store::{Claim, Registry};
use crate::deploy::access::watchdog;
use crate::deploy::args::Args;
use crate::deploy::plan;
use crate::deploy::run::{Run, unfinished};
use crate::deploy::terminal::{self, say};
use crate::store::{LEASE_WAIT, POLL_INTERVAL};

/// A boot script starts `muster up` and this command together.
const START_WAIT: Duration = Duration::from_secs(8);

/// Runs the command.
pub async fn run(args: &Args) -> Result<ExitCode, Failure> {
    terminal::set_json(args.json);
    let node = Box::pin(Node::open(&args.for_registrator())).await?;
    let compose = Compose::find(args, &node.config.docker_host).await?;
    let project = &compose.project(&args.services).await?;
    if args.for_registrator().docker_host.is_none()
        && let Some(warning) = docker_context::warning(&node.config.docker_host)
    {
        say(&project.name, &warning);
    }
    let all = project.services.keys().map(String::as_str);
    let is_named =
        |name: &&str| args.services.is_empty() || args.services.iter().any(|one| one == name);
    let mut names = project.in_order(all.filter(is_named).collect(), |_| 0);
    if names.is_empty() {
        return Err(
            Failure::new("the project has no active service").hint("name one, or pass --profile")
        );
    }
    for name in names.extract_if(.., |name| project.services[*name].provider.is_some()) {
        say(name, "left as it is, because a provider runs it");
    }
    let abandoned = watchdog::wait_for_parent_exit().await;
    let (node, registry) = match args.dry_run {
        true => (node, None),
        false => {
            let (node, registry) = Box::pin(connect(args, node)).await?;
            (node, Some(registry))
        }
    };
    let mut context = Context {
        args,
        compose,
        node,
        started: std::time::Instant::now(),
        project,
        interrupt: terminal::listen()?,
        served: Default::default(),
        proxied: Default::default(),
    };
    let has_passed = match (registry, abandoned) {
        (None, _) => Box::pin(dry_run(&mut context, &names)).await?,
        (Some(registry), Some(name)) => Box::pin(take_over(&mut context, &name, registry)).await?,
        (Some(registry), None) => {
            let claim = registry
                .claim(&project.name, LEASE_WAIT, &context.interrupt)
                .await?;
            let done = if args.rollback {
                Box::pin(roll_back(&mut context, &names, &claim)).await
            } else {
                Box::pin(deploy(&mut context, &names, &claim)).await
            };
            claim.release(context.engine()).await;
            done?
        }
    };
    Ok(if has_passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Waits for this host's agent. The returned node has that agent's settings.
async fn connect(args: &Args, mut node: Node) -> Result<(Node, Registry), Failure> {
    let started = Instant::now();
    loop {
        let opened = Box::pin(Registry::open(&node)).await;
        if opened.is_ok() || started.elapsed() < START_WAIT {
            node = Box::pin(Node::open(&args.for_registrator())).await?;
        }
        match opened {
            Ok(registry) => return Ok((node, registry)),
            Err(failure) if started.elapsed() >= START_WAIT => return Err(failure),
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}

/// Returns whether the plan has no obstacle. It uses a running muster, and needs none.
async fn dry_run(context: &mut Context<'_>, names: &[&str]) -> Result<bool, Failure> {
    let opened = timeout(plan::NOTE_TIMEOUT, Box::pin(Registry::open(&context.node))).await;
    let registry = opened.ok().and_then(Result::ok);
    match &registry {
        Some(registry) => Box::pin(context.refresh(registry)).await?,
        None => say(
            &context.project.name,
            "this host's muster does not answer, so labels are checked without its policies",
        ),
    }
    Ok(Box::pin(plan::plan(context, names, registry.as_ref()))
        .await?
        .is_some())
}

/// Returns whether the project is in the state that its file describes.
async fn deploy(context: &mut Context<'_>, names: &[&str], claim: &Claim) -> Result<bool, Failure> {
    let (counted, counted_at) = (
        claim
            .registry
            .traffic(Vec::new(), None)
            .await
            .unwrap_or_default(),
        Instant::now(),
    );
    recover(context, names, claim).await?;
    let Some(plan) = Box::pin(plan::plan(context, names, Some(&claim.registry))).await? else {
        return Ok(false);
    };
    for (key, value) in &plan.accepted {
        claim.keep(key, value).await?;
    }
    Box::pin(Run::new(context, claim, &plan).perform(&counted, counted_at)).await
}

async fn roll_back(
    context: &mut Context<'_>,
    names: &[&str],
    claim: &Claim,
) -> Result<bool, Failure> {
    Box::pin(context.refresh(&claim.registry)).await?;
    for name in names {
        Box::pin(Deployer { context, claim }.roll_back_by_hand(name)).await?;
    }
    Ok(true)
}

async fn recover(context: &mut Context<'_>, names: &[&str], claim: &Claim) -> Result<(), Failure> {
    Box::pin(context.refresh(&claim.registry)).await?;
    for name in names.iter().rev() {
        let recovered = Box::pin(Deployer { context, claim }.recover(name)).await;
        recovered.map_err(|failure| unfinished(name, failure))?;
    }
    Ok(())
}

/// Ends the update that a dead command has left, unless the user's next run has done so.
async fn take_over(
    context: &mut Context<'_>,
    name: &str,
    registry: Registry,
) -> Result<bool, Failure> {
    if let Some(ids) = watchdog::restarted_ids(name) {
        let (engine, mut containers) = (context.engine(), Vec::new());
        for id in ids {
            containers.extend(engine.inspect(id).await?);
        }
        // The engine may still be stopping them.
        engine.stop(&containers).await?;
        return engine.start(&containers).await.map(|()| true);
    }
    let project = &context.project.name;
    registry.give_way(project).await?;
    let point = context.restore_point(name).await?;
    let is_open = point.is_restoring()
        || point.is_needed(&context.of_group(name).await?)
        || !registry.unproven(project, name).await?.is_empty();
    if !is_open {
        return Ok(true);
    }
    // No later run is certain to come, so this one waits for any other.
    let claim = registry
        .claim(project, Duration::MAX, &context.interrupt)
        .await?;
    let work = async {
        recover(context, &[name], &claim).await?;
        Deployer {
            context,
            claim: &claim,
        }
        .finish_abandoned(name)
        .await
    };
    let done = Box::pin(work).await;
    claim.release(context.engine()).await;
    done.map(|()| true)
}
