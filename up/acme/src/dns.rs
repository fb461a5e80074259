//! Publishes and removes the TXT record of a DNS-01 challenge, through a command or Cloudflare.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

use crate::cloudflare::Cloudflare;
use crate::fault::{Fault, Scope};

/// Leaves a command the time to wait for its name servers.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// The end of a command's error output that is kept.
const OUTPUT_BYTES_MAX: usize = 4 << 10;

pub(crate) enum Provider {
    /// Called as lego calls it: `present` or `cleanup`, the record's name with a dot at its end, and the value.
    Command(PathBuf),
    Cloudflare(Box<Cloudflare>),
}

impl Provider {
    /// Returns whether the provider has a zone for the name.
    pub(crate) async fn present(&self, name: &str, value: &str) -> Result<bool, Fault> {
        match self {
            Self::Command(program) => run(program, "present", name, value).await.map(|()| true),
            Self::Cloudflare(api) => api
                .present(&record(name), value)
                .await
                .map_err(|error| refused(&error)),
        }
    }

    pub(crate) async fn cleanup(&self, name: &str, value: &str) -> Result<(), Fault> {
        match self {
            Self::Command(program) => run(program, "cleanup", name, value).await,
            Self::Cloudflare(api) => api
                .cleanup(&record(name), value)
                .await
                .map_err(|error| refused(&error)),
        }
    }
}

fn record(name: &str) -> String {
    format!("_acme-challenge.{}", name.trim_start_matches("*."))
}

fn refused(detail: &str) -> Fault {
    Fault::new(Scope::Step, "the request to Cloudflare failed", detail)
}

async fn run(program: &Path, action: &str, name: &str, value: &str) -> Result<(), Fault> {
    let failed =
        |detail: String| Fault::new(Scope::Step, "the command of --acme-dns failed", &detail);
    let mut command = Command::new(program);
    command
        .args([action, &format!("{}.", record(name)), value])
        .kill_on_drop(true);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = command
        .spawn()
        .map_err(|error| failed(format!("{}: {error}", program.display())))?;
    let (stderr, mut output) = (child.stderr.take(), Vec::new());
    let read = async {
        let mut chunk = vec![0; OUTPUT_BYTES_MAX];
        if let Some(mut stderr) = stderr {
            while let Ok(count @ 1..) = stderr.read(&mut chunk).await {
                output.extend_from_slice(&chunk[..count]);
                output.drain(..output.len().saturating_sub(OUTPUT_BYTES_MAX));
            }
        }
        std::future::pending().await
    };
    // A process that the command leaves behind may keep the pipe open, so its end is not awaited.
    let status = tokio::select! {
        biased;
        // Safe to cancel: only output is lost.
        never = read => never,
        status = tokio::time::timeout(COMMAND_TIMEOUT, child.wait()) => status,
    };
    let output = String::from_utf8_lossy(&output);
    let last = output
        .lines()
        .rfind(|line| !line.trim().is_empty())
        .unwrap_or("no output");
    match status {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(failed(format!("{status}, {last}"))),
        Ok(Err(error)) => Err(failed(error.to_string())),
        Err(_) => Err(failed(format!("it did not end within {COMMAND_TIMEOUT:?}"))),
    }
}
