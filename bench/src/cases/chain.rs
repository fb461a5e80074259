//! The whole chain: a container starts, and nginx answers from it.
//!
//! Between the two are a registrator, a store and a confd. On muster they run with `--proxy nginx` and no further settings. On etcd the
//! originals run, where they are given, with a template and the commands of their documentation.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::nginx::Nginx;
use end_to_end::{http, port, wait, web};
use rustix::process::Signal;

use super::registration::Starts;
use super::{Case, CaseError, Figures, Run};
use crate::contender::{Contender, Running};
use crate::cores::Mode;
use crate::sample::{Meter, Sample};

/// Containers started and removed per run, one after the other; an engine takes half a second for one.
const CONTAINERS: usize = 25;

/// Longest wait for nginx to follow a container.
const FOLLOW_WAIT_MAX: Duration = Duration::from_secs(20);

/// Time between two requests, and so the error of the figures.
const ASK_EVERY: Duration = Duration::from_millis(1);

/// Pause before each start: longer than confd takes changes for a burst, and than nginx takes to retire old workers.
const PAUSE: Duration = Duration::from_millis(1_200);

/// One container after the other.
pub(crate) const START_TO_ANSWER: Case = Case {
    name: "start-to-answer",
    about: "container's start event to the first request that nginx answers from it, after registrator, store and confd; \
            in muster's row with `--proxy nginx`, on etcd the originals where --registrator and --confd name them",
    modes: &[Mode::Free],
    contenders: &[Contender::Etcd, Contender::Muster],
    members: 1,
    figures: Figures::Gaps,
    run: |run| run_case(run),
};

/// One container's server, or nobody's.
const TEMPLATE: &str = r#"error_log stderr;
pid nginx.pid;
worker_processes auto;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    server {
        listen 127.0.0.1:PORT;
{{range gets "/services/SERVICE/*"}}        location / { proxy_pass http://{{.Value}}; }
{{else}}        return 404;
{{end}}    }
}
"#;

/// The configuration nginx begins with: nobody's.
const NOBODY: &str = "error_log stderr;\npid nginx.pid;\nevents {}\nhttp {\n    access_log off;\n    server {\n        \
                      listen 127.0.0.1:PORT;\n        return 404;\n    }\n}\n";

fn run_case(run: &Run<'_>) -> Result<Sample, CaseError> {
    let engine = Engine::of_machine();
    let service = format!("chain-{}", std::process::id());
    // Builds the image, which is not to be waited for below.
    drop(web::start(&engine, &service));
    let prefix = run.server.folder().join("nginx");
    let prefix = std::fs::create_dir_all(&prefix)
        .and_then(|()| prefix.canonicalize())
        .map_err(|source| CaseError::File {
            operation: "make a folder for nginx",
            source,
        })?;
    let port = port::free();
    let confdir = confdir(&prefix, &service, port);
    let proxy = SocketAddr::from(([127, 0, 0, 1], port));
    let starts = Starts::watch()?;
    let (agents, _nginx) = match run.server.contender() {
        Contender::Muster => (Agents::with_proxy(run, &engine, proxy)?, None),
        _ => {
            let nginx = Nginx::start(&prefix, NOBODY, port);
            (Agents::start(run, &engine, &confdir)?, Some(nginx))
        }
    };
    let spec = Spec::web(&service).label("muster.route", &proxy.ip().to_string());
    let mut meter = Meter::of_times(run.server);
    for number in 0..CONTAINERS + 1 {
        std::thread::sleep(PAUSE);
        let (container, answered) = std::thread::scope(|scope| {
            // Asks from before the start on: `docker run` ends after the container is up.
            let answered = scope.spawn(|| answer(proxy, 200));
            let container = web::start_with(&engine, &spec);
            (container, answered.join().ok().flatten())
        });
        let (instance, answered) = answered.ok_or_else(|| agents.idle("answer"))?;
        if instance != container.short_id() {
            return Err(CaseError::Docker {
                reason: format!("{instance} answered for {}", container.short_id()),
            });
        }
        let started = starts.of(container.id())?;
        // The first one only shows that everybody is ready.
        if number == 0 {
            meter.begin()?;
        } else {
            meter.count(answered.saturating_sub(started));
        }
        drop(container);
        answer(proxy, 404).ok_or_else(|| agents.idle("forget a container"))?;
    }
    Ok(meter.finish()?)
}

