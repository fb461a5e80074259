//! The user's side of a run: lines of progress, and Ctrl-C.
//! A closed terminal must not end an update half way, so write errors are ignored.

use std::io::Write as _;

use agent::Failure;
use agent::shutdown::{FORCED, Shutdown};
use registrator::node::printable;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Becomes true at the first Ctrl-C or SIGTERM.
pub(crate) type Interrupt = watch::Receiver<bool>;

pub(crate) fn say(subject: &str, text: &str) {
    let _ = writeln!(
        std::io::stdout(),
        "{}",
        printable(&format!("{subject}: {text}"))
    );
}

/// Prints the output of another program, indented.
pub(crate) fn quote(output: &str) {
    for line in output.lines() {
        let _ = writeln!(
            std::io::stderr(),
            "    {}",
            printable(&line.replace('\t', "    "))
        );
    }
}

pub(crate) fn report(service: &str, failure: &Failure) {
    let _ = writeln!(
        std::io::stderr(),
        "error: {service}: {}",
        printable(&failure.message)
    );
    if let Some(hint) = &failure.hint {
        let _ = writeln!(std::io::stderr(), "hint: {}", printable(hint));
    }
}

pub(crate) fn listen() -> Result<Interrupt, Failure> {
    let mut signals = Shutdown::listen()?;
    // The handler stays, so a lost ssh connection does not end the command before its verdict.
    drop(signal(SignalKind::hangup())?);
    let (sender, interrupt) = watch::channel(false);
    tokio::spawn(async move {
        signals.requested().await;
        sender.send_replace(true);
        say(
            "interrupted",
            "cleaning up; a second Ctrl-C ends this command at once",
        );
        signals.requested().await;
        std::process::exit(FORCED.into());
    });
    Ok(interrupt)
}
