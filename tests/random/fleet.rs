//! Four hosts that run the shop, each with its own engine and disk. Two steps may use them at once.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::pebble::{Pebble, Release};
use end_to_end::process::{Process, Signal};
use end_to_end::small_disk::SmallDisk;
use end_to_end::{programs, wait};

use super::shop::{self, HOSTS, MEMBERS, Mounts, WORKER};
use crate::hosts::await_voters;
use crate::hosts::projects::Projects;

const DISK_MIB: u64 = 2048;
/// A second route of `pub`, with a certificate from Pebble.
pub(super) const PUBLIC_NAME: &str = "pub.example.com";

/// What the operator was told, and so what the quiet fleet must serve. Values are numbered by the round that has set them.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    /// For each host, those of `web` and `api`.
    pub(super) versions: [[String; 2]; 4],
    pub(super) setting: String,
    pub(super) password: usize,
    pub(super) addition: usize,
    /// The serial numbers of the certificates that were renewed.
    pub(super) renewed: Vec<String>,
    /// What `doctor` has found in the new fleet, in which nothing fails.
    pub(super) noise: Vec<String>,
}

pub(super) struct Machine {
    muster: Mutex<Option<Process>>,
    pub(super) engine: Mutex<Projects>,
    pub(super) host: Host,
    pub(super) disk: SmallDisk,
    token: Mutex<Option<String>>,
    flags: String,
}

pub(super) struct Fleet {
    pub(super) machines: Vec<Machine>,
    pub(super) pebble: Pebble,
    pub(super) net: Net,
    pub(super) program: PathBuf,
    model: Mutex<Model>,
    /// All containers mount it at `/journal`.
    journal: tempfile::TempDir,
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    // muster must never see half a file.
    let new = path.with_file_name(".new");
    fs::write(&new, text).unwrap();
    fs::rename(new, path).unwrap();
}

impl Machine {
    fn new(net: &Net, number: usize, program: &Path, pebble: &Pebble) -> Self {
        let mut host = Host::new(net, number, program);
        let (disk, lib) = (SmallDisk::new(DISK_MIB), host.folder().join("lib"));
        fs::remove_dir(&lib).unwrap();
        symlink(disk.mount(), lib).unwrap();
        symlink(
            programs::compose(),
            host.folder().join("bin/docker-compose"),
        )
        .unwrap();
        let engine = Projects::start_on(&mut host);
        host.run("docker import --change 'ENV PATH=/opt:/usr/bin' image.tar shop");
        host.run("docker tag shop shop:v0");
        let flags = match number {
            WORKER => String::new(),
            _ => format!(
                "--proxy {} --proxy-keep --proxy-include additions --confdir confd --dns --acme ann@example.com --acme-directory {} --acme-ca {}",
                if number == 1 { "haproxy" } else { "nginx" },
                pebble.directory(),
                pebble.api_ca().display()
            ),
        };
        Self {
            muster: Mutex::default(),
            engine: Mutex::new(engine),
            host,
            disk,
            token: Mutex::default(),
            flags,
        }
    }

