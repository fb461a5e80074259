//! `progress`: tracks the progress and liveness of tasks. One worker at a time holds a task, under its lease.
//! The key layout and the stages are in `crate::recipes::rules::progress`.

use std::collections::BTreeSet;
use std::time::Duration;

use agent::shutdown;
use clap::{Args, Subcommand};
use store_client::link::{Link, Retry};
use store_client::lock::{HeldKey, acquire_key};
use store_client::mirror::{Event, Follow, KeyRange, Snapshot};
use store_client::ops;
use store_client::session::Session;
use store_ctl::child::Job;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::{Globals, duration};
use store_ctl::format::Printer;
use store_ctl::holding::{expired_error, run_while_held, with_lease};
use store_ctl::process::{TOKEN, as_json, client_id, print_line, validate_ttl};
use tokio::sync::mpsc;

use super::hooks::Hooks;
use crate::recipes::rules::name::Name;
use crate::recipes::rules::progress::{Report, ReportedState, Stage, stage};

/// Task progress subcommands.
#[derive(Debug, Subcommand)]
pub enum Progress {
    /// Run a task; each line that the command prints becomes its progress
    Run(Run),
    /// Report progress from within the running command
    Report(ReportArgs),
    /// Show the status of one task or all tasks
    Show(Show),
    /// Show the status of tasks, then every change
    Watch(Watch),
}

/// Location of the task keys.
#[derive(Debug, Args)]
struct PrefixArgs {
    /// Key prefix of tasks
    #[arg(long, default_value = "/tasks")]
    prefix: String,
}

/// `progress run TASK -- COMMAND`
#[derive(Debug, Args)]
pub struct Run {
    /// Name of the task
    task: Name,
    #[command(flatten)]
    prefix_args: PrefixArgs,
    /// Fail immediately if another worker holds the task
    #[arg(long = "try")]
    at_once: bool,
    /// Seconds without a heartbeat after which the worker loses the task
    #[arg(long, default_value_t = 10)]
    ttl: i64,
    /// Time the command gets to exit when the task is lost [default: a third of the ttl]
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    grace: Option<Duration>,
    /// Command that performs the task
    #[arg(last = true, required = true)]
    command: Vec<std::ffi::OsString>,
}

/// `progress report TASK TEXT`
#[derive(Debug, Args)]
pub struct ReportArgs {
    /// Name of the task
    task: Name,
    /// Progress text
    text: String,
    /// Fencing token of the worker
    #[arg(long, env = TOKEN, value_name = "REVISION")]
    token: i64,
    #[command(flatten)]
    prefix_args: PrefixArgs,
}

/// `progress show [TASK]`
#[derive(Debug, Args)]
pub struct Show {
    /// Name of the task
    task: Option<Name>,
    #[command(flatten)]
    prefix_args: PrefixArgs,
}

/// `progress watch [TASK] [-- COMMAND]`
#[derive(Debug, Args)]
pub struct Watch {
    /// Name of the task
    task: Option<Name>,
    #[command(flatten)]
    prefix_args: PrefixArgs,
    /// Command to run for each change, with the details in `MUSTER_…` variables
    #[arg(last = true)]
    command: Vec<std::ffi::OsString>,
}

impl Progress {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let json = as_json(printer)?;
        match self {
            Self::Run(run) => run.run(globals).await,
            Self::Report(report) => report.run(globals).await,
            Self::Show(show) => show.run(globals, json).await,
            Self::Watch(watch) => watch.run(globals, json).await,
        }
    }
}

impl PrefixArgs {
    fn root(&self) -> String {
        format!("{}/", self.prefix.trim_end_matches('/'))
    }

    fn worker(&self, task: &Name) -> String {
        format!("{}{task}/worker", self.root())
    }

    fn report(&self, task: &Name) -> String {
        format!("{}{task}/report", self.root())
    }

    fn range(&self, task: Option<&Name>) -> KeyRange {
        let root = self.root();
        match task {
            None => KeyRange::prefix(root.as_bytes()),
            Some(task) => KeyRange::prefix(format!("{root}{task}/").as_bytes()),
        }
    }

