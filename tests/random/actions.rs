//! Takes a step, and repairs what it has done. Beside another step any command may fail, so only its exit status is believed.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use end_to_end::process::Signal;
use end_to_end::wait;

use super::fleet::{Fleet, Machine, PUBLIC_NAME};
use super::shop::{self, MEMBERS};
use super::steps::{Kind, Round, Step};

const PROXIES: [&str; 2] = ["nginx", "haproxy"];
const RELAY: [&str; 1] = ["muster-relay"];
/// Longer than any limit of `muster deploy`.
const COMMAND_MAX: Duration = Duration::from_secs(420);

/// What the steps of a round share.
pub(super) struct Stage<'a> {
    fleet: &'a Fleet,
    round: &'a Round,
    number: usize,
    /// The lines that a command has printed.
    pub(super) lines: AtomicUsize,
    kills_command: AtomicBool,
    pub(super) violations: Mutex<Vec<String>>,
    /// When each `muster deploy` of a step began.
    pub(super) deploys: Mutex<Vec<Instant>>,
}

impl<'a> Stage<'a> {
    pub(super) fn new(fleet: &'a Fleet, round: &'a Round, number: usize) -> Self {
        Self {
            fleet,
            round,
            number,
            lines: AtomicUsize::new(0),
            kills_command: AtomicBool::new(false),
            violations: Mutex::default(),
            deploys: Mutex::default(),
        }
    }

    /// The exit status, unless it was killed, and the output.
    fn command(&self, machine: &Machine, line: &str) -> (Option<i32>, String) {
        let mut process = machine.host.spawn(line);
        wait::until(line, COMMAND_MAX, || {
            self.lines
                .fetch_max(process.lines().len(), Ordering::Relaxed);
            if self.kills_command.swap(false, Ordering::Relaxed) {
                process.kill();
            }
            process.exited().ok_or_else(|| process.tail())
        });
        // The processes that a killed command has started may keep its output open.
        let status = process.exited().unwrap().code();
        if status.is_some() {
            process.wait_exit(wait::LONG);
        }
        let output = process.lines().join("\n");
        println!(
            "  {}$ {line}: {status:?}\n    {}",
            machine.host.name,
            output.replace('\n', "\n    ")
        );
        (status, output)
    }

    fn violate(&self, text: String) {
        self.violations.lock().unwrap().push(text);
    }

    /// Returns whether the step is known to have had its effect.
    pub(super) fn take(&self, step: &Step) -> bool {
        let (fleet, machine) = (self.fleet, &self.fleet.machines[step.host]);
        let run = |line: &str| self.command(machine, line).0 == Some(0);
        let name = step.word(0);
        let signal = if name == "pause" { "STOP" } else { "KILL" };
        match step.kind {
            Kind::Stop => return run(&format!("docker-compose stop {name}")),
            Kind::Kill => return run(&format!("docker-compose kill {name}")),
            Kind::Recreate => {
                return run(&format!(
                    "docker-compose up --detach --no-deps --force-recreate {name}"
                ));
            }
            Kind::Swap => return fleet.replace_tenant(step.host, "vault").is_ok(),
            // An operator whose deploy has failed tries once more.
            Kind::Deploy => return self.deploy(step).or_else(|| self.deploy(step)) == Some(true),
            Kind::Config => return self.configure(step),
            Kind::Drain => {
                return run(&format!(
                    "muster drain node/{} --wait --timeout 10s",
                    machine.host.name
                ));
            }
            Kind::Grant if step.word(1) == "remove" => {
                return run(&format!("muster grant remove {name}"));
            }
            Kind::Grant => {
                return run(&format!("muster grant add {name} --replace --read /other/"));
            }
            Kind::Password => return run(&fleet.password_command(step.host, self.number)),
            Kind::Certificate => {
                let old = fleet.certificate(step.host);
                if run(&format!("muster certs renew {PUBLIC_NAME}")) {
                    fleet.model().renewed.extend(old);
                }
            }
            Kind::Addition if name == "broken" => {
                machine.write_addition(self.number, "nonsense;\n");
            }
            Kind::Addition => self.write_additions(),
            Kind::Rejoin => {
                return self.command(&fleet.machines[0], "muster hosts remove h4").0 == Some(0);
            }
            Kind::Upgrade => {
                machine.host.install(&fleet.program);
                // It does not end the fault of the other step.
                if machine.muster().is_some() {
                    machine.stop(Signal::TERM);
                    machine.start();
                }
            }
            Kind::Recover => self.recover(machine),
            Kind::Muster if name == "pause" => machine.signal(Signal::STOP),
            Kind::Muster => machine.stop(if name == "kill" {
                Signal::KILL
            } else {
                Signal::TERM
            }),
            Kind::Relay => machine.signal_all(signal, &RELAY),
            Kind::Proxy => machine.signal_all(signal, &PROXIES),
            Kind::Command => self.kills_command.store(true, Ordering::Relaxed),
            Kind::Engine => machine.engine.lock().unwrap().0.stop(),
            Kind::Reboot => step
                .hosts()
                .into_iter()
                .for_each(|host| self.cut_power(host)),
            Kind::Partition => step
                .cuts()
                .into_iter()
                .for_each(|(from, to)| fleet.net.cut(from, to)),
            Kind::Disk => machine.disk.fill(),
        }
        true
    }

