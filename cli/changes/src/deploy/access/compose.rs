//! Runs the user's Compose. It reads the files, builds and pulls, and creates and starts the containers.
//! Ctrl-C and the death of this process do not reach it, so it never stops between an old container and a new one.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Seek as _, Write as _};
use std::process::Stdio;

use agent::Failure;
use registrator::node::printable;
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::process::Command;

use crate::deploy::args::Args;
use crate::deploy::decide::plan::image::Pull;
use crate::deploy::decide::project::Project;
use crate::deploy::terminal::{Interrupt, quote};

/// The files that Compose looks for without `--file`.
const DEFAULT_FILES: [&str; 8] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
    "compose.override.yaml",
    "compose.override.yml",
    "docker-compose.override.yaml",
    "docker-compose.override.yml",
];
const PROGRAMS: [&[&str]; 2] = [&["docker", "compose"], &["docker-compose"]];
/// Flags that version 1 and early releases of version 2 reject.
const PLAIN: [&str; 2] = ["--ansi=never", "--progress=plain"];
/// Keeps `up` to the named services, and to the images that the plan was made for.
const UP: [&str; 3] = ["up", "--no-deps", "--no-build"];
/// Earlier ones count a service with `depends_on` as changed (before 2.29.3), or fail in a dry run with an inline config.
const VERSION_MIN: [u32; 3] = [2, 37, 3];
/// 16 MiB of output: a project of 1,000 services prints about one.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone)]
pub(crate) struct Compose {
    program: &'static [&'static str],
    flags: Vec<OsString>,
    /// Those of `--file`.
    files: Vec<OsString>,
    docker_host: String,
    version: String,
    may_pull: bool,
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
                files: args.file.clone(),
                docker_host: docker_host.to_owned(),
                version: String::new(),
                may_pull: args.pull != Some(Pull::Never),
            };
            if let Ok(output) = compose.run(&["version"]).await {
                let last = output.stdout.split_whitespace().next_back();
                last.unwrap_or_default()
                    .trim_start_matches('v')
                    .clone_into(&mut compose.version);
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
        if let Some(name) = named
            .iter()
            .find(|name| !project.services.contains_key(*name))
        {
            let near = syntax::spelling::suggestion(name, project.services.keys());
            let with_hint = |failure: Failure| Failure {
                hint: near.or(failure.hint),
                ..failure
            };
            let (inactive, _) = self.config(named).await.map_err(with_hint)?;
            project.services.extend(inactive.services);
        }
        let has_unnamed_image = project.services.values().any(|one| one.image.is_none());
        project.has_old_names = has_unnamed_image && self.is_set("COMPOSE_COMPATIBILITY").await;
        Ok(project)
    }

    async fn config(&self, named: &[String]) -> Result<(Project, String), Failure> {
        // The JSON form lacks the extensions of services.
        let mut words = vec!["config", "--format=yaml", "--"];
        words.extend(named.iter().map(String::as_str));
        let output = self.run(&words).await.map_err(|failure| {
            if let Some(cause) = self.mistake().filter(|_| named.is_empty()) {
                return failure.hint(cause);
            }
            failure.hint(match named {
                [] => "run this in the project's folder or pass --file; `docker compose config` shows the project",
                _ => "run this in the project's folder or pass --file; `docker compose config --services` lists its services",
            })
        })?;
        let project = serde_yaml::from_str(&output.stdout).map_err(|error| {
            Failure::during("read the output of `docker compose config`", &error)
        })?;
        Ok((project, output.stderr))
    }

    /// What Compose's errors do not name: a tab, or a character that only looks like a space or a quote.
    fn mistake(&self) -> Option<String> {
        let defaults = DEFAULT_FILES.map(OsString::from);
        let files = if self.files.is_empty() {
            &defaults[..]
        } else {
            &self.files
        };
        files.iter().find_map(|file| {
            let mistake = mistake_in(&agent::input::read_text(file).ok()?)?;
            Some(format!("{}: {mistake}", file.display()))
        })
    }

    /// The services of all profiles.
    pub(crate) async fn all_services(&self) -> Result<BTreeSet<String>, Failure> {
        let output = self.run(&["--profile=*", "config", "--services"]).await?;
        Ok(output.stdout.lines().map(str::to_owned).collect())
    }

    /// Whether one of Compose's own switches is on, in the environment or in `.env`.
    pub(crate) async fn is_set(&self, variable: &str) -> bool {
        let output = self.run(&["config", "--environment"]).await;
        let stdout = output.map(|output| output.stdout).unwrap_or_default();
        let mut values = stdout
            .lines()
            .filter_map(|line| line.strip_prefix(variable)?.strip_prefix('='));
        let value = std::env::var(variable)
            .ok()
            .or_else(|| values.next().map(str::to_owned));
        value.is_some_and(|value| {
            ["1", "t", "true", "y"].contains(&value.trim().to_lowercase().as_str())
        })
    }

    /// Says so if this Compose is older than those that are supported.
    pub(crate) fn outdated(&self) -> Option<String> {
        let numbers = self
            .version
            .split(['.', '-', '+'])
            .map_while(|part| part.parse().ok());
        let (numbers, [major, minor, patch]) = (Vec::<u32>::from_iter(numbers), VERSION_MIN);
        (!numbers.is_empty() && numbers[..] < VERSION_MIN[..]).then(|| {
            format!(
                "Compose {} misjudges some files; install {major}.{minor}.{patch} or newer",
                self.version
            )
        })
    }

    /// Runs `pull` or `build` for services. Returns whether it has succeeded. Compose shows its own progress and errors.
    pub(crate) async fn show(
        &self,
        words: &[&str],
        services: &[&str],
        mut interrupt: Interrupt,
    ) -> bool {
        let mut command = self.command();
        command.args(words);
        command.args((words[0] == "pull" && !io::stderr().is_terminal()).then_some("--quiet"));
        tokio::select! {
            // Cancelling kills Compose, which is harmless before any container changes.
            status = command.arg("--").args(services).kill_on_drop(true).status() => status.is_ok_and(|status| status.success()),
            _ = interrupt.wait_for(|is_set| *is_set) => false,
        }
    }

    /// Asks a registry for an image with the user's logins, and pulls nothing.
    pub(crate) async fn resolve(&self, image: &str) -> Result<(), Failure> {
        let mut file = memory_file()?;
        write!(
            file,
            "{}",
            serde_json::json!({"name": "muster", "services": {"image": {"image": image}}})
        )?;
        file.rewind()?;
        let mut command = Self {
            flags: vec!["--file=-".into()],
            ..self.clone()
        }
        .command();
        command.stdin(file).kill_on_drop(true);
        finish(command, &["--dry-run", "pull", "--policy=always"])
            .await
            .map(drop)
    }

    /// Runs `up` for these services, and returns its progress.
    pub(crate) async fn up(
        &self,
        project: &Project,
        services: &[&str],
        flags: &[&str],
    ) -> Result<String, Failure> {
        // The services' own images are here by now.
        let needs_more = services
            .iter()
            .any(|name| project.services[*name].has_further_images());
        let pull = if needs_more && self.may_pull {
            "--pull=missing"
        } else {
            "--pull=never"
        };
        let mut command = self.command();
        command
            .env("COMPOSE_REMOVE_ORPHANS", "false")
            .env("COMPOSE_IGNORE_ORPHANS", "true");
        let output = finish(command, &[&UP, flags, &[pull, "--"], services].concat()).await?;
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
    }

    async fn run(&self, words: &[&str]) -> Result<Output, Failure> {
        finish(self.command(), words).await
    }
}