    /// Writes a report if its worker still holds the task.
    async fn put(&self, task: &Name, report: &Report, link: &Link) -> Result<(), Failure> {
        let put = [ops::put(self.report(task), report.to_json(), 0)];
        let is_owner = [ops::created_at(self.worker(task), report.token)];
        let response = link.txn(Retry::Short, ops::txn(is_owner, put, [])).await?;
        if response.succeeded {
            Ok(())
        } else {
            let line = format!("this worker no longer holds {task}");
            Err(Failure::error(line)
                .hint("its lease has expired; another worker may have taken over"))
        }
    }
}

impl Run {
    async fn run(self, globals: &Globals) -> Result<(), Failure> {
        validate_ttl(self.ttl)?;
        with_lease(
            self.ttl,
            self.grace,
            globals,
            async |link, session, grace| self.run_task(link, session, grace).await,
        )
        .await
    }

    async fn run_task(
        &self,
        link: &Link,
        session: &mut Session,
        grace: Duration,
    ) -> Result<(), Failure> {
        let (key, lease) = (self.prefix_args.worker(&self.task), session.lease());
        // Each is safe to cancel: any created key is attached to the lease, which is revoked next.
        let held: HeldKey = tokio::select! {
            held = acquire_key(link, &key, client_id(), lease, self.at_once) => held?,
            () = session.lost() => return Err(expired_error()),
            () = shutdown::interrupted() => return Err(Failure::error("context canceled")),
        };
        let mut report = Report {
            state: ReportedState::Running,
            progress: String::new(),
            worker: client_id(),
            token: held.token,
        };
        self.prefix_args.put(&self.task, &report, link).await?;
        let (sender, mut lines) = mpsc::unbounded_channel();
        let endpoints = link.options().endpoints.iter();
        let endpoints: Vec<String> = endpoints.map(ToString::to_string).collect();
        let job = Job {
            args: &self.command,
            variables: vec![
                ("MUSTER_TASK", self.task.to_string()),
                ("ETCDCTL_ENDPOINTS", endpoints.join(",")),
                (TOKEN, held.token.to_string()),
            ],
            lines: Some(sender),
            grace,
            ..Job::default()
        };
        let running = async {
            let done = run_while_held(session, link, &held, job).await;
            Ok::<_, Failure>(done)
        };
        // If several lines arrive during a write, only the last is written next.
        let writing = async {
            let mut last = String::new();
            while let Some(line) = lines.recv().await {
                last = line;
                while let Ok(newer) = lines.try_recv() {
                    last = newer;
                }
                let report = Report {
                    progress: last.clone(),
                    ..report.clone()
                };
                if let Err(failure) = self.prefix_args.put(&self.task, &report, link).await {
                    eprintln!("progress: {}", failure.one_line());
                }
            }
            Ok(last)
        };
        let (done, last) = tokio::try_join!(running, writing)?;
        report.state = if done.is_ok() {
            ReportedState::Done
        } else {
            ReportedState::Failed
        };
        // If the command printed nothing, keep the text from `progress report`.
        report.progress = match last.is_empty() {
            true => self.last_progress(link).await?,
            false => last,
        };
        let written = self.prefix_args.put(&self.task, &report, link).await;
        done.and(written)
    }

    async fn last_progress(&self, link: &Link) -> Result<String, Failure> {
        let key = self.prefix_args.report(&self.task);
        let request = ops::read(&KeyRange::key(key.as_bytes()));
        let found = link.range(Retry::Short, request).await?;
        let report = found
            .kvs
            .first()
            .and_then(|kv| Report::from_json(&kv.value));
        Ok(report.map(|report| report.progress).unwrap_or_default())
    }
}

