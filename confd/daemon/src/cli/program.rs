//! Runs confd as a program: starts the agent, handles signals and returns an exit code.
//! Subcommands are passed on to `verb.rs`.

use std::process::ExitCode;
use std::task::Poll;
use std::time::Duration;

use agent::shutdown::{FORCED, Shutdown};
use agent::{Failure, chain};
use bytes::Bytes;
use confd_decide::agent::{Fault, Phase, Step};
use confd_decide::child::Settings;
use confd_deliver::supervisor::{self, Inbox, Stopped, SupervisorCommand};
use store_client::mirror::KeyState;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

use crate::cli::verb;
use crate::daemon::run::{self, Agent};
use crate::daemon::status::Status;
use crate::daemon::systemd;
use crate::settings::built_in::supervise;
use crate::settings::confdir;
use crate::settings::config::{CONFDIR_DEFAULT, Config, Verb};

/// Exit code for a failed start or check.
const FAILED: u8 = 1;
/// Exit code if the `--exec` service had to be killed: the shell's status for SIGKILL.
const KILLED: u8 = 137;

/// Runs confd until a signal arrives or, with `--onetime`, until every resource has had its pass. Requires a tokio
/// runtime; the caller sets up logging (see [`Config::log_level`]).
///
/// Exit codes: 0 after a requested shutdown or a successful `--onetime` run; 1 if the start or a `--onetime` resource
/// failed; 130 if a second signal forced the exit; 137 if the `--exec` service had to be killed. `prepare` runs only if
/// the agent is about to start, and may add a built-in service.
pub async fn run(
    config: Config,
    prepare: impl FnOnce(Config) -> Result<Config, Failure>,
) -> ExitCode {
    for note in &config.notes {
        tracing::warn!("{note}");
    }
    if let Some(failure) = missing_folder(&config) {
        return failure.report();
    }
    let config = match &config.request {
        Some(request) if request.verb == Verb::Dev => verb::preview(config),
        Some(request) => return verb::run(request, &config).await,
        None => config,
    };
    if config.check_config || config.preflight {
        verb::warn_of_layout(&config);
        return check(&config).await;
    }
    if let Some(error) = confdir::missing(&config.confdir).filter(|_| config.onetime) {
        return fail(FAILED, &error, error.hint().as_deref());
    }
    let config = match prepare(config) {
        Ok(config) => config,
        Err(failure) => return failure.report(),
    };
    let selected = match selected_file(&config) {
        Ok(selected) => selected,
        Err(fault) => return report(fault),
    };
    let (onetime, timeout) = (config.onetime, config.startup_timeout);
    let connect_timeout = config.connect_timeout;
    let child = config.child.clone().filter(|_| !config.noop && !onetime);
    if !onetime {
        agent::output::never_wait();
    }
    let mut signals = match Signals::new() {
        Ok(signals) => signals,
        Err(failure) => return failure.report(),
    };
    let (link, inbox) = supervisor::link();
    let backend = run::backend(&config);
    let link = child.is_some().then_some(link);
    let agent = match Agent::start_with_exec(config, backend, link).await {
        Ok(agent) => agent,
        Err(error) => return fail(FAILED, &error, error.hint("--listen").as_deref()),
    };
    let code = if onetime {
        tokio::select! {
            // Both arms only observe.
            code = run_once(&agent, timeout, connect_timeout) => require_file(&agent, selected, code),
            () = signals.shutdown.requested() => ExitCode::FAILURE,
        }
    } else {
        run_until_stopped(&agent, child, inbox, &mut signals).await
    };
    tokio::select! {
        // Completes within seconds.
        () = agent.stop() => code,
        // A second signal skips the graceful shutdown.
        () = signals.shutdown.requested() => ExitCode::from(FORCED),
    }
}

/// Fails if `--resource` names no resource. Returns that name if it is one file of a set or a `for_each`.
fn selected_file(config: &Config) -> Result<Option<String>, Fault> {
    if config.only.is_none() {
        return Ok(None);
    }
    let found = verb::compiled_resources(config)?;
    Ok(found
        .values()
        .flatten()
        .find_map(|compiled| compiled.resource.selected.clone()))
}

/// Only the keys tell whether a `for_each` has the selected file.
fn require_file(agent: &Agent, selected: Option<String>, code: ExitCode) -> ExitCode {
    match selected {
        Some(name) if code == ExitCode::SUCCESS && agent.status().borrow().resources.is_empty() => {
            report(verb::unknown_file(&name))
        }
        _ => code,
    }
}

/// Fails a run that ends by itself and has no folder of resources, because it would succeed without any work. A host of `muster
/// up` need not have the default folder, and the original confd accepts a missing one.
fn missing_folder(config: &Config) -> Option<Failure> {
    let is_chosen = config.confdir.as_os_str() != CONFDIR_DEFAULT;
    let needs_folder = match config.request.as_ref().map(|request| request.verb) {
        Some(Verb::Diff | Verb::Render | Verb::Lint | Verb::Test) => is_chosen,
        Some(_) => false,
        None if config.check_config || config.preflight => is_chosen,
        None => config.onetime,
    };
    let (problem, advice) = verb::layout::missing(&config.confdir)?;
    (needs_folder && !config.as_original && config.env_from.is_none())
        .then(|| Failure::new(problem).hint(advice))
}