fn mistake_in(text: &str) -> Option<String> {
    if let Err(error) = syntax::yaml::from_str::<serde::de::IgnoredAny>(text) {
        return Some(syntax::yaml::describe(&error, text));
    }
    // In an indentation or after a name, such a space is valid YAML with another meaning. In a value it may be intended.
    let names = text.lines().map(|line| {
        let line = line.split('#').next().unwrap_or_default();
        line.split_once(": ").map_or(line, |(name, _)| name)
    });
    syntax::textfile::lookalike(&names.collect::<Vec<_>>().join("\n"), usize::MAX)
}

async fn finish(mut command: Command, words: &[&str]) -> Result<Output, Failure> {
    // Files, because a pipe would end Compose when its reader is killed.
    let (stdout, stderr) = (memory_file()?, memory_file()?);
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
        words
            .iter()
            .find(|word| !word.starts_with('-'))
            .unwrap_or(&"")
    )))
}

fn memory_file() -> io::Result<File> {
    Ok(memfd_create("compose", MemfdFlags::CLOEXEC)?.into())
}

fn text(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compose's commit aadce87b1 fixes the dry run with an inline config, and v2.37.3 is the first tag that has it.
    #[test]
    fn compose_is_outdated_before_2_37_3() {
        for (version, is_outdated) in [
            ("2.29.0", true),
            ("2.37.2-desktop.1", true),
            ("2.37.3", false),
            ("5.5.1", false),
            ("dev", false),
        ] {
            let compose = Compose {
                program: PROGRAMS[0],
                flags: Vec::new(),
                files: Vec::new(),
                docker_host: String::new(),
                version: version.to_owned(),
                may_pull: false,
            };
            assert_eq!(compose.outdated().is_some(), is_outdated, "{version}");
        }
    }

    #[test]
    fn a_tab_and_a_no_break_space_are_named() {
        for (text, expected) in [
            (
                "services:\n\tweb: {}\n",
                "line 2 is indented with a tab; use spaces",
            ),
            (
                "services:\n\u{a0}\u{a0}web: {}\n",
                "line 2 has a no-break space (U+00A0); retype it",
            ),
            (
                "services:\n  web:\n    image:\u{a0}a\n",
                "line 3 has a no-break space (U+00A0); retype it",
            ),
        ] {
            assert!(
                mistake_in(text).is_some_and(|found| found.ends_with(expected)),
                "{text}"
            );
        }
        assert_eq!(mistake_in("# a\u{a0}b\nx-name: a\u{a0}b\n"), None);
    }
}
