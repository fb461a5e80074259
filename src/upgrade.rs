//! The part of `muster upgrade --check` that finds this host's agents in the process table. An agent's settings are its
//! arguments, environment and working folder, and templates read that environment too. So each agent is checked by a child
//! of this binary that has all three. The child runs as the agent's user, because any user can start an agent.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Output, Stdio};
use std::time::Duration;
use std::{fs, io};

use agent::Failure;
use agent::process::{Stat, Status};
use cli::upgrade::effects::{Check, Line};
use logging::Logging;
use procfs::process::{LimitValue, Process};
use rustix::process::{Gid, Resource, Rlimit, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

use crate::image_store::Environment;
use crate::{Command, health, image_command, name};

/// The commands that write records or files.
const AGENTS: [&str; 3] = ["up", "registrator", "confd"];
/// 2 min for one agent: far more than thousands of containers need, so only an engine or a backend that hangs reaches it.
const TIMEOUT: Duration = Duration::from_mins(2);

/// What this binary would change for each running agent, or why that is not known.
pub(crate) fn check_host() -> Vec<Line> {
    let mut pids: Vec<i32> = agent::process::all_pids().collect();
    pids.sort_unstable();
    let lines: Vec<_> = pids
        .into_iter()
        .filter_map(check_process)
        .flatten()
        .collect();
    if lines.is_empty() {
        let text = "services, routes, files and modes were not checked: no running `muster up`, registrator or confd was found";
        return vec![Line::skipped(Check::Agents, text)];
    }
    lines
}

/// `None` if the process is no agent, or has ended.
fn check_process(pid: i32) -> Option<Vec<Line>> {
    // The user is read first, so that a process cannot gain one by starting a setuid program.
    let status = agent::process::status(pid)?;
    let program = folder(pid).join("exe").read_link().ok();
    let is_muster = match &program {
        Some(program) => program.file_name()?.as_bytes().starts_with(b"muster"),
        // Another user's process shows only the name that it was started under.
        None => status.name.starts_with("muster") || AGENTS.contains(&status.name.as_str()),
    };
    if !is_muster {
        return None;
    }
    let variables = variables(pid);
    // An invalid value is for the child to report.
    let (words, _) = command_line(pid, variables.as_deref().unwrap_or_default())?;
    let part = words
        .get(1)?
        .to_str()
        .filter(|word| AGENTS.contains(word))?;
    let skipped = |reason: &str, hint: &str| {
        vec![Line::skipped(Check::Agents, format!("not checked, because {reason}")).with_hint(hint)]
    };
    let may_inspect = geteuid().is_root() || geteuid().as_raw() == status.ruid;
    let lines = match variables.ok().filter(|_| may_inspect) {
        None => skipped(
            "this user may not read its settings",
            "run the check with sudo",
        ),
        Some(_) if is_in_container(pid) => skipped(
            "it runs in a container",
            "copy the new binary into that container, and run the check there",
        ),
        Some(_) if program == std::env::current_exe().ok() => skipped(
            "it already runs this binary",
            "before an upgrade, run the check with the new binary",
        ),
        Some(variables) => preview_in_child(pid, &status, variables).unwrap_or_else(|error| {
            vec![Line::failed(
                Check::Agents,
                "its services and files",
                &error.to_string(),
            )]
        }),
    };
    Stat::of(pid).filter(|stat| !stat.has_ended)?;
    let agent = format!("muster {part} (pid {pid})");
    Some(
        lines
            .into_iter()
            .map(|line| line.of_agent(&agent))
            .collect(),
    )
}

fn folder(pid: i32) -> PathBuf {
    Path::new("/proc").join(pid.to_string())
}

fn variables(pid: i32) -> io::Result<Vec<(OsString, OsString)>> {
    let split = |pair: &OsString| {
        let mut parts = pair.as_bytes().splitn(2, |byte| *byte == b'=');
        let mut next = || parts.next().map(|part| OsStr::from_bytes(part).to_owned());
        next().zip(next())
    };
    let pairs = health::list(&fs::read(folder(pid).join("environ"))?);
    Ok(pairs.iter().filter_map(split).collect())
}

/// A process's arguments as the parser gets them, and whether its log flags are valid.
fn command_line(
    pid: i32,
    variables: &[(OsString, OsString)],
) -> Option<(Vec<OsString>, Result<(), Failure>)> {
    let text = |text: &OsString| text.to_string_lossy().into_owned();
    let environment: Environment = variables
        .iter()
        .map(|(name, value)| (text(name), text(value)))
        .collect();
    let words = health::list(&fs::read(folder(pid).join("cmdline")).ok()?);
    let mut words = name::expand_args(image_command::resolve(words, &environment).ok()?);
    name::translate_confd_flags(&mut words);
    let logging = Logging::extract(&mut words, |name| environment.get(name).cloned());
    Some((words, logging.map(drop)))
}

/// Whether paths or addresses mean something else to the process. A systemd unit with mounts of its own keeps the root.
fn is_in_container(pid: i32) -> bool {
    let identity = |path: PathBuf| {
        fs::metadata(path)
            .ok()
            .map(|found| (found.dev(), found.ino()))
    };
    let differs = |name: &&str| {
        identity(folder(pid).join(name)) != identity(Path::new("/proc/self").join(name))
    };
    ["root", "ns/net"].iter().any(differs)
}

fn preview_in_child(
    pid: i32,
    status: &Status,
    variables: Vec<(OsString, OsString)>,
) -> io::Result<Vec<Line>> {
    // The agent's user may have no access to the folder of this binary.
    let mut child = std::process::Command::new("/proc/self/exe");
    child.args(["upgrade", "--check", "--process", &pid.to_string()]);
    child.env_clear().envs(variables).stdin(Stdio::null());
    child.current_dir(folder(pid).join("cwd").read_link()?);
    let Output {
        status,
        stdout,
        stderr,
    } = output_as(status, &mut child)?;
    if !status.success() {
        let said = String::from_utf8_lossy(&stderr);
        return Err(io::Error::other(format!("{status}: {}", said.trim())));
    }
    Ok(serde_json::from_slice(&stdout)?)
}

/// Runs a command with the user and groups of a process. `Command` cannot set further groups, such as `docker`, so the
/// command inherits them from a thread of its own.
fn output_as(owner: &Status, command: &mut std::process::Command) -> io::Result<Output> {
    let run = || {
        if geteuid().as_raw() != owner.ruid {
            let groups: Vec<_> = owner.groups.iter().copied().map(Gid::from_raw).collect();
            let (user, group) = (Uid::from_raw(owner.ruid), Gid::from_raw(owner.rgid));
            set_thread_groups(&groups)?;
            set_thread_res_gid(group, group, group)?;
            set_thread_res_uid(user, user, user)?;
        }
        command.output()
    };
    std::thread::scope(|scope| {
        let ended = std::thread::Builder::new().spawn_scoped(scope, run)?.join();
        ended.unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
    })
}

/// The child's part: prints the lines about one agent as JSON.
pub(crate) fn print_preview(pid: i32) -> Result<ExitCode, Failure> {
    // The programs on the agent's PATH must not reach the caller's terminal. This fails only if it was started by hand.
    let _ = rustix::process::setsid();
    copy_file_limit(pid);
    let limited = async { tokio::time::timeout(TIMEOUT, Box::pin(preview(pid))).await };
    let lines = match crate::runtime()?.block_on(limited) {
        Ok(Ok(lines)) => lines,
        Ok(Err(Failure { message, hint, .. })) => {
            let hint = hint.unwrap_or_else(|| "CHANGELOG.md has the upgrade steps".to_owned());
            vec![Line::refused(&message).with_hint(hint)]
        }
        Err(_) => return Err(Failure::new(format!("no result within {TIMEOUT:?}"))),
    };
    println!(
        "{}",
        serde_json::to_string(&lines).map_err(io::Error::from)?
    );
    Ok(ExitCode::SUCCESS)
}

async fn preview(pid: i32) -> Result<Vec<Line>, Failure> {
    let variables: Vec<_> = std::env::vars_os().collect();
    let Some((words, logging)) = command_line(pid, &variables) else {
        return Ok(Vec::new());
    };
    logging?;
    let cli = crate::parse(crate::declaration(&words), words).map_err(|error| {
        let text = error.to_string();
        Failure::usage(
            text.lines()
                .next()
                .unwrap_or_default()
                .trim_start_matches("error: "),
        )
    })?;
    match cli.command {
        Command::Up(args) => Box::pin(up::preview::of_up(&args)).await,
        Command::Registrator(args) => Box::pin(up::preview::of_registrator(&args)).await,
        Command::Confd(args) => Box::pin(up::preview::of_confd(&args)).await,
        _ => Ok(Vec::new()),
    }
}

/// The limit on open files is part of the built-in proxy's configuration.
fn copy_file_limit(pid: i32) {
    if let Ok(limits) = Process::new(pid).and_then(|process| process.limits())
        && let LimitValue::Value(files) = limits.max_open_files.hard_limit
    {
        let limit = Rlimit {
            current: Some(files),
            maximum: Some(files),
        };
        // Without the right to raise it, the check reports a reload too many.
        let _ = rustix::process::setrlimit(Resource::Nofile, limit);
    }
}