/// Validates resources and templates. With `--preflight`, also checks that their keys can be read.
async fn check(config: &Config) -> ExitCode {
    let compiled_resources = match run::load(config) {
        Ok(compiled_resources) => compiled_resources,
        Err(error) => return fail(FAILED, &error, error.hint().as_deref()),
    };
    let mut faults = 0;
    for (name, compiled) in &compiled_resources {
        match compiled {
            Ok(compiled) => {
                println!("{name}: valid, writes {}", compiled.resource.dest.display());
                for warning in &compiled.resource.warnings {
                    println!("{name}: warning: {warning}");
                }
            }
            Err(fault) => {
                faults += 1;
                println!("{name}: {}", fault.message);
                if let Some(hint) = &fault.hint {
                    println!("{name}: hint: {hint}");
                }
            }
        }
    }
    if let Some(only) = config
        .only
        .as_ref()
        .filter(|_| compiled_resources.is_empty())
    {
        println!("{only}: no such resource");
        faults += 1;
    }
    println!(
        "{} resources, {faults} with faults",
        compiled_resources.len()
    );
    if config.preflight {
        match verb::snapshot(config, &compiled_resources).await {
            Ok(snapshot) => println!(
                "{} keys can be read",
                snapshot.iter().filter(is_key).count()
            ),
            Err(fault) => {
                faults += 1;
                println!("{}", fault.message);
                if let Some(hint) = &fault.hint {
                    println!("hint: {hint}");
                }
            }
        }
    }
    if faults == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(FAILED)
    }
}

/// Serves with or without `--exec`, and reports to systemd meanwhile.
async fn run_until_stopped(
    agent: &Agent,
    child: Option<Settings>,
    inbox: Inbox,
    signals: &mut Signals,
) -> ExitCode {
    let serving = async {
        match child {
            Some(child) => serve_with_exec(agent, child, inbox, signals).await,
            None => tokio::select! {
                // Completes on a shutdown signal.
                () = serve(agent, signals) => ExitCode::SUCCESS,
                // Never completes. A `reload_cmd` may leave a child behind.
                () = supervisor::reap_orphans() => ExitCode::FAILURE,
            },
        }
    };
    tokio::select! {
        // Completes on a shutdown signal.
        code = serving => code,
        // Only reports the status and never completes.
        () = systemd::run(agent) => ExitCode::FAILURE,
    }
}

/// Reloads on `SIGHUP` until a shutdown signal arrives.
async fn serve(agent: &Agent, signals: &mut Signals) {
    use rustix::process::Signal as Number;
    // A sidecar may run in its proxy's image, and so get that image's stop signal. With the host's PID namespace it is not
    // the first process.
    let is_in_container = rustix::process::getpid().is_init() || place::here("").is_container;
    let others = is_in_container
        .then(ForwardedSignals::new)
        .and_then(Result::ok);
    let mut others = others.unwrap_or_else(ForwardedSignals::disabled);
    loop {
        tokio::select! {
            // Signals stay pending until taken.
            () = signals.shutdown.requested() => return,
            _ = signals.hangup.recv() => agent.reload().await,
            other = others.next() => if [Number::QUIT, Number::USR1].contains(&other) {
                return;
            },
        }
    }
}

/// Whether the entry is a real key rather than the marker that a backend's namespace has been read.
fn is_key((key, _): &(&Bytes, &KeyState)) -> bool {
    !key.ends_with(b")")
}

/// Like [`serve`], and supervises the `--exec` service. Returns after the service has stopped.
async fn serve_with_exec(
    agent: &Agent,
    settings: Settings,
    inbox: Inbox,
    signals: &mut Signals,
) -> ExitCode {
    // Capacity 16: buffers signals that arrive while earlier ones are forwarded.
    let (order, orders) = mpsc::channel(16);
    let mut forwarded = match ForwardedSignals::new() {
        Ok(forwarded) => forwarded,
        Err(error) => {
            tracing::warn!(%error, "cannot forward signals to the service");
            ForwardedSignals::disabled()
        }
    };
    let supervisor = supervise(agent.built_in(), settings, inbox, orders);
    tokio::pin!(supervisor);
    let mut stopping = false;
    loop {
        let next = tokio::select! {
            // The future is pinned outside the loop, so it keeps its state.
            stopped = &mut supervisor => return exit_code(stopped),
            // Signals stay pending until taken.
            () = signals.shutdown.requested() => SupervisorCommand::Stop,
            _ = signals.hangup.recv() => {
                agent.reload().await;
                continue;
            }
            other = forwarded.next() => SupervisorCommand::Signal(other),
        };
        if stopping && next == SupervisorCommand::Stop {
            // A second signal skips the graceful shutdown.
            return ExitCode::from(FORCED);
        }
        if next == SupervisorCommand::Stop {
            tokio::select! {
                // A running step may need the supervisor, which keeps its state.
                stopped = &mut supervisor => return exit_code(stopped),
                () = agent.halt() => {}
            }
        }
        // Fails if the supervisor has ended or its queue is full; the next signal then tries again.
        stopping |= order.try_send(next).is_ok() && next == SupervisorCommand::Stop;
    }
}

