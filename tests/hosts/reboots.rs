//! A host with the README's resource loses power. It boots in the order of the package's units: muster-boot.service, the
//! proxies, Docker and muster. Two services swap their addresses at each boot, and `admin` must never answer for `web`.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use end_to_end::docker::{Container, Spec};
use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::{Process, kill_by_pid};
use end_to_end::{http, wait};

use super::hosts_in;
use crate::guides::script::{document, fences};

const NGINX: &str = "pid /run/nginx.pid; error_log stderr; events {} http { access_log off; include conf.d/*.conf; proxy_connect_timeout 1s; }";
const SITES: &str = "server { listen 80; location / { proxy_pass http://web; } }
    server { listen 81; location / { proxy_pass http://bare; } }";
/// nginx rejects this file while it has no instance, and confd then rolls it back.
const BARE: &str = "upstream bare {\n{% for instance in services(name='web', state='up') %}\nserver {{ instance.hostport }};\n{% endfor %}\n}\n";
const HAPROXY: &str = "global\n maxconn 100\nlisten web\n mode http\n bind :82\n retries 0\n timeout client 1m\n timeout server 1m
 timeout connect {{ getv(key='/timeout') }}\n http-request deny if { path /private }
{% for instance in services(name='web', state='up') %}\n server {{ instance.instance }} {{ instance.hostport }}\n{% endfor %}\n";
const PORTS: [u16; 3] = [80, 81, 82];

/// A command that sees the host's own `/etc/nginx` and boot id.
fn on_host(line: &str) -> String {
    format!(
        "sh -ec 'mount --bind nginx /etc/nginx; mount --bind boot_id /proc/sys/kernel/random/boot_id; exec {line}'"
    )
}

fn write(host: &Host, name: &str, text: &str) {
    let path = host.folder().join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

fn configure(host: &Host) {
    let readme = document("../README.md");
    for (_, _, text) in fences(&readme)
        .into_iter()
        .filter(|(info, ..)| info.ends_with(" file"))
    {
        if let Some(name) = text
            .lines()
            .next()
            .and_then(|line| line.strip_prefix("# confd/"))
        {
            write(host, &format!("confd/{name}"), &text);
        }
    }
    let haproxy = "{src: haproxy.tera, dest: /var/lib/haproxy.cfg, keys: [/services/, /timeout], check_cmd: 'haproxy -c -f {{src}}',
        reload: {driver: haproxy_master, socket: /run/master.sock}}";
    let bare = "{src: bare.tera, dest: /etc/nginx/conf.d/bare.conf, keys: [/services/], reload: {driver: nginx}}";
    for (name, text) in [
        ("nginx/nginx.conf", NGINX),
        ("lib/nginx/empty", ""),
        ("confd/templates/bare.tera", BARE),
        ("confd/conf.d/bare.yaml", bare),
        ("confd/templates/haproxy.tera", HAPROXY),
        ("confd/conf.d/haproxy.yaml", haproxy),
    ] {
        write(host, name, text);
    }
}

fn set_boot_id(host: &Host, boot: usize) {
    write(
        host,
        "boot_id",
        &format!("00000000-0000-4000-8000-{boot:012}\n"),
    );
}

fn start_proxies(host: &Host) -> [Process; 2] {
    let lines = [
        "nginx -g \"daemon off;\"",
        "haproxy -W -db -S /run/master.sock -f /var/lib/haproxy.cfg",
    ];
    let proxies = lines.map(|line| host.spawn(&on_host(line)));
    wait::until(
        "the proxies to start, with their protections",
        wait::LONG,
        || {
            http::get((host.address, 80).into(), "/")
                .map_err(|error| error + &proxies[0].tail())?;
            let response = http::get((host.address, 82).into(), "/private")
                .map_err(|error| error + &proxies[1].tail())?;
            (response.status == 403).then_some(()).ok_or(response.body)
        },
    );
    proxies
}

fn sender(host: std::net::Ipv4Addr, port: u16) -> Result<String, String> {
    let response = http::get((host, port).into(), "/")?;
    Ok(response.header("x-instance").unwrap_or_default().to_owned())
}

fn await_web(host: &Host, ports: &[u16]) -> Result<(), String> {
    ports.iter().try_for_each(|port| {
        wait::try_until(&format!("web on port {port}"), wait::LONG, || {
            let sender = sender(host.address, *port)?;
            (sender == "web").then_some(()).ok_or(sender)
        })
    })
}

fn set_timeout(host: &Host, value: &str) {
    wait::until("the store", wait::LONG, || {
        host.try_run(&format!("muster ctl put /timeout {value}"))
    });
}

fn cut_power(host: &mut Host, engine: &mut OwnEngine, containers: &[Container]) {
    let pids = containers
        .iter()
        .map(|container| container.inspect("{{.State.Pid}}").unwrap());
    let pids: Vec<u32> = pids.map(|pid| pid.parse().unwrap()).collect();
    host.crash();
    engine.kill();
    pids.into_iter().for_each(kill_by_pid);
    host.run("rm -rf run/*");
}

/// Every second boot finds an invalid setting.
fn reboot(times: usize) {
    let net = Net::new(1);
    let [mut host] = hosts_in(&net);
    let mut engine = OwnEngine::start_on(&mut host);
    engine.engine().build_web_image().unwrap();
    let mut containers = ["web", "admin"].map(|name| {
        engine
            .engine()
            .start(&Spec::web(name).env("INSTANCE", name))
    });
    let unit =
        std::fs::read_to_string(crate::packaging::shipped("systemd/muster-boot.service")).unwrap();
    let clear = unit
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart=/usr/bin/"))
        .unwrap();
    let up = on_host("muster up --proxy --proxy-listen :8000,:8443 --confdir confd");
    configure(&host);
    set_boot_id(&host, 0);
    host.start(&up);
    set_timeout(&host, "1s");
    let files =
        "grep -c server.*172 nginx/conf.d/web.conf nginx/conf.d/bare.conf /var/lib/haproxy.cfg";
    wait::until("the first files", wait::LONG, || {
        let counts = host.try_run(files)?;
        (!counts.contains(":0")).then_some(()).ok_or(counts)
    });
    write(&host, "nginx/conf.d/sites.conf", SITES);
    let mut proxies = start_proxies(&host);
    await_web(&host, &PORTS).unwrap();

    let mut wrong_in_all = 0;
    for boot in 1..=times {
        let is_invalid = boot % 2 == 0;
        if is_invalid {
            set_timeout(&host, "soon");
            host.muster().wait_line("check_cmd failed", wait::LONG);
        }
        let before = containers[0].address();
        cut_power(&mut host, &mut engine, &containers);
        drop(proxies);
        set_boot_id(&host, boot);
        // As under systemd, the boot goes on after a failure.
        println!("{:?}", host.try_run(&on_host(clear)));
        proxies = start_proxies(&host);
        let (address, is_over) = (host.address, AtomicBool::new(false));
        let count_wrong = |port| {
            let mut wrong = 0;
            while !is_over.load(SeqCst) {
                wrong += usize::from(sender(address, port).as_deref() == Ok("admin"));
                std::thread::sleep(Duration::from_millis(10));
            }
            wrong
        };
        let wrong = std::thread::scope(|scope| {
            let end = super::reused::EndOnDrop(&is_over);
            let clients = PORTS.map(|port| scope.spawn(move || count_wrong(port)));
            engine.restart();
            containers.reverse();
            containers
                .iter()
                .for_each(|container| container.docker(&["start"]));
            assert_eq!(containers[0].address(), before);
            host.start(&up);
            await_web(&host, &PORTS[..2])
                .unwrap_or_else(|error| panic!("{error}\n{}", host.muster().tail()));
            set_timeout(&host, "1s");
            await_web(&host, &PORTS)
                .unwrap_or_else(|error| panic!("{error}\n{}", host.muster().tail()));
            drop(end);
            clients.map(|client| client.join().unwrap())
        });
        println!("boot {boot}: wrong answers on the ports {PORTS:?}: {wrong:?}");
        wrong_in_all += wrong.iter().sum::<usize>();
    }
    assert_eq!(wrong_in_all, 0);
    let refusal = host.try_run(&on_host(clear)).unwrap_err();
    assert!(refusal.contains("confd is running"), "{refusal}");
    assert!(!host.folder().join("lib/muster/confd/edited").exists());
}

#[test]
fn no_other_service_answers_after_a_reboot() {
    reboot(2);
}

#[test]
fn twenty_reboots_give_no_answer_of_another_service() {
    reboot(20);
}
