//! `make demo`: runs all parts on this machine, and shows them in the four screens of [`screens`]. Each screen runs the
//! commands that it prints, and checks their result. [`local`] has the demo for a machine without an engine.

mod client;
mod deployment;
mod files;
mod host;
mod local;
mod muster_up;
mod screens;
mod shutdown;
mod terminal;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Parser;
use parts::docker::Container;

use crate::deployment::Deployment;
use crate::local::Local;
use crate::screens::SCREENS;
use crate::shutdown::Shutdown;

/// The time to read a screen before the next one begins.
const READING_TIME: Duration = Duration::from_secs(8);
const PASSED: &str = "\nall checks passed; cleaning up";

/// A title, and the function that shows the screen.
type Screen<T> = (&'static str, fn(&mut T) -> Result<(), String>);

/// Show registration, a rendered file, an update and a bad setting on this machine.
#[derive(Debug, Parser)]
#[command(name = "demo")]
struct Args {
    /// The muster binary to run.
    #[arg(long, default_value = "target/debug/muster")]
    muster: PathBuf,
    /// The web server for the containers.
    #[arg(long, default_value = "target/debug/demo-web")]
    web: PathBuf,
    /// Run all steps without a pause, clean up and exit; the status is 0 only if all checks passed.
    #[arg(long)]
    once: bool,
    /// Use local processes instead of containers.
    #[arg(long)]
    local: bool,
}

/// Runs the demo and returns its exit status. The first argument is the program name.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> u8 {
    /// 128 + SIGINT, as shells report it.
    const INTERRUPTED: u8 = 130;
    let args = match Args::try_parse_from(arguments) {
        Ok(args) => args,
        Err(error) => {
            let _ = error.print();
            return u8::try_from(error.exit_code()).unwrap_or(2);
        }
    };
    let shutdown = Shutdown::install();
    let show = if args.local { show_local } else { show };
    match show(&args, &shutdown) {
        Ok(()) => 0,
        Err(_) if shutdown.requested() => INTERRUPTED,
        Err(reason) => {
            eprintln!("error: {reason}");
            1
        }
    }
}

fn show(args: &Args, shutdown: &Shutdown) -> Result<(), String> {
    println!("starting muster and nginx, and building the containers' image from scratch …");
    let mut deployment = Deployment::start(&args.muster, &args.web, shutdown)?;
    println!("  store      {}", deployment.endpoint);
    println!("  nginx      {}", deployment.url());
    println!("  files      {}", deployment.work_dir.path().display());
    let shown = present(
        &mut deployment,
        &SCREENS,
        screens::things_to_try,
        args,
        shutdown,
    );
    shown.map_err(|reason| {
        let output = deployment.muster.tail();
        let logs = deployment.containers.last().map(Container::logs);
        let logs = logs.unwrap_or_default();
        format!("{reason}\nlast output of muster:\n{output}\nof the newest container:\n{logs}")
    })?;
    deployment.muster.stop()?;
    println!("{PASSED}");
    Ok(())
}

fn show_local(args: &Args, shutdown: &Shutdown) -> Result<(), String> {
    let mut demo = Local::start(&args.muster, &args.web, shutdown)?;
    present(
        &mut demo,
        &local::SCREENS,
        Local::things_to_try,
        args,
        shutdown,
    )
    .map_err(|reason| format!("{reason}\nlast output of muster:\n{}", demo.last_output()))?;
    println!("{PASSED}");
    Ok(())
}

/// Shows the screens at a reader's pace, and then waits for Ctrl-C.
fn present<T>(
    demo: &mut T,
    screens: &[Screen<T>],
    things_to_try: fn(&T),
    args: &Args,
    shutdown: &Shutdown,
) -> Result<(), String> {
    let has_reader = !args.once && std::io::stdout().is_terminal();
    for (number, (title, screen)) in (1..).zip(screens) {
        if has_reader && number > 1 {
            let end = Instant::now() + READING_TIME;
            idle_until(shutdown, || Instant::now() >= end);
        }
        shutdown.check()?;
        terminal::heading(number, title);
        screen(demo)?;
    }
    if !args.once {
        things_to_try(demo);
        idle_until(shutdown, || false);
    }
    Ok(())
}

/// Returns when `is_over` holds, or at Ctrl-C.
fn idle_until(shutdown: &Shutdown, is_over: impl Fn() -> bool) {
    while !shutdown.requested() && !is_over() {
        // 200 ms looks immediate and costs almost nothing.
        std::thread::sleep(Duration::from_millis(200));
    }
}
