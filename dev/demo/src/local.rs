//! The demo for a machine without an engine: the three parts as separate processes, web servers from a services file, and
//! an nginx that follows them.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use parts::nginx::Nginx;
use parts::process::Process;
use parts::{http, port, web};

use crate::shutdown::{STEP_TIMEOUT, Shutdown};
use crate::terminal::{cat, command, say};
use crate::{Screen, files, host};

const SERVICES: &str = "services.yaml";

pub(crate) const SCREENS: [Screen<Local>; 3] = [
    ("Each service gets a record under a lease", registration),
    ("A template follows the records", rendered_file),
    ("A server dies, and nginx is reloaded", reload),
];

/// Field order is drop order.
pub(crate) struct Local {
    parts: Vec<Process>,
    nginx: Nginx,
    /// The running web servers, with their names.
    servers: Vec<(String, Process)>,
    program: PathBuf,
    endpoint: String,
    shutdown: Shutdown,
    work_dir: tempfile::TempDir,
}

impl Local {
    /// Starts the store, two web servers, and an nginx without servers.
    pub(crate) fn start(muster: &Path, web: &Path, shutdown: &Shutdown) -> Result<Self, String> {
        let work_dir = host::work_folder()?;
        let work = work_dir.path();
        let reload = format!("reload_cmd: {:?}\n", Nginx::reload_command(work));
        files::write_upstream(work, "shop", &reload)?;
        files::write_file(
            work,
            files::UPSTREAM,
            "upstream web { server 127.0.0.1:1 down; }",
        )?;
        let (mut servers, mut services) = (Vec::new(), "services:\n".to_owned());
        for name in ["shop-1", "shop-2"] {
            let port = port::free().to_string();
            let mut server = background(&Command::new(web));
            server.env("INSTANCE", name).env("PORT", &port);
            servers.push((name.to_owned(), Process::spawn(name, &mut server)));
            services += &format!(
                "  - {{name: shop, id: {name}, address: 127.0.0.1, port: {port},\n     \
                 check: {{http: /health, interval: 1s}}}}\n"
            );
        }
        files::write_file(work, SERVICES, &services)?;
        let _ports = host::lock_ports(shutdown)?;
        let proxy_port = host::free_port(host::PROXY_PORT, "nginx")?;
        let store_port = host::free_port(host::STORE_PORT, "the store")?;
        let nginx = background(&Nginx::command(work));
        let mut demo = Self {
            parts: Vec::new(),
            nginx: Nginx::try_start(work, Nginx::WITH_UPSTREAM, proxy_port, nginx)?,
            servers,
            program: std::path::absolute(muster).map_err(|cause| cause.to_string())?,
            endpoint: format!("http://127.0.0.1:{store_port}"),
            shutdown: shutdown.clone(),
            work_dir,
        };
        println!("  store      {}", demo.endpoint);
        println!("  nginx      http://{}/", demo.nginx.address());
        println!("  files      {}\n", demo.work_dir.path().display());
        demo.start_part(&format!(
            "store --data-dir data --listen-client-urls {}",
            demo.endpoint
        ));
        let health = || http::get(([127, 0, 0, 1], store_port).into(), "/health").map(Ok);
        (shutdown.wait_until("the store", STEP_TIMEOUT, health))
            .map_err(|reason| format!("{reason}\n{}", demo.last_output()))?;
        Ok(demo)
    }

    pub(crate) fn last_output(&self) -> String {
        Vec::from_iter(self.parts.iter().map(Process::tail)).join("\n")
    }

    pub(crate) fn things_to_try(&self) {
        say("The demo stays up until Ctrl-C. Things to try:");
        crate::screens::print_exports(&self.program, &self.endpoint);
        println!("  muster services");
        println!("  curl http://{}/", self.nginx.address());
        println!("The web page is at {}/ui/", self.endpoint);
    }

    fn muster(&self, words: &str) -> Command {
        let mut muster = background(Command::new(&self.program).args(words.split(' ')));
        host::use_store(&mut muster, &self.endpoint);
        muster.current_dir(self.work_dir.path());
        muster
    }

    fn start_part(&mut self, words: &str) {
        command(&format!("muster {words} &"));
        self.parts
            .push(Process::spawn(words, &mut self.muster(words)));
    }

    /// Waits until the rendered file and nginx have exactly the running servers, and shows both.
    fn show_result(&self) -> Result<(), String> {
        let (work, proxy) = (self.work_dir.path(), self.nginx.address());
        let names = BTreeSet::from_iter(self.servers.iter().map(|(name, _)| name.clone()));
        self.shutdown
            .wait_until("nginx to follow the servers", STEP_TIMEOUT, || {
                let file = std::fs::read_to_string(work.join(files::UPSTREAM)).unwrap_or_default();
                match file.matches("server ").count() == names.len() {
                    true => web::are_behind(proxy, &names).map(Ok),
                    false => Err(file),
                }
            })?;
        cat(work, files::UPSTREAM)?;
        for _ in 0..2 {
            command(&format!("curl http://{proxy}/"));
            print!("{}", http::get(proxy, "/")?.body);
        }
        Ok(())
    }
}

/// The process ends with the demo, and gets no Ctrl-C of its own.
fn background(command: &Command) -> Command {
    let mut command = host::with_parent_death_signal(command);
    command.process_group(0);
    command
}

fn registration(demo: &mut Local) -> Result<(), String> {
    say("Two web servers run as local processes. A file takes the place of labels.");
    cat(demo.work_dir.path(), SERVICES)?;
    demo.start_part(&format!(
        "registrator --docker-host none --services {SERVICES}"
    ));

    say("The registrator writes their records, and keeps renewing the lease.");
    let words = "ctl get --prefix /services/shop/ -w fields";
    command(&format!("muster {words} | grep -E 'Key|Lease'"));
    let fields = demo.shutdown.wait_until("two records", STEP_TIMEOUT, || {
        let output = demo
            .muster(words)
            .output()
            .map_err(|cause| cause.to_string())?;
        let fields = String::from_utf8_lossy(&output.stdout).into_owned();
        match fields.matches("\"Lease\"").count() {
            2 => Ok(Ok(fields)),
            _ => Err(fields),
        }
    })?;
    crate::screens::print_records(&fields).map(drop)
}

fn rendered_file(demo: &mut Local) -> Result<(), String> {
    say("confd renders a template of your own, and reloads nginx.");
    cat(demo.work_dir.path(), files::TEMPLATE)?;
    demo.start_part("confd --watch --confdir confd --state-dir state");
    demo.show_result()
}

fn reload(demo: &mut Local) -> Result<(), String> {
    say("Kill one server. Its health check fails, and its line goes.");
    let (_, mut server) = demo.servers.remove(0);
    command(&format!("kill -9 {}", server.pid()));
    server.kill();
    demo.show_result()
}