    pub(super) fn repair(&self, step: &Step, has_worked: bool) {
        let (fleet, machine) = (self.fleet, &self.fleet.machines[step.host]);
        let name = step.word(0);
        self.kills_command.store(false, Ordering::Relaxed);
        let insist = |line: &str| drop(machine.insist(line));
        match step.kind {
            Kind::Stop | Kind::Kill | Kind::Recreate => {
                insist(&format!("docker-compose up --detach --no-deps {name}"));
            }
            Kind::Swap => drop(wait::until("pub", wait::LONG, || {
                fleet.replace_tenant(step.host, "pub")
            })),
            Kind::Deploy if !has_worked => insist("muster deploy"),
            Kind::Config if !has_worked => insist(&format!(
                "muster ctl put /shop/setting {}",
                fleet.model().setting
            )),
            Kind::Drain => insist(&format!("muster undrain node/{}", machine.host.name)),
            Kind::Grant => insist(&format!(
                "muster grant add {name} --replace {}",
                shop::rights(name)
            )),
            Kind::Password => {
                if !has_worked {
                    insist(&fleet.password_command(step.host, self.number));
                }
                fleet.model().password = self.number;
            }
            Kind::Addition => self.write_additions(),
            Kind::Rejoin => self.rejoin(machine, has_worked),
            Kind::Muster => {
                machine.signal(Signal::CONT);
                machine.start();
            }
            Kind::Relay => machine.signal_all("CONT", &RELAY),
            Kind::Proxy => machine.signal_all("CONT", &PROXIES),
            Kind::Engine => machine.engine.lock().unwrap().0.restart(),
            Kind::Reboot => {
                fleet.net.heal();
                std::thread::scope(|scope| {
                    for machine in step.hosts().into_iter().map(|host| &fleet.machines[host]) {
                        scope.spawn(|| {
                            machine.start();
                            machine.engine.lock().unwrap().0.restart();
                        });
                    }
                });
            }
            Kind::Partition => fleet.net.heal(),
            Kind::Disk => machine.disk.empty(),
            Kind::Deploy
            | Kind::Config
            | Kind::Certificate
            | Kind::Upgrade
            | Kind::Recover
            | Kind::Command => {}
        }
    }

