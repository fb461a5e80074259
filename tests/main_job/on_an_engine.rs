//! The main job with real containers.

use std::path::Path;
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::process::{Process, Signal};
use end_to_end::{http, port, programs, wait, web};

use crate::site::{MUSTER, OwnProxies, muster, output, store};

/// A `muster up` that gets SIGTERM when dropped, because SIGKILL would leave its proxy running.
struct Up {
    process: Process,
    endpoint: String,
    folder: Confdir,
}

impl Up {
    fn start(flags: &str) -> Self {
        let endpoint = format!("http://127.0.0.1:{}", port::free());
        let folder = Confdir::new();
        let mut command = Command::new(MUSTER);
        command.args(["up", "--listen-client-urls", &endpoint]);
        command.arg("--data-dir").arg(folder.path().join("data"));
        command.arg("--confdir").arg(folder.path());
        let mut process = Process::spawn("muster up", command.args(flags.split(' ')));
        process.wait_line("muster is up", wait::LONG);
        Self {
            process,
            endpoint,
            folder,
        }
    }

    fn run(&self, words: &str) -> String {
        muster(&self.endpoint, words).unwrap()
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        self.process.signal(Signal::TERM);
        let _ = wait::try_until("muster up to end", wait::LONG, || {
            self.process.exited().ok_or_else(String::new)
        });
    }
}

/// A name that no other container of this machine has.
fn service_name() -> String {
    format!("main-job-{}", port::free())
}

#[test]
fn own_templates_follow_containers_until_their_lease_expires() {
    let (engine, store, service) = (Engine::of_machine(), store(), service_name());
    let proxies = OwnProxies::start(&store.endpoint(), &service);
    let first = web::start(&engine, &service);
    let mut registrator = Agent::registrator(MUSTER, &engine, &store.endpoint()).started();
    proxies.await_instances(&[first.short_id()]);
    let second = web::start(&engine, &service);
    proxies.await_instances(&[first.short_id(), second.short_id()]);

    first.docker(&["stop"]);
    let list = format!("ctl get --prefix --keys-only /services/{service}/");
    wait::until("one record", wait::LONG, || {
        let keys = muster(&store.endpoint(), &list)?;
        (keys.split_whitespace().count() == 1)
            .then_some(())
            .ok_or(keys)
    });
    proxies.await_instances(&[second.short_id()]);

    registrator.kill();
    proxies.await_instances(&[]);
    assert_eq!(muster(&store.endpoint(), &list).unwrap(), "");
}

#[test]
fn a_sidecar_gives_its_program_a_setting_through_a_grant() {
    let (engine, up) = (Engine::of_machine(), Up::start("--without registrator"));
    up.run("ctl put /shop/name first");
    up.run("grant add shop --read /shop/");
    let context = Confdir::new();
    context.write(
        "templates/env.tera",
        r#"INSTANCE={{ getv(key="/shop/name") }}"#,
    );
    context.write(
        "conf.d/env.yaml",
        "{src: env.tera, dest: /shop.env, keys: [/shop/]}",
    );
    context.write(
        "Dockerfile",
        r#"FROM scratch
COPY root/ /
COPY conf.d /etc/confd/conf.d
COPY templates /etc/confd/templates
ENTRYPOINT ["/bin/muster", "confd", "--exec-env", "/shop.env", "--exec", "/bin/web"]
"#,
    );
    let programs = [
        (Path::new(MUSTER), "bin/muster"),
        (&programs::demo_web(), "bin/web"),
    ];
    let image = engine
        .own_image(context.path(), &programs, &service_name())
        .unwrap();
    let grant = format!(
        "--volume={}/data/grants/shop:/muster:ro",
        up.folder.path().display()
    );
    let container = engine.start(&Spec::of(image.tag()).option(&grant).env("DRAIN_MS", "0"));
    let address = format!("{}:8080", container.address()).parse().unwrap();
    let await_name = |name: &str| {
        wait::until(&format!("the name {name}"), wait::LONG, || {
            let response = http::get(address, "/")?;
            (response.header("x-instance") == Some(name))
                .then_some(())
                .ok_or(response.body)
        });
    };
    await_name("first");
    up.run("ctl put /shop/name second");
    await_name("second");
}

fn assert_label_gives_https(proxy: &str) {
    let (service, plain, secure) = (service_name(), port::free(), port::free());
    let host = format!("{service}.localhost");
    let up = Up::start(&format!(
        "--proxy {proxy} --proxy-listen 127.0.0.1:{plain},127.0.0.1:{secure} --routes {host}"
    ));
    let spec = Spec::web(&service).label("muster.route", &host);
    let container = web::start_with(&Engine::of_machine(), &spec);
    let authority = wait::until("the local CA", wait::LONG, || {
        muster(&up.endpoint, "certs trust --print")
    });
    up.folder.write("ca.pem", &authority);
    let mut curl = Command::new(programs::system("curl"));
    curl.args(["-qfsS", "--noproxy", "*", "--connect-to", "::127.0.0.1:"]);
    curl.arg("--cacert").arg(up.folder.path().join("ca.pem"));
    curl.arg(format!("https://{host}:{secure}/"));
    let body = wait::until("a verified response", wait::LONG, || output(&mut curl));
    assert!(body.contains(container.short_id()), "{body}");
}

#[test]
fn a_label_gives_an_https_address_with_nginx() {
    assert_label_gives_https("nginx");
}

#[test]
fn a_label_gives_an_https_address_with_haproxy() {
    assert_label_gives_https("haproxy");
}
