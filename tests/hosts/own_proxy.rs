//! Follows the tutorial for the user's own proxies, on two hosts with real engines, nginx, haproxy and Redis. A block that names no host
//! is for the first. Each host has its own `/etc` below its folder, and a script in place of `systemctl`.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::process::Process;
use end_to_end::{programs, wait};

use super::hosts_in;
use super::projects::Projects;
use crate::guides::script::{document, fences, first_missing, spaced};

const NGINX: &str = "pid /run/nginx.pid;\nevents {}\nhttp {\n  access_log off;\n  \
    client_body_temp_path /run/t; proxy_temp_path /run/t; fastcgi_temp_path /run/t; uwsgi_temp_path /run/t; scgi_temp_path /run/t;\n  \
    include conf.d/*.conf;\n}\n";
const HAPROXY: &str = "frontend idle\n  bind 127.0.0.1:9999\n  timeout client 1s\n";

/// A host before the tutorial's first command.
struct Machine {
    _projects: Projects,
    /// The address of its engine's bridge.
    bridge: String,
    programs: Vec<Process>,
}

impl Machine {
    fn prepare(host: &mut Host) -> Self {
        let projects = Projects::start_on(host);
        projects.write(
            host,
            "images",
            "services: {a: {image: nginx}, b: {image: redis}}",
        );
        let folder = host.folder().display().to_string();
        host.run("mkdir -p etc/nginx/conf.d etc/haproxy etc/default etc/confd/conf.d etc/confd/templates");
        let nginx = format!(
            "#!/bin/sh\nexec {} -e stderr -c {folder}/etc/nginx/nginx.conf \"$@\"\n",
            programs::system("nginx").display()
        );
        for (name, text) in [
            ("etc/nginx/nginx.conf", NGINX),
            ("etc/haproxy/haproxy.cfg", HAPROXY),
            ("bin/nginx", &nginx),
            ("bin/systemctl", "#!/bin/sh\ntouch restart-$2\n"),
        ] {
            let path = host.folder().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        symlink(
            programs::compose(),
            host.folder().join("bin/docker-compose"),
        )
        .unwrap();
        let listed = host.run("ip -4 -brief address show docker0");
        let network = listed.split_whitespace().nth(2).unwrap();
        Self {
            _projects: projects,
            bridge: network.split('/').next().unwrap().to_owned(),
            programs: vec![host.spawn("nginx -g 'daemon off;'")],
        }
    }

    fn localize(&self, host: &Host, text: &str) -> String {
        let etc = format!("{}/etc/", host.folder().display());
        text.replace("/etc/", &etc)
            .replace("172.17.0.1", &self.bridge)
    }

    fn save(&self, host: &Host, text: &str) {
        // The stand-ins for the images use this machine's programs.
        let text = self.localize(host, text).replace(
            "    labels:",
            "    volumes: [/usr:/usr:ro]\n    stop_grace_period: 1s\n    labels:",
        );
        let path = host
            .folder()
            .join(text.lines().next().unwrap().strip_prefix("# ").unwrap());
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn paste(
        &mut self,
        host: &Host,
        commands: &str,
        expected: &[String],
    ) -> Result<String, String> {
        fs::write(host.folder().join("pasted"), self.localize(host, commands)).unwrap();
        let printed = host.try_run("bash -e pasted 2>&1")?;
        if fs::remove_file(host.folder().join("restart-haproxy")).is_ok() {
            let line = "sh -c '. etc/default/haproxy; exec haproxy -W -f etc/haproxy/haproxy.cfg $EXTRAOPTS'";
            self.programs.push(host.spawn(line));
        }
        let lines: Vec<String> = printed.lines().map(str::to_owned).collect();
        match first_missing(expected, &lines) {
            Some(line) => Err(format!("no `{line}` in\n{printed}")),
            None => Ok(printed),
        }
    }
}

#[test]
fn the_tutorial_for_your_own_proxies_prints_what_it_shows() {
    let net = Net::new(2);
    let mut hosts: [Host; 2] = hosts_in(&net);
    let mut machines = hosts.each_mut().map(Machine::prepare);
    let page = document("start/own-proxy.md");
    let blocks = fences(&page);
    let (mut token, mut saved) = (String::new(), Vec::<&String>::new());
    for (at, (info, _, text)) in blocks.iter().enumerate() {
        let words: Vec<&str> = info.split(' ').collect();
        let output = blocks.get(at + 1).filter(|(info, ..)| *info == "text");
        let expected: Vec<String> = output
            .iter()
            .flat_map(|(.., text)| text.lines())
            .map(spaced)
            .collect();
        let is_named = [
            !words.contains(&"h2") || words.contains(&"h1"),
            words.contains(&"h2"),
        ];
        let pairs = hosts.iter_mut().zip(&mut machines).zip(is_named);
        for ((host, machine), _) in pairs.filter(|(_, is_named)| *is_named) {
            match words[..] {
                ["text"] => {}
                [_, "file", ..] => {
                    machine.save(host, text);
                    saved.push(text);
                }
                ["sh", "unit", ..] => {
                    let shipped = programs::source().join("deploy/systemd/muster.env");
                    fs::copy(shipped, host.folder().join("etc/default/muster")).unwrap();
                    machine
                        .paste(host, &text.replace("TOKEN", &token), &[])
                        .unwrap();
                    host.start("sh -c 'set -a; . etc/default/muster; exec muster up --confdir etc/confd $MUSTER_FLAGS'");
                    host.muster().wait_line("muster is up", wait::LONG);
                    saved.iter().for_each(|text| machine.save(host, text));
                }
                ["sh", "ask"] => drop(wait::until(text, wait::LONG, || {
                    machine.paste(host, text, &expected)
                })),
                _ => {
                    let printed = machine
                        .paste(host, text, &expected)
                        .unwrap_or_else(|output| panic!("{output}"));
                    if printed.starts_with("muster1_") {
                        token = printed;
                    }
                }
            }
        }
    }

    let [first, _] = &hosts;
    let relayed =
        first.run("grep -oE '127[.](1[3-9]|12[89]|2)[0-9.]+:[0-9]+' etc/nginx/conf.d/shop.conf");
    let explained = first.run(&format!("muster explain {relayed} --connect"));
    assert!(
        explained.contains("on h2 is up") && explained.contains("accepts a connection"),
        "{explained}"
    );

    // A pool's session has had two quick responses, and stays open.
    let session = format!(
        "sh -c '(echo PING; sleep 1; echo NOPE; sleep 600) | busybox nc {} 6380'",
        machines[0].bridge
    );
    let mut session = first.spawn(&session);
    session.wait_line("unknown command", wait::LONG);
    first.run("muster drain service/cache-b --wait --timeout 30s");
    assert_eq!(session.exited(), None);

    first.run("nginx -s stop");
    wait::until("a warning", wait::LONG, || {
        let found = first.try_run("muster doctor").err().unwrap_or_default();
        found
            .contains("the proxy of h1/shop no longer runs")
            .then_some(())
            .ok_or(found)
    });
    for host in &hosts {
        for pid in host.processes(&["nginx", "haproxy", "sleep", "busybox"]) {
            let _ = host.try_run(&format!("kill -9 {pid}"));
        }
    }
}