fn exit_code(stopped: Stopped) -> ExitCode {
    match stopped {
        Stopped::InTime => ExitCode::SUCCESS,
        Stopped::Killed => ExitCode::from(KILLED),
    }
}

/// Signals that are only forwarded to the service.
struct ForwardedSignals(Vec<(Signal, rustix::process::Signal)>);

impl ForwardedSignals {
    fn new() -> std::io::Result<Self> {
        use rustix::process::Signal as Number;
        let kinds = [
            (SignalKind::user_defined1(), Number::USR1),
            (SignalKind::user_defined2(), Number::USR2),
            (SignalKind::quit(), Number::QUIT),
            (SignalKind::window_change(), Number::WINCH),
        ];
        let all = kinds.into_iter();
        let all = all.map(|(kind, number)| Ok((signal(kind)?, number)));
        all.collect::<std::io::Result<_>>().map(Self)
    }

    fn disabled() -> Self {
        Self(Vec::new())
    }

    /// Cancel safe: signals stay pending until received.
    async fn next(&mut self) -> rustix::process::Signal {
        std::future::poll_fn(|context| {
            let found = self.0.iter_mut().find_map(|(signal, number)| {
                matches!(signal.poll_recv(context), Poll::Ready(Some(()))).then_some(*number)
            });
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Waits until every resource has had its pass. Gives up on an unreachable store after `connect_timeout`.
async fn run_once(agent: &Agent, timeout: Duration, connect_timeout: Duration) -> ExitCode {
    let mut status = agent.status();
    let listed = async {
        let mut status = agent.status();
        let is_read = |status: &Status| {
            let mut resources = status.resources.iter();
            status.source.revision > 0
                && !resources.any(|resource| resource.state == Phase::Waiting)
        };
        let known = status
            .wait_for(|status| is_read(status) || status.finished.is_some())
            .await;
        known.is_ok()
    };
    let unreachable = async {
        tokio::time::sleep(connect_timeout).await;
        let mut status = agent.status();
        let is_match = |status: &Status| {
            let source = &status.source;
            source.revision == 0 && source.endpoint.is_none() && source.error.is_some()
        };
        // An error means that the agent has ended, so stop waiting.
        let _ = status.wait_for(is_match).await;
    };
    let timed_out = tokio::select! {
        biased;
        // All arms only observe.
        listed = tokio::time::timeout(timeout, listed) => listed.err().map(|_| timeout),
        () = unreachable => Some(connect_timeout),
        Some(failure) = file_failure(agent) => return failure.report(),
    };
    if let Some(timeout) = timed_out {
        let status = status.borrow();
        let reason = status.source.error.as_deref().unwrap_or("no answer");
        tracing::error!(
            hint = status.source.hint.as_deref(),
            "no keys within {timeout:?}: {reason}"
        );
        return ExitCode::FAILURE;
    }
    let finished = status.wait_for(|status| status.finished.is_some()).await;
    match finished.ok().and_then(|status| status.finished) {
        Some(true) => ExitCode::SUCCESS,
        _ => {
            // All other errors were logged when they occurred.
            for resource in &status.borrow().resources {
                if let Some(stale) = resource.stale.as_ref()
                    && resource.state == Phase::RolledBack
                {
                    let hint = stale.problem.hint.as_deref();
                    tracing::error!(resource = resource.name, hint, "{}", stale.problem.message);
                }
            }
            // Start scripts repeat `confd -onetime` until it succeeds, which relies on the original forgetting the reload.
            let status = status.borrow();
            let mut failures = status.resources.iter().flat_map(|resource| &resource.stale);
            if failures.any(|stale| stale.step == Step::Reload.as_str()) {
                tracing::warn!(
                    "the next run tries the reload again; if the service starts only after this command, add --sync-only"
                );
            }
            ExitCode::FAILURE
        }
    }
}

/// Waits for an error of the source, if that has only files. Returns `None` when the agent has ended.
async fn file_failure(agent: &Agent) -> Option<Failure> {
    let mut status = agent.status();
    let has_failed = |status: &Status| status.reads_only_files && status.source.error.is_some();
    let source = status.wait_for(has_failed).await.ok()?.source.clone();
    Some(Failure::new(source.error?).maybe_hint(source.hint))
}

fn fail(status: u8, error: &dyn std::error::Error, hint: Option<&str>) -> ExitCode {
    let failure = Failure::new(chain(error)).with_status(status);
    failure.maybe_hint(hint.map(str::to_owned)).report()
}

fn report(fault: Fault) -> ExitCode {
    Failure::new(fault.message).maybe_hint(fault.hint).report()
}

struct Signals {
    shutdown: Shutdown,
    hangup: Signal,
}

impl Signals {
    fn new() -> Result<Self, Failure> {
        Ok(Self {
            shutdown: Shutdown::listen()?,
            hangup: signal(SignalKind::hangup())?,
        })
    }
}
