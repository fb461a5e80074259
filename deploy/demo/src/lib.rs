//! `make demo`: runs all parts on this machine. Containers start and stop, muster registers them and renders nginx's
//! configuration, and a client counts failed requests. Each step is one function in this file.

mod client;
mod ending;
mod journal;
mod observers;
mod place;
mod report;
mod stage;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use parts::wait;

use crate::ending::Ending;
use crate::journal::Way;
use crate::stage::Stage;

/// Start and stop containers behind nginx without losing requests.
#[derive(Debug, Parser)]
#[command(name = "demo")]
struct Args {
    /// The muster binary to run.
    #[arg(long, default_value = "target/debug/muster")]
    muster: PathBuf,
    /// The web server for the containers.
    #[arg(long, default_value = "target/debug/demo-web")]
    web: PathBuf,
    /// Run all steps, clean up and exit; the status is 0 only if all checks passed.
    #[arg(long)]
    once: bool,
}

/// Runs the demo and returns its exit status. The first argument is the program name.
pub fn run(words: impl IntoIterator<Item = OsString>) -> u8 {
    /// 128 + SIGINT, as shells report it.
    const INTERRUPTED: u8 = 130;
    let args = match Args::try_parse_from(words) {
        Ok(args) => args,
        Err(told) => {
            let _ = told.print();
            return u8::try_from(told.exit_code()).unwrap_or(2);
        }
    };
    let ending = Ending::hear();
    match show(&args, &ending) {
        Ok(broken) if broken.is_empty() => 0,
        Ok(broken) => {
            for promise in broken {
                eprintln!("check failed: {promise}");
            }
            1
        }
        Err(_) if ending.asked() => INTERRUPTED,
        Err(reason) => {
            eprintln!("error: {reason}");
            1
        }
    }
}

/// Runs the steps and returns the failed checks.
fn show(args: &Args, ending: &Ending) -> Result<Vec<String>, String> {
    println!("starting muster and nginx, and building the containers' image from scratch …");
    let mut stage = Stage::set(&args.muster, &args.web, ending)?;
    println!("  store      {}", stage.endpoint());
    println!("  nginx      {}", stage.url());
    println!("  files      {}", stage.work().display());
    let mut broken = Vec::new();
    stage.start_client();
    let steps: [Step; 4] = [three_containers, scale_to_five, kill_one, stop_one];
    for (number, step) in (1..).zip(steps) {
        step(&mut stage, number, &mut broken).map_err(|reason| {
            let said = stage.muster_tail();
            format!("{reason}\nlast output of muster:\n{said}")
        })?;
    }
    if !args.once {
        stay_up(&stage, ending);
    }
    if let Some(client) = stage.client() {
        let (answered, failed) = client.total();
        println!("\ntotal: {answered} requests answered, {failed} failed");
    }
    stage.end_asking();
    if let Err(reason) = stage.stop_muster() {
        broken.push(reason);
    }
    if broken.is_empty() {
        println!("all checks passed; cleaning up");
    }
    Ok(broken)
}

type Step = fn(&mut Stage, usize, &mut Vec<String>) -> Result<(), String>;

fn three_containers(
    stage: &mut Stage,
    number: usize,
    broken: &mut Vec<String>,
) -> Result<(), String> {
    report::heading(number, "three web containers");
    stage.scale_to(3)?;
    stage.settle()?;
    // Containers are serving now, so failures count from here on.
    next_step(stage);
    settled(stage, number, broken, Failures::Counted)?;
    report::arrivals(&ways(stage));
    Ok(())
}

fn scale_to_five(stage: &mut Stage, number: usize, broken: &mut Vec<String>) -> Result<(), String> {
    report::heading(number, "scale to five");
    next_step(stage);
    let before = stage.expected();
    stage.scale_to(5)?;
    settled(stage, number, broken, Failures::Counted)?;
    let mut added = ways(stage);
    added.retain(|(instance, _)| !before.contains(instance));
    report::arrivals(&added);
    Ok(())
}

fn kill_one(stage: &mut Stage, number: usize, broken: &mut Vec<String>) -> Result<(), String> {
    report::heading(number, "docker kill one");
    next_step(stage);
    let Some(container) = stage.take_container() else {
        return Ok(());
    };
    container.try_does(&["kill"])?;
    settled(stage, number, broken, Failures::Reported)?;
    report::departure(
        container.short_id(),
        &stage.journal().way_of(container.short_id()),
    );
    println!(
        "  (a killed container drops its requests; nginx retries on the next instance after an error or a"
    );
    println!(
        "  1 s connect timeout, which hides most failures from clients; the rest are counted above)"
    );
    Ok(())
}

fn stop_one(stage: &mut Stage, number: usize, broken: &mut Vec<String>) -> Result<(), String> {
    report::heading(number, "docker stop one, which drains");
    next_step(stage);
    let Some(container) = stage.take_container() else {
        return Ok(());
    };
    container.try_does(&["stop"])?;
    settled(stage, number, broken, Failures::Counted)?;
    report::departure(
        container.short_id(),
        &stage.journal().way_of(container.short_id()),
    );
    let status = container.inspect("{{.State.ExitCode}}")?;
    if status != "0" {
        broken.push(format!(
            "the stopped container exited with {status}, expected 0"
        ));
    }
    Ok(())
}

/// Whether a failed request fails the step or is only reported.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failures {
    Counted,
    Reported,
}

/// Waits until store, file and nginx agree, lets more requests run, and reports the step.
fn settled(
    stage: &mut Stage,
    number: usize,
    broken: &mut Vec<String>,
    failures: Failures,
) -> Result<(), String> {
    stage.settle()?;
    let Some(client) = stage.client() else {
        return Ok(());
    };
    // 300 more requests are enough to expose a failure caused by the change.
    let seen = client.count(number).answered;
    stage
        .ending()
        .or_until("more requests to succeed", wait::LONG, || {
            let count = client.count(number);
            if count.answered >= seen + 300 {
                Ok(Ok(()))
            } else {
                Err(format!("{count:?}"))
            }
        })?;
    report::registry(&stage.journal().registry());
    report::upstreams(&stage.journal().file());
    let count = client.count(number);
    report::requests(&count);
    if failures == Failures::Counted && count.failed > 0 {
        broken.push(format!(
            "step {number}: {} requests failed, expected 0",
            count.failed
        ));
    }
    Ok(())
}

fn next_step(stage: &Stage) {
    if let Some(client) = stage.client() {
        client.next_step();
    }
}

fn ways(stage: &Stage) -> Vec<(String, Way)> {
    let way = |instance: String| (instance.clone(), stage.journal().way_of(&instance));
    stage.expected().into_iter().map(way).collect()
}

/// Keeps running until Ctrl-C and prints the registry when it changes.
fn stay_up(stage: &Stage, ending: &Ending) {
    println!(
        "\nthe demo stays up; Ctrl-C stops it and removes its containers. Things to try in another terminal:"
    );
    println!("  curl {}", stage.url());
    println!("  {}", stage.command_to_add());
    println!(
        "  etcdctl --endpoints {} get --prefix /services/",
        stage.endpoint()
    );
    let mut registry = stage.journal().registry();
    while !ending.asked() {
        let now = stage.journal().registry();
        if now != registry {
            println!();
            report::registry(&now);
            registry = now;
        }
        // 200 ms looks immediate and costs almost nothing.
        std::thread::sleep(Duration::from_millis(200));
    }
}