    pub(super) fn muster(&self) -> MutexGuard<'_, Option<Process>> {
        self.muster.lock().unwrap()
    }

    /// Prints the logs, and why containers have ended. A fault may be the engine's.
    pub(super) fn print_state(&self) {
        let (name, log) = (&self.host.name, self.muster().as_ref().map(Process::tail));
        println!("---- {name}\n{}", log.unwrap_or_default());
        // A restart that has failed poisons the lock.
        let engine = self.engine.lock().unwrap_or_else(PoisonError::into_inner);
        println!("---- {name}, its engine\n{}", engine.0.tail());
        let ended = "sh -c 'for id in $(docker ps --quiet --filter status=exited --filter status=created); do \
            docker inspect --format \"{{.Name}} {{json .State}}\" $id; docker logs --tail 5 $id 2>&1; done'";
        println!("{}", self.host.try_run(ended).unwrap_or_else(|text| text));
    }

    /// Starts `muster up` as the package does, unless it runs.
    pub(super) fn start(&self) {
        let mut line = format!("muster up {}", self.flags);
        line.extend(
            self.token
                .lock()
                .unwrap()
                .as_ref()
                .map(|token| format!(" --join {token}")),
        );
        let mut muster = self.muster();
        if muster.as_mut().is_none_or(|one| one.exited().is_some()) {
            *muster = Some(self.host.spawn(&line));
        }
    }

    pub(super) fn join(&self, token: String) {
        *self.token.lock().unwrap() = Some(token);
        self.start();
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.muster().iter_mut().for_each(|one| one.signal(signal));
    }

    pub(super) fn stop(&self, signal: Signal) {
        let muster = self.muster().take();
        if let Some(mut muster) = muster {
            muster.signal(signal);
            muster.signal(Signal::CONT);
            muster.wait_exit(wait::LONG);
        }
    }

    /// Signals the host's processes that have these names.
    pub(super) fn signal_all(&self, signal: &str, names: &[&str]) {
        let pids = Vec::from_iter(self.host.processes(names).iter().map(u32::to_string));
        // A process may have ended meanwhile.
        let _ = self
            .host
            .try_run(&format!("sh -c 'kill -{signal} {}'", pids.join(" ")));
    }

    /// Repeats a command until it succeeds, as an operator does after an outage.
    #[track_caller]
    pub(super) fn insist(&self, line: &str) -> String {
        wait::until(line, wait::LONG, || self.host.try_run(line))
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        write(&self.host.folder().join(file), text);
    }

    pub(super) fn write_addition(&self, number: usize, rest: &str) {
        self.write(
            "additions/nginx/pub.test.location.conf",
            &format!("add_header X-Addition {number};\n{rest}"),
        );
        self.write(
            "additions/haproxy/pub.test.backend.cfg",
            &format!("http-response set-header X-Addition {number}\n{rest}"),
        );
    }
}

impl Fleet {
    /// h2 starts on the `earlier` program, if there is one.
    pub(super) fn start(program: &Path, earlier: Option<&Path>) -> Self {
        let program = &*program.canonicalize().unwrap();
        let net = Net::new(HOSTS.len());
        let pebble = Pebble::start_at(
            net.outside(),
            Release::Distribution,
            80,
            &serde_json::json!({}),
        );
        pebble.point(PUBLIC_NAME, &net.address(0).to_string());
        let machines = std::thread::scope(|scope| {
            let (net, pebble, of) = (&net, &pebble, |host| {
                earlier.filter(|_| host == 1).unwrap_or(program)
            });
            let starting =
                HOSTS.map(|host| scope.spawn(move || Machine::new(net, host, of(host), pebble)));
            starting.map(|thread| thread.join().unwrap()).into()
        });
        let fleet = Self {
            machines,
            pebble,
            net,
            program: program.to_owned(),
            model: Mutex::default(),
            journal: tempfile::tempdir().unwrap(),
        };
        fleet.write_files();
        fleet.join_hosts();
        let first = &fleet.machines[0];
        for grant in ["web", "api", "queue", "conf"] {
            first
                .host
                .run(&format!("muster grant add {grant} {}", shop::rights(grant)));
        }
        first.host.run("muster ctl put /shop/setting s0");
        fleet.model().setting = "s0".to_owned();
        first.host.run(&fleet.password_command(0, 0));
        std::thread::scope(|scope| {
            for host in HOSTS {
                let fleet = &fleet;
                scope.spawn(move || {
                    fleet.set_version(host, "web", "v0", "start-first");
                    fleet.set_version(host, "api", "v0", "start-first");
                    fleet.machines[host].insist("docker-compose up --detach");
                    shop::tenant(host).map(|role| fleet.replace_tenant(host, role).unwrap())
                });
            }
        });
        fleet
    }

