//! Runs the user's Compose. It reads the files, pulls, and creates and starts the containers.
//! Ctrl-C and the death of this process do not reach it, so it never stops between an old container and a new one.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Seek as _};
use std::process::Stdio;

use agent::Failure;
use registrator::node::printable;
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::process::Command;

use crate::deploy::args::Args;
use crate::deploy::decide::project::Project;
use crate::deploy::terminal::{Interrupt, quote};

const PROGRAMS: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];
/// Flags that version 1 and early releases of version 2 reject.
const PLAIN: [&str; 2] = ["--ansi=never", "--progress=plain"];
/// Keeps `up` to one service, and to the image that the plan was made for.
const UP: [&str; 4] = ["up", "--no-deps", "--no-build", "--pull=never"];
/// 16 MiB of output: a project of 1,000 services prints about one.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

pub(crate) struct Compose {
    program: &'static [&'static str],
    flags: Vec<OsString>,
    docker_host: String,
}

struct Output {
    stdout: String,
    stderr: String,
}

impl Compose {
    pub(crate) async fn find(args: &Args, docker_host: &str) -> Result<Self, Failure> {
        if args.file.iter().any(|file| file == "-") {
            return Err(Failure::usage(
                "--file - is not supported, because Compose reads the file several times",
            )
            .hint("save it first"));
        }
        for program in PROGRAMS {
            let mut compose = Self {
                program,
                flags: Vec::new(),
                docker_host: docker_host.to_owned(),
            };
            if compose.run(&["version"]).await.is_ok() {
                compose.flags = args.for_compose();
                return Ok(compose);
            }
        }
        Err(
            Failure::new("neither `docker compose` nor `docker-compose` runs a current Compose")
                .hint("install Docker's Compose plugin; docker-compose 1.x is too old"),
        )
    }

    /// The services of the active profiles, and the named ones.
    pub(crate) async fn project(&self, named: &[String]) -> Result<Project, Failure> {
        let (mut project, warnings) = self.config(&[]).await?;
        quote(&warnings);
        if named
            .iter()
            .any(|name| !project.services.contains_key(name))
        {
            project
                .services
                .extend(self.config(named).await?.0.services);
        }
        Ok(project)
    }

    async fn config(&self, named: &[String]) -> Result<(Project, String), Failure> {
        let mut words = vec!["config", "--format=json", "--"];
        words.extend(named.iter().map(String::as_str));
        let output = self.run(&words).await.map_err(|failure| {
            failure.hint("run this in the project's folder or pass --file; `docker compose config` shows the project")
        })?;
        let project = serde_json::from_str(&output.stdout).map_err(|error| {
            Failure::during("read the output of `docker compose config`", &error)
        })?;
        Ok((project, output.stderr))
    }

    /// On a terminal, Compose shows its own progress.
    pub(crate) async fn pull(&self, service: &str, mut interrupt: Interrupt) -> bool {
        let mut command = self.command();
        command.args(["pull", "--policy=always"]);
        command.args((!io::stderr().is_terminal()).then_some("--quiet"));
        tokio::select! {
            // Cancelling kills Compose, which is harmless during a pull.
            status = command.args(["--", service]).kill_on_drop(true).status() => status.is_ok_and(|status| status.success()),
            _ = interrupt.wait_for(|is_set| *is_set) => false,
        }
    }

    /// Runs `up` for `count` containers, and returns its progress.
    pub(crate) async fn up(
        &self,
        service: &str,
        count: usize,
        flags: &[&str],
    ) -> Result<String, Failure> {
        let scale = format!("--scale={service}={count}");
        let output = self
            .run(&[&UP, flags, &[&scale, "--", service]].concat())
            .await?;
        // A question of Compose has no line end.
        Ok(format!("{}\n{}", output.stdout, output.stderr))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(self.program[0]);
        // Without an input, Compose declines its own offer to recreate a volume.
        command
            .args(&self.program[1..])
            .args(&self.flags)
            .stdin(Stdio::null());
        command
            .env("DOCKER_HOST", &self.docker_host)
            .env_remove("DOCKER_CONTEXT");
        command
            .env("COMPOSE_REMOVE_ORPHANS", "false")
            .env("COMPOSE_IGNORE_ORPHANS", "true");
        command
    }

    async fn run(&self, words: &[&str]) -> Result<Output, Failure> {
        // Files, because a pipe would end Compose when its reader is killed.
        let file = || {
            memfd_create("compose", MemfdFlags::CLOEXEC)
                .map(File::from)
                .map_err(io::Error::from)
        };
        let (stdout, stderr) = (file()?, file()?);
        let mut command = self.command();
        command.args(PLAIN).args(words).process_group(0);
        let status = command
            .stdout(stdout.try_clone()?)
            .stderr(stderr.try_clone()?)
            .status()
            .await?;
        let output = Output {
            stdout: text(stdout)?,
            stderr: text(stderr)?,
        };
        if status.success() {
            return Ok(output);
        }
        let is_progress = |line: &str| {
            [" Container ", " Network ", " Volume ", " DRY-RUN ", "time="]
                .iter()
                .any(|start| line.starts_with(start))
        };
        let lines = output.stderr.lines().filter(|line| !is_progress(line));
        let reason = Vec::from_iter(lines.flat_map(str::split_whitespace)).join(" ");
        let reason = if reason.is_empty() {
            status.to_string()
        } else {
            printable(&reason)
        };
        Err(Failure::new(format!(
            "`docker compose {}` failed: {reason}",
            words[0]
        )))
    }
}

fn text(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
