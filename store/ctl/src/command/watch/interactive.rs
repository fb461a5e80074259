//! `watch -i`: each line from stdin starts a concurrent watch or requests the progress of all watches.
//! An invalid line is reported and skipped.

use std::ffi::OsString;
use std::io::BufRead as _;
use std::sync::Arc;

use clap::Parser;
use tokio::sync::mpsc;

use super::{Progress, Source, Watch};
use crate::cmdline;
use crate::command::tokenize::split_args;
use crate::failure::Failure;
use crate::format::Printer;

/// A line, read as a command line.
#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    watch: Watch,
}

pub(super) async fn run(
    typed: Watch,
    source: Source,
    printer: Arc<Printer>,
) -> Result<(), Failure> {
    let mut lines = lines();
    let mut watches: Vec<mpsc::UnboundedSender<Progress>> = Vec::new();
    // A failure of any watch ends the command.
    let (sender, mut failures) = mpsc::unbounded_channel();
    loop {
        // Both are safe to cancel: a partial line stays with the reader thread.
        let line = tokio::select! {
            line = lines.recv() => line,
            Some(failure) = failures.recv() => return Err(failure),
        };
        let ended = |cause: &str| {
            Failure::invalid_input(format!("error reading watch request line: {cause}"))
        };
        let line = line
            .ok_or_else(|| ended("EOF"))?
            .map_err(|cause| ended(&cause.to_string()))?;
        let displayed = String::from_utf8_lossy(&line);
        let args = split_args(&line).unwrap_or_default();
        match args.split_first() {
            None => eprintln!("Invalid command: {displayed} (watch and progress supported)"),
            Some((arg, _)) if arg == "progress" => {
                // Drop watches that have ended.
                watches.retain(|watch| watch.send(Progress).is_ok());
            }
            Some((arg, rest)) if arg == "watch" => {
                let watch = match parse_line(&typed, rest) {
                    Ok(watch) => watch,
                    Err(reason) => {
                        eprintln!("Invalid command {displayed} ({reason})");
                        continue;
                    }
                };
                let request = watch.request()?;
                let (source, printer) = (source.clone(), Arc::clone(&printer));
                let (progress_tx, progress_rx) = mpsc::unbounded_channel();
                watches.push(progress_tx);
                let sender = sender.clone();
                tokio::spawn(async move {
                    if let Err(failure) = watch.follow(source, request, progress_rx, &printer).await
                    {
                        // The receiver is gone if the command is already exiting.
                        let _ = sender.send(failure);
                    }
                });
            }
            Some(_) => eprintln!("Invalid command {displayed} (only support watch)"),
        }
    }
}

/// Reads stdin on a dedicated thread, because a terminal read can block indefinitely.
fn lines() -> mpsc::Receiver<std::io::Result<Vec<u8>>> {
    // One buffered line is enough for typed input, and a pipe gets backpressure.
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in agent::input::lines().split(b'\n') {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Parses a watch line. The key defaults to the one from the environment.
fn parse_line(typed: &Watch, rest: &[OsString]) -> Result<Watch, String> {
    let line = cmdline::read::<Line>(rest.iter().cloned());
    let mut watch = line
        .map_err(|error| syntax::flags::first_line(&error))?
        .watch;
    watch.watch_key.clone_from(&typed.watch_key);
    watch.watch_range_end.clone_from(&typed.watch_range_end);
    if watch.args.is_empty() && watch.watch_key.is_none() {
        return Err("command type or key is not provided".to_owned());
    }
    watch.request().map_err(|failure| failure.to_string())?;
    Ok(watch)
}
