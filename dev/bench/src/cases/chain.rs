//! The whole chain: from a container's start event to the first response that nginx serves from it.
//!
//! muster runs with `--proxy nginx` and no further settings. On etcd the original registrator and confd run, with a
//! small template and the check and reload commands of their documentation.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::nginx::Nginx;
use end_to_end::process::{Process, Signal};
use end_to_end::{http, port, wait, web};

use super::Run;
use crate::cluster::{Cluster, Store};
use crate::report::Figures;
use crate::{Result, load};

/// Containers per run, started and removed one after the other.
const CONTAINERS: usize = 9;

/// Pause before each start: longer than confd's burst window, and than nginx takes to retire old workers.
const PAUSE: Duration = Duration::from_millis(1_200);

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

const INITIAL_CONFIG: &str = "error_log stderr;\npid nginx.pid;\nevents {}\nhttp {\n    access_log off;\n    server {\n        \
                      listen 127.0.0.1:PORT;\n        return 404;\n    }\n}\n";

pub(super) async fn start_to_answer(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::start(run, 1).await?;
    let engine = Engine::of_machine();
    let service = format!("chain-{}", std::process::id());
    // Builds the image before the measurement.
    drop(web::start(&engine, &service));
    let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let prefix = cluster.folder().join("nginx");
    std::fs::create_dir(&prefix)?;
    let confdir = confdir(&prefix, &service, proxy.port());
    let ([mut registrator, mut confd], _nginx) = match run.store {
        Store::Muster => (muster_agents(run, &cluster, proxy), None),
        Store::Etcd => (
            original_agents(run, &cluster, &confdir)?,
            Some(Nginx::start(&prefix, INITIAL_CONFIG, proxy.port())),
        ),
    };
    let _registrator = Process::spawn(
        "registrator",
        registrator.env("DOCKER_HOST", engine.address()),
    );
    let mut confd = Process::spawn("confd", &mut confd);
    let spec = Spec::web(&service).label("muster.route", &proxy.ip().to_string());
    let latencies = latencies(&engine, &spec, proxy);
    // A killed confd would leave its proxy running.
    confd.signal(Signal::TERM);
    confd.wait_exit(wait::LONG);
    load::summarize(latencies.map_err(|error| format!("{error}\n{}", confd.tail()))?)
}

fn latencies(engine: &Engine, spec: &Spec, proxy: SocketAddr) -> Result<Vec<f64>> {
    let mut command = Command::new("docker");
    command.args([
        "events",
        "--filter=event=start",
        "--format={{.TimeNano}} {{.Actor.ID}}",
    ]);
    let mut events = Process::spawn("docker events", &mut command);
    let mut latencies = Vec::new();
    for _ in 0..=CONTAINERS {
        std::thread::sleep(PAUSE);
        let (container, served) = std::thread::scope(|scope| {
            // Polling starts first, because `docker run` returns after the container is up.
            let served = scope.spawn(|| first_response(proxy, &[200]));
            (web::start_with(engine, spec), served.join().ok().flatten())
        });
        let served = served.filter(|(instance, _)| *instance == container.short_id());
        let (_, served) = served.ok_or("nginx did not serve the new container")?;
        let event = events.wait_line(container.id(), wait::LONG);
        let started = Duration::from_nanos(event.split(' ').next().unwrap_or_default().parse()?);
        latencies.push(load::millis(served.duration_since(UNIX_EPOCH + started)?));
        drop(container);
        // muster holds the route, and so answers 503.
        first_response(proxy, &[404, 503]).ok_or("nginx still serves a removed container")?;
    }
    // The first container is the warm-up.
    Ok(latencies.split_off(1))
}

/// Polls every millisecond; returns the instance and the time of the first response with one of `statuses`.
fn first_response(proxy: SocketAddr, statuses: &[u16]) -> Option<(String, SystemTime)> {
    let started = Instant::now();
    while started.elapsed() < wait::LONG {
        if let Some(response) = http::get(proxy, "/")
            .ok()
            .filter(|response| statuses.contains(&response.status))
        {
            return Some((
                response.header("x-instance").unwrap_or_default().to_owned(),
                SystemTime::now(),
            ));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    None
}

fn muster_agents(run: Run<'_>, cluster: &Cluster, proxy: SocketAddr) -> [Command; 2] {
    let [mut registrator, mut confd] =
        ["registrator", "confd"].map(|name| cluster.agent(run, name));
    registrator.arg("--internal");
    confd.args([
        "--proxy=nginx",
        "--proxy-listen",
        &proxy.to_string(),
        "--state-dir",
    ]);
    confd.arg(cluster.folder().join("confd"));
    [registrator, confd]
}

fn original_agents(run: Run<'_>, cluster: &Cluster, confdir: &Confdir) -> Result<[Command; 2]> {
    let (Some(registrator), Some(confd)) = (&run.args.registrator, &run.args.confd) else {
        return Err("start-to-answer needs --registrator and --confd, or --store muster".into());
    };
    let [mut registrator, mut confd] = [registrator, confd].map(Command::new);
    let address = cluster.address();
    // Otherwise it contacts its makers' server at each start.
    registrator.env("GL_DISABLE_VERSION_CHECK", "1").args([
        "-internal",
        "-ttl=60",
        "-ttl-refresh=20",
        &format!("etcd://{address}/services"),
    ]);
    confd.args([
        "-backend=etcd",
        &format!("-node=http://{address}"),
        "-watch",
        "-confdir",
    ]);
    confd.arg(confdir.path());
    Ok([registrator, confd])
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