/// A resource and a template for a configuration of nginx, as users of the original confd write them.
fn confdir(prefix: &Path, service: &str, port: u16) -> Confdir {
    let confdir = Confdir::new();
    let template = TEMPLATE
        .replace("SERVICE", service)
        .replace("PORT", &port.to_string());
    confdir.write("templates/nginx.tmpl", &template);
    let here = prefix.display();
    let reload = format!(
        "check_cmd = \"{} -c {{{{.src}}}}\"\nreload_cmd = \"{}\"\n",
        Nginx::check_command(prefix),
        Nginx::reload_command(prefix),
    );
    let resource = format!(
        "[template]\nsrc = \"nginx.tmpl\"\ndest = \"{here}/nginx.conf\"\nkeys = [\"/services\"]\n{reload}"
    );
    confdir.write("conf.d/nginx.toml", &resource);
    confdir
}

/// Who answers, and when, since the epoch, once an answer has this status; `None` when none has.
fn answer(proxy: SocketAddr, status: u16) -> Option<(String, Duration)> {
    let begin = Instant::now();
    while begin.elapsed() < FOLLOW_WAIT_MAX {
        let response = http::get(proxy, "/").ok();
        if let Some(response) = response.filter(|response| response.status == status) {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
            let instance = response.header("x-instance").unwrap_or_default();
            return Some((instance.to_owned(), now));
        }
        std::thread::sleep(ASK_EVERY);
    }
    None
}

/// The two that stand on the store.
struct Agents {
    registrator: Running,
    confd: Running,
}

impl Agents {
    fn start(run: &Run<'_>, engine: &Engine, confdir: &Confdir) -> Result<Agents, CaseError> {
        let (server, address) = (&run.server, run.server.address());
        let mut registrator = run.programs.registrator(server.contender());
        registrator
            .args(["-internal", "-ttl", "60", "-ttl-refresh", "20"])
            .arg(format!("etcd://{address}/services"))
            // The original looks for the socket where its image has it.
            .env("DOCKER_HOST", engine.address());
        let mut confd = run.programs.confd(server.contender());
        confd
            .args(["-backend", "etcd", "-node", &format!("http://{address}")])
            .arg("-watch")
            .arg("-confdir")
            .arg(confdir.path());
        Self::running(run, registrator, confd)
    }

    fn with_proxy(run: &Run<'_>, engine: &Engine, proxy: SocketAddr) -> Result<Agents, CaseError> {
        let [mut registrator, mut confd] = ["registrator", "confd"].map(|part| {
            let mut command = Command::new(&run.programs.muster);
            command.args([
                part,
                "--endpoints",
                &format!("http://{}", run.server.address()),
            ]);
            command
        });
        registrator.args(["--internal", "--docker-host", &engine.address()]);
        confd.args([
            "--proxy",
            "nginx",
            "--proxy-listen",
            &proxy.to_string(),
            "--state-dir",
        ]);
        confd.arg(run.server.folder().join("confd"));
        Self::running(run, registrator, confd)
    }

    fn running(run: &Run<'_>, registrator: Command, confd: Command) -> Result<Agents, CaseError> {
        let start = |command, name| Running::start(command, &run.server.folder().join(name));
        Ok(Agents {
            registrator: start(registrator, "registrator.log")?,
            confd: start(confd, "confd.log")?,
        })
    }

    fn idle(&self, what: &'static str) -> CaseError {
        let (registrator, confd) = (self.registrator.last_words(), self.confd.last_words());
        CaseError::Idle {
            what,
            log: format!("{registrator}\n{confd}"),
        }
    }
}

impl Drop for Agents {
    /// A confd that is killed leaves its proxy running.
    fn drop(&mut self) {
        self.confd.signal(Signal::TERM);
        let _ = wait::try_until("confd to end", FOLLOW_WAIT_MAX, || {
            self.confd.ended().ok_or_else(String::new)
        });
    }
}