    /// Whether the version runs now; `None` after status 1.
    fn deploy(&self, step: &Step) -> Option<bool> {
        let machine = &self.fleet.machines[step.host];
        let (service, start) = (step.word(0), self.round.start_seconds());
        let version = format!("v{}-{start}s-{}", self.number, step.word(1));
        if machine
            .host
            .try_run(&format!("docker tag shop shop:{version}"))
            .is_err()
        {
            return Some(false);
        }
        let line = format!(
            "env {0}={version} {0}_ORDER={1} muster deploy",
            service.to_uppercase(),
            step.word(2)
        );
        self.deploys.lock().unwrap().push(Instant::now());
        let (status, output) = self.command(machine, &line);
        match (status, step.word(1) == "good") {
            (None, _) => return Some(false),
            (Some(0), true) => {
                self.fleet
                    .set_version(step.host, service, &version, step.word(2));
                return Some(true);
            }
            (Some(0), false)
                if step.word(1) != "failing"
                    || self.round.steps.iter().all(Step::spares_clients) =>
            {
                self.violate(format!("3: status 0 for the version {version}"));
            }
            (Some(0), false) => return Some(false),
            (Some(_), true) if self.round.keeps_good_versions() => {
                self.violate(format!("8: the version {version} was refused"));
            }
            (Some(_), _) => {}
        }
        let running = machine.host.try_run(&format!("docker ps --filter label=com.docker.compose.service={service} --filter status=running --format '{{{{.Image}}}}'"));
        if running.is_ok_and(|images| images.contains(&version)) && !output.contains(&version) {
            self.violate(format!(
                "3: {version} runs after status 1, and the message does not say so"
            ));
        }
        None
    }

    fn configure(&self, step: &Step) -> bool {
        let machine = &self.fleet.machines[step.host];
        let value = if step.variant == "fatal" {
            "fatal".to_owned()
        } else {
            format!("s{}", self.number)
        };
        let (status, output) =
            self.command(machine, &format!("muster config set /shop/setting={value}"));
        match status {
            Some(0) if value != "fatal" => self.fleet.model().setting = value,
            Some(0) if output.contains("applied") => {
                self.violate("3: a fatal value was tried and written".to_owned());
            }
            // The model keeps the old value, and so must the fleet.
            Some(1) => return true,
            _ => return false,
        }
        step.variant != "fatal"
    }

    fn write_additions(&self) {
        (self.fleet.machines.iter()).for_each(|one| one.write_addition(self.number, ""));
        self.fleet.model().addition = self.number;
    }

    fn rejoin(&self, worker: &Machine, is_removed: bool) {
        let first = &self.fleet.machines[0];
        if !is_removed && first.insist("muster hosts").contains("h4") {
            first.insist("muster hosts remove h4");
        }
        worker.stop(Signal::TERM);
        worker.join(first.insist("muster invite --worker --quiet"));
        for grant in ["web", "queue"] {
            first.insist(&format!("muster grant add {grant} {}", shop::rights(grant)));
        }
    }

    /// As the manual restores a fleet.
    fn recover(&self, machine: &Machine) {
        machine.host.run("muster ctl snapshot save store.db");
        let members = MEMBERS.map(|host| &self.fleet.machines[host]);
        members.iter().for_each(|one| one.stop(Signal::TERM));
        machine.host.run("muster recover --from store.db --yes");
        machine.start();
        machine
            .muster()
            .as_mut()
            .unwrap()
            .wait_line("muster is up", wait::LONG);
        members.iter().for_each(|one| one.start());
    }

    /// Ends every process of a host without a packet to the others.
    fn cut_power(&self, host: usize) {
        let machine = &self.fleet.machines[host];
        self.fleet.net.unplug(host);
        machine.stop(Signal::KILL);
        let names = [&PROXIES[..], &RELAY, &["containerd-shim"]].concat();
        let pids = machine.host.try_run(
            "sh -c 'docker inspect --format {{.State.Pid}} $(docker ps --quiet) | grep -vx 0'",
        );
        machine.engine.lock().unwrap().0.kill();
        let _ = machine.host.try_run(&format!(
            "sh -c 'kill -KILL {}'",
            pids.unwrap_or_default().replace('\n', " ")
        ));
        // Only once: containerd runs a program of that name to clean up after each, and a reboot would leave nothing to clean.
        machine.signal_all("KILL", &["containerd-shim"]);
        wait::until("the host's processes to end", wait::LONG, || {
            machine.signal_all("KILL", &[&PROXIES[..], &RELAY].concat());
            machine
                .host
                .processes(&names)
                .is_empty()
                .then_some(())
                .ok_or_else(String::new)
        });
        // The containers' network namespaces outlast their processes, and would keep their addresses.
        let _ = machine.host.try_run("sh -c 'ip -o link show type veth | grep -o veth[0-9a-f]*@ | tr -d @ | xargs -n1 ip link delete'");
    }
}