    fn write_files(&self) {
        let sidecar = self.journal("sidecar");
        write(
            &sidecar.join("conf.d/env.yaml"),
            "{src: env.tera, dest: /tmp/shop.env, keys: [/shop/]}",
        );
        write(
            &sidecar.join("templates/env.tera"),
            "SETTING={{ getv(key=\"/shop/setting\") }}\n",
        );
        for (host, machine) in self.machines.iter().enumerate() {
            let folder = machine.host.folder().display();
            let mounts = Mounts {
                common: self.mounts(),
                lib: machine.disk.mount().display().to_string(),
            };
            machine.write("compose.yaml", &shop::compose_file(host, &mounts));
            machine.write(
                "confd/conf.d/apis.yaml",
                &format!("{{src: apis.tera, dest: {folder}/apis, keys: [/services/]}}"),
            );
            machine.write(
                "confd/templates/apis.tera",
                "{% for one in services(name=\"api\", state=\"all\") %}{{ one.node }} {% endfor %}",
            );
            machine.write_addition(0, "");
        }
    }

    fn join_hosts(&self) {
        let await_start = |host: usize| {
            self.machines[host]
                .muster()
                .as_mut()
                .unwrap()
                .wait_line("muster is up", wait::LONG)
        };
        let first = &self.machines[0];
        first.start();
        await_start(0);
        for host in MEMBERS.into_iter().skip(1) {
            self.machines[host].join(first.host.run("muster invite --quiet"));
            await_start(host);
        }
        self.machines[WORKER].join(first.host.run("muster invite --worker --quiet"));
        await_start(WORKER);
        await_voters(&first.host);
    }

    fn mounts(&self) -> Vec<String> {
        vec![
            "/usr:/usr:ro".to_owned(),
            format!("{}:/opt/muster:ro", self.program.display()),
            format!(
                "{}/tests/random/shop.py:/shop.py:ro",
                programs::source().display()
            ),
            format!("{}:/journal", self.journal.path().display()),
        ]
    }

    pub(super) fn model(&self) -> MutexGuard<'_, Model> {
        self.model.lock().unwrap()
    }

    pub(super) fn journal(&self, file: &str) -> PathBuf {
        self.journal.path().join(file)
    }

    /// Makes it the version of the model and of the host's `.env`.
    pub(super) fn set_version(&self, host: usize, service: &str, version: &str, order: &str) {
        version.clone_into(&mut self.model().versions[host][usize::from(service == "api")]);
        let (machine, name) = (&self.machines[host], service.to_uppercase());
        let earlier = fs::read_to_string(machine.host.folder().join(".env")).unwrap_or_default();
        machine.write(
            ".env",
            &format!("{earlier}{name}={version}\n{name}_ORDER={order}\n"),
        );
    }

    pub(super) fn replace_tenant(&self, host: usize, role: &str) -> Result<String, String> {
        let machine = &self.machines[host].host;
        let route = match role {
            "vault" => "vault.test --label muster.route.policy=gate".to_owned(),
            _ => format!("pub.test,{PUBLIC_NAME}"),
        };
        // There may be none.
        let _ = machine.try_run("docker rm --force tenant");
        machine.try_run(&format!(
            "docker run --detach --name tenant --restart unless-stopped --expose 8080 --env ROLE={role} --env HOST={} \
             --label muster.name={role} --label muster.route={route} --volume {} shop {}",
            machine.name,
            self.mounts().join(" --volume "),
            shop::PROGRAM
        ))
    }

    /// The command that gives the vault the password `pNUMBER`.
    pub(super) fn password_command(&self, host: usize, number: usize) -> String {
        let machine = &self.machines[host];
        let hash = machine.host.run(&format!("openssl passwd -5 p{number}"));
        machine.write(
            "policy.yaml",
            &format!("policies: {{gate: {{auth: 'ann:{hash}'}}}}"),
        );
        "muster policy apply policy.yaml".to_owned()
    }

    /// The serial number of the certificate that a front end presents, if it is from Pebble.
    pub(super) fn certificate(&self, front: usize) -> Result<String, String> {
        let root = self.pebble.root();
        let line = format!(
            "curl -fsS --max-time 10 -w %{{certs}} --cacert {} --connect-to ::127.0.0.1: https://{PUBLIC_NAME}/",
            root.display()
        );
        let text = self.machines[front].host.try_run(&line)?;
        text.lines()
            .find(|line| line.starts_with("Serial Number"))
            .map(str::to_owned)
            .ok_or(text)
    }
}