impl ReportArgs {
    async fn run(self, globals: &Globals) -> Result<(), Failure> {
        let link = connect::link(globals).await?;
        let report = Report {
            state: ReportedState::Running,
            progress: self.text,
            worker: client_id(),
            token: self.token,
        };
        self.prefix_args.put(&self.task, &report, &link).await
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct TaskStatus {
    stage: Stage,
    progress: String,
    worker: String,
}

/// Returns the sorted task names.
fn tasks(root: &str, snapshot: &Snapshot) -> BTreeSet<String> {
    let name = |key: &[u8]| {
        let rest = std::str::from_utf8(key).ok()?.strip_prefix(root)?;
        let (task, _) = rest.split_once('/')?;
        Some(task.to_owned())
    };
    snapshot.iter().filter_map(|(key, _)| name(key)).collect()
}

fn task_status(root: &str, task: &str, snapshot: &Snapshot) -> TaskStatus {
    let worker = snapshot.get(format!("{root}{task}/worker").as_bytes());
    let report = snapshot.get(format!("{root}{task}/report").as_bytes());
    let report = report.and_then(|entry| Report::from_json(&entry.value));
    TaskStatus {
        stage: stage(report.as_ref(), worker.map(|entry| entry.create_revision)),
        worker: match (worker, &report) {
            (Some(worker), _) => String::from_utf8_lossy(&worker.value).into_owned(),
            (None, Some(report)) => report.worker.clone(),
            (None, None) => String::new(),
        },
        progress: report.map(|report| report.progress).unwrap_or_default(),
    }
}

fn print(task: &str, task_status: &TaskStatus, json: bool) -> Result<(), Failure> {
    let (stage, worker, progress) = (
        task_status.stage.as_str(),
        &task_status.worker,
        &task_status.progress,
    );
    if json {
        return print_line(serde_json::json!({
            "task": task, "stage": stage, "worker": worker, "progress": progress,
        }));
    }
    print_line(format_args!("{task}\t{stage}\t{worker}\t{progress}"))
}

impl Show {
    async fn run(self, globals: &Globals, json: bool) -> Result<(), Failure> {
        let root = self.prefix_args.root();
        let link = connect::link(globals).await?;
        let request = ops::read(&self.prefix_args.range(self.task.as_ref()));
        let found = link.range(Retry::Short, request).await?;
        let entry = |kv: store_proto::mvccpb::KeyValue| {
            let entry = store_client::mirror::KeyState {
                value: kv.value,
                create_revision: kv.create_revision,
                mod_revision: kv.mod_revision,
            };
            (kv.key, entry)
        };
        let snapshot = Snapshot::from_entries(0, found.kvs.into_iter().map(entry).collect());
        let mut statuses = tasks(&root, &snapshot);
        statuses.extend(self.task.map(|task| task.to_string()));
        statuses
            .iter()
            .try_for_each(|task| print(task, &task_status(&root, task, &snapshot), json))
    }
}

impl Watch {
    async fn run(self, globals: &Globals, json: bool) -> Result<(), Failure> {
        let root = self.prefix_args.root();
        let link = connect::link(globals).await?;
        let mut follow = Follow::new(&link, self.prefix_args.range(self.task.as_ref()));
        let mut before = Snapshot::default();
        let hooks = Hooks::default();
        let followed = async {
            loop {
                let (Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) =
                    follow.next().await?;
                let mut previous = tasks(&root, &before);
                previous.extend(tasks(&root, &snapshot));
                for task in &previous {
                    let now = task_status(&root, task, &snapshot);
                    if now != task_status(&root, task, &before) {
                        print(task, &now, json)?;
                        self.emit(&hooks, task, &now).await;
                    }
                }
                before = snapshot;
            }
        };
        hooks.until_interrupted(followed).await
    }

    async fn emit(&self, hooks: &Hooks, task: &str, task_status: &TaskStatus) {
        let job = Job {
            args: &self.command,
            variables: vec![
                ("MUSTER_TASK", task.to_owned()),
                ("MUSTER_STAGE", task_status.stage.as_str().to_owned()),
                ("MUSTER_WORKER", task_status.worker.clone()),
                ("MUSTER_PROGRESS", task_status.progress.clone()),
            ],
            ..Job::default()
        };
        hooks.run(job).await;
    }
}
