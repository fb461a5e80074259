//! `make demo`: runs all parts on this machine. Containers start and stop, muster registers them and renders nginx's
//! configuration, and a client counts failed requests. Each step is one function in this file.

mod client;
mod deployment;
mod host;
mod journal;
mod muster_up;
mod observers;
mod report;
mod shutdown;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use parts::wait;

use crate::deployment::Deployment;
use crate::journal::Timeline;
use crate::shutdown::Shutdown;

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
    match run_steps(&args, &shutdown) {
        Ok(failed_checks) if failed_checks.is_empty() => 0,
        Ok(failed_checks) => {
            for check in failed_checks {
                eprintln!("check failed: {check}");
            }
            1
        }
        Err(_) if shutdown.requested() => INTERRUPTED,
        Err(reason) => {
            eprintln!("error: {reason}");
            1
        }
    }
}

/// Runs the steps and returns the failed checks.
fn run_steps(args: &Args, shutdown: &Shutdown) -> Result<Vec<String>, String> {
    println!("starting muster and nginx, and building the containers' image from scratch …");
    let mut deployment = Deployment::start(&args.muster, &args.web, shutdown)?;
    println!("  store      {}", deployment.endpoint());
    println!("  nginx      {}", deployment.url());
    println!("  files      {}", deployment.work_dir().display());
    let mut failed_checks = Vec::new();
    deployment.start_client();
    let steps: [Step; 4] = [three_containers, scale_to_five, kill_one, stop_one];
    for (number, step) in (1..).zip(steps) {
        step(&mut deployment, number, &mut failed_checks).map_err(|reason| {
            let output = deployment.muster_tail();
            format!("{reason}\nlast output of muster:\n{output}")
        })?;
    }
    if !args.once {
        run_until_interrupted(&deployment, shutdown);
    }
    if let Some(client) = deployment.client() {
        let (answered, failed) = client.total();
        println!("\ntotal: {answered} requests answered, {failed} failed");
    }
    deployment.stop_clients();
    if let Err(reason) = deployment.stop_muster() {
        failed_checks.push(reason);
    }
    if failed_checks.is_empty() {
        println!("all checks passed; cleaning up");
    }
    Ok(failed_checks)
}

type Step = fn(&mut Deployment, usize, &mut Vec<String>) -> Result<(), String>;

fn three_containers(
    deployment: &mut Deployment,
    number: usize,
    failed_checks: &mut Vec<String>,
) -> Result<(), String> {
    report::heading(number, "three web containers");
    deployment.scale_to(3)?;
    deployment.settle()?;
    // Containers are serving now, so failures count from here on.
    next_step(deployment);
    finish_step(deployment, number, failed_checks, Failures::Counted)?;
    report::print_start_latencies(&timelines(deployment));
    Ok(())
}

fn scale_to_five(
    deployment: &mut Deployment,
    number: usize,
    failed_checks: &mut Vec<String>,
) -> Result<(), String> {
    report::heading(number, "scale to five");
    next_step(deployment);
    let before = deployment.expected();
    deployment.scale_to(5)?;
    finish_step(deployment, number, failed_checks, Failures::Counted)?;
    let mut added = timelines(deployment);
    added.retain(|(instance, _)| !before.contains(instance));
    report::print_start_latencies(&added);
    Ok(())
}

fn kill_one(
    deployment: &mut Deployment,
    number: usize,
    failed_checks: &mut Vec<String>,
) -> Result<(), String> {
    report::heading(number, "docker kill one");
    next_step(deployment);
    let Some(container) = deployment.take_container() else {
        return Ok(());
    };
    container.try_docker(&["kill"])?;
    finish_step(deployment, number, failed_checks, Failures::Reported)?;
    report::print_stop_latency(
        container.short_id(),
        &deployment.journal().timeline_of(container.short_id()),
    );
    println!(
        "  (a killed container drops its requests; nginx retries on the next instance after an error or a"
    );
    println!(
        "  1 s connect timeout, which hides most failures from clients; the rest are counted above)"
    );
    Ok(())
}

fn stop_one(
    deployment: &mut Deployment,
    number: usize,
    failed_checks: &mut Vec<String>,
) -> Result<(), String> {
    report::heading(number, "docker stop one, which drains");
    next_step(deployment);
    let Some(container) = deployment.take_container() else {
        return Ok(());
    };
    container.try_docker(&["stop"])?;
    finish_step(deployment, number, failed_checks, Failures::Counted)?;
    report::print_stop_latency(
        container.short_id(),
        &deployment.journal().timeline_of(container.short_id()),
    );
    let status = container.inspect("{{.State.ExitCode}}")?;
    if status != "0" {
        failed_checks.push(format!(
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
fn finish_step(
    deployment: &mut Deployment,
    number: usize,
    failed_checks: &mut Vec<String>,
    failures: Failures,
) -> Result<(), String> {
    deployment.settle()?;
    let Some(client) = deployment.client() else {
        return Ok(());
    };
    // 300 more requests are enough to expose a failure caused by the change.
    let seen = client.count(number).succeeded;
    deployment
        .shutdown()
        .wait_until("more requests to succeed", wait::LONG, || {
            let count = client.count(number);
            if count.succeeded >= seen + 300 {
                Ok(Ok(()))
            } else {
                Err(format!("{count:?}"))
            }
        })?;
    report::registry(&deployment.journal().registry());
    report::upstreams(&deployment.journal().file());
    let count = client.count(number);
    report::requests(&count);
    if failures == Failures::Counted && count.failed > 0 {
        failed_checks.push(format!(
            "step {number}: {} requests failed, expected 0",
            count.failed
        ));
    }
    Ok(())
}

fn next_step(deployment: &Deployment) {
    if let Some(client) = deployment.client() {
        client.next_step();
    }
}

fn timelines(deployment: &Deployment) -> Vec<(String, Timeline)> {
    let timeline = |instance: String| {
        (
            instance.clone(),
            deployment.journal().timeline_of(&instance),
        )
    };
    deployment.expected().into_iter().map(timeline).collect()
}

/// Keeps running until Ctrl-C and prints the registry when it changes.
fn run_until_interrupted(deployment: &Deployment, shutdown: &Shutdown) {
    println!(
        "\nthe demo stays up; Ctrl-C stops it and removes its containers. Things to try in another terminal:"
    );
    println!("  curl {}", deployment.url());
    println!("  {}", deployment.command_to_add());
    println!(
        "  etcdctl --endpoints {} get --prefix /services/",
        deployment.endpoint()
    );
    let mut registry = deployment.journal().registry();
    while !shutdown.requested() {
        let now = deployment.journal().registry();
        if now != registry {
            println!();
            report::registry(&now);
            registry = now;
        }
        // 200 ms looks immediate and costs almost nothing.
        std::thread::sleep(Duration::from_millis(200));
    }
}
