//! `muster.service` of the Debian package under a systemd that has booted, with the commands of the install guide.

use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::web;

use crate::guides::script::{document, fences};
use crate::packaging::machine::{Machine, System};
use crate::packaging::package;

const MASTER: &str = "cat /run/muster/proxy-*/master.pid";

/// Starts a service with the route `NAME.localhost`.
fn start_service(name: &str) -> Container {
    let spec = Spec::web(name).label("muster.route", &format!("{name}.localhost"));
    web::start_with(&Engine::of_machine(), &spec)
}

fn serves_https(machine: &Machine, name: &str, container: &Container) {
    let page = machine.until(&format!("curl -fsS https://{name}.localhost/"));
    assert!(page.contains(container.short_id()), "{page}");
}

/// Waits until systemd has given up on the unit, and asserts that it did not start it again.
fn has_failed_once(machine: &Machine, status: &str) {
    machine.until("systemctl is-failed muster");
    let found = ["ExecMainStatus", "NRestarts"].map(|name| machine.property("muster", name));
    assert_eq!(found, [status, "0"], "{}", machine.journal());
}

/// Like exim, the stand-in for `mail` delivers from a child. That child waits until the unit has ended.
fn timers_deliver_their_mail(machine: &Machine) {
    let mail = "cat >/queued.$1\n(until [ -e /online ]; do sleep 0.2; done; mv /queued.$1 /delivered.$1) &\n";
    machine.write("/mail", mail);
    let settings = "MUSTER_BACKUP_HOOK='echo $1 | sh /mail backup; false'\nMUSTER_WATCH_COMMAND='sh /mail watch'\nMUSTER_WATCH_SECONDS=0\n";
    machine.write("/etc/muster/timers.env", settings);
    machine.shell("! systemctl start muster-backup; systemctl start muster-watch; touch /online");
    machine.until(
        "grep 'WARN   backup' /delivered.watch && grep /var/backups/muster/ /delivered.backup",
    );

    machine.write(
        "/etc/muster/timers.env",
        "MUSTER_BACKUP_DIR=/other\nMUSTER_BACKUP_HOOK='echo $$ >/hook; exec sleep 999'\n",
    );
    machine.shell("systemctl start --no-block muster-backup");
    let hook = machine.until("grep . /hook");
    machine.shell("systemctl stop muster-backup");
    machine.until(&format!("! kill -0 {hook}"));
}

#[test]
fn the_packaged_unit_serves_https_and_dns_and_keeps_its_proxy_through_restarts() {
    let machine = Machine::with_package();
    let name = format!("unit{}", std::process::id());
    // As shipped but for the time after which it hangs.
    let short_timeout = "[Service]\nWatchdogSec=20s\n";
    assert_eq!(
        machine.shell("systemctl cat muster | grep -c ^WatchdogSec="),
        "1"
    );
    machine.write(
        "/etc/systemd/system/muster.service.d/hasty.conf",
        short_timeout,
    );
    machine.shell("systemctl daemon-reload; systemctl enable --now muster; muster certs trust");
    let container = start_service(&name);
    serves_https(&machine, &name, &container);
    machine.shell(&format!("curl -fsS http://{name}.localhost/"));
    machine.shell("mkdir -p /etc/muster/proxy/nginx");
    let cache = "proxy_cache_path /var/cache/muster-pages keys_zone=pages:1m use_temp_path=off; add_header X-Cache $upstream_cache_status;";
    machine.write("/etc/muster/proxy/nginx/http.conf", cache);
    machine.write("/etc/muster/proxy/nginx/server.conf", "location /kept { proxy_cache pages; proxy_cache_valid 200 1m; proxy_ignore_headers Cache-Control; }");
    machine.until(&format!(
        "curl -fsSi http://{name}.localhost/kept | grep HIT"
    ));
    let private = "stat --format=%a:%U /etc/default/muster /var/lib/muster/sealing.key";
    assert_eq!(machine.shell(private), "600:root\n600:root");

    machine.shell(&format!(
        "muster grant add app --write /app/ --connect {name}"
    ));
    let call =
        format!("curl -fsS --unix-socket /var/lib/muster/grants/app/{name}.sock http://app/");
    machine.until(&call);
    machine
        .shell("muster ctl --endpoints unix:///var/lib/muster/grants/app/store.sock put /app/a 1");

    machine.shell("systemctl start muster-dns");
    machine.resolves(&format!("{name}.muster.internal"), &container.address());
    machine.shell("systemctl stop muster-dns");
    let socket = "stat --format=%a:%U:%G /run/muster-up/store.sock";
    assert_eq!(machine.shell(socket), "660:root:docker");

    let master = machine.shell(MASTER);
    machine.add_flags("--dns");
    machine.shell("systemctl restart muster");
    machine.resolves(&format!("{name}.muster.internal"), &container.address());
    let crashed = machine.main_process("muster");
    machine.shell(&format!("kill -KILL {crashed}"));
    machine.until(&format!(
        "! test -e /proc/{crashed} && systemctl is-active muster"
    ));
    let hung = machine.main_process("muster");
    machine.shell(&format!("kill -STOP {hung}"));
    machine.until(&format!(
        "! test -e /proc/{hung} && systemctl is-active muster"
    ));
    // The adopted proxy takes new routes, although it runs in the sandbox of an earlier start.
    let later = format!("{name}-later");
    serves_https(&machine, &later, &start_service(&later));
    assert_eq!(machine.shell(MASTER), master);

    timers_deliver_their_mail(&machine);

    machine.shell("systemctl stop muster");
    assert_eq!(machine.property("muster", "Result"), "success");
    machine.shell(&call);
    let settings = machine.shell("cat /etc/default/muster");
    machine.write("/etc/default/muster", "MUSTER_FLAGS=--no-such-flag\n");
    assert!(machine.try_run(&["systemctl", "start", "muster"]).is_err());
    has_failed_once(&machine, "2");
    serves_https(&machine, &name, &container);

    // The manual's restore. curl still trusts only the first CA.
    machine.write("/etc/default/muster", &settings);
    machine.shell("muster up --proxy-stop; rm -r /var/lib/muster; systemctl reset-failed");
    machine.shell("muster recover --yes --from /var/backups/muster/* && systemctl start muster");
    serves_https(&machine, &name, &container);
    machine.until(&call);
    let master = machine.shell(MASTER);
    machine.shell("systemctl stop muster");

    machine.write("/etc/default/muster", "");
    machine.shell("systemctl reset-failed; systemctl start muster-confd");
    assert!(machine.try_run(&["systemctl", "start", "muster"]).is_err());
    machine.until("journalctl --unit muster | grep 'disable one of the two'");

    let left = "grep -lxE 'muster.*|proxy-guard|nginx' /proc/[0-9]*/comm";
    machine.shell("grep -qx muster-relay /proc/[0-9]*/comm");
    machine.shell("dpkg --purge muster");
    machine.until(&format!("! kill -0 {master} && ! {left} | grep ."));
    machine.shell("test -s /var/lib/muster/sealing.key; test -s /var/lib/muster/store/identity");
}

/// haproxy 3.5 changes its root by default, and one before 3.4 calls `chroot` even for `/`. The units allow neither.
#[test]
fn haproxy_serves_under_both_units_and_can_open_unix_sockets() {
    let machine = Machine::with_package();
    let name = format!("haproxy{}", std::process::id());
    let container = start_service(&name);
    let serves = |address: &str| {
        let page = machine.until(&format!("curl -fsS -H 'Host: {name}.localhost' {address}"));
        assert!(page.contains(container.short_id()), "{page}");
    };
    let through_a_socket = "listen outer\nbind 127.0.0.1:81\nserver inner unix@/run/inner.sock\n\
        listen inner\nbind unix@/run/inner.sock mode 666\nserver proxy 127.0.0.1:80\n";
    machine.write("/etc/muster/proxy/haproxy/global.cfg", through_a_socket);
    machine.shell(
        "sed -i 's/\"--proxy /\"--proxy=haproxy /' /etc/default/muster; systemctl start muster",
    );
    serves("127.0.0.1:81");
    machine.shell("systemctl stop muster; muster up --proxy-stop");

    machine.write(
        "/etc/default/muster-confd",
        "CONFD_PROXY=haproxy\nCONFD_PROXY_LISTEN=:80\n",
    );
    machine.shell("echo 'internal: true' >>/etc/muster/registrator.yaml");
    machine.shell("systemctl start muster-store muster-registrator muster-confd");
    serves("127.0.0.1:81");
    machine.shell("systemctl stop muster-confd; muster confd --proxy-stop");

    // A file of the user's has no `chroot` line.
    let own = format!(
        "listen app\nbind :82\n{{% for instance in services(name='{name}') %}}server a {{{{ instance.hostport }}}}\n{{% endfor %}}"
    );
    machine.write("/etc/confd/templates/own.tera", &own);
    machine.write(
        "/etc/confd/conf.d/own.yaml",
        "{src: own.tera, dest: /etc/own.cfg, keys: [/services/]}",
    );
    machine.write(
        "/etc/default/muster-confd",
        "CONFD_EXEC=haproxy -f /etc/own.cfg\n",
    );
    machine.shell("systemctl start muster-confd");
    serves("127.0.0.1:82");
    let journal = machine.shell("journalctl --no-pager");
    assert!(
        !journal.contains("Bad system call") && !journal.contains("Cannot chroot"),
        "{journal}"
    );
}

#[test]
fn a_host_joins_with_the_token_in_its_settings_and_stays_down_once_it_is_removed() {
    let (system, work) = (
        System::import(&Engine::of_machine()),
        tempfile::tempdir().unwrap(),
    );
    let package = package::build(work.path());
    let [first, second] = [(); 2].map(|()| Machine::boot(&system));
    for (machine, name) in [(&first, "first"), (&second, "second")] {
        machine.install(&package);
        // Both would take the name of the one engine.
        machine.add_flags(&format!("--node {name}"));
    }
    first.shell("systemctl enable --now muster");
    first.shell("muster ctl put /greeting hello");
    let token = first.shell("muster invite --quiet");
    second.shell(&format!("echo MUSTER_JOIN={token} >>/etc/default/muster"));
    second.shell("systemctl enable --now muster");
    second.until("muster ctl get /greeting | grep hello");
    second.shell("systemctl restart muster");
    second.until("muster ctl get /greeting | grep hello");

    let master = second.until(MASTER);
    first.shell("muster hosts remove second");
    has_failed_once(&second, "69");
    second.until(&format!("! kill -0 {master}"));
}

#[test]
fn the_readme_runs_muster_beside_the_sites_of_an_existing_nginx() {
    let machine = Machine::with_package();
    let site = "pid /run/site.pid; events {} http { access_log off; server { listen 80; return 200 site; } }";
    machine.write("/site.conf", site);
    machine.shell("mkdir -p /var/lib/nginx; nginx -e stderr -c /site.conf >/site.log 2>&1");
    let readme = document("../README.md");
    let blocks = fences(&readme);
    let beside = blocks.iter().find(|(info, ..)| *info == "sh beside");
    machine.shell(&beside.unwrap().2);

    let name = format!("beside{}", std::process::id());
    let container = start_service(&name);
    let template = format!(
        "{{% for instance in services(name='{name}') %}}{{{{ instance.hostport }}}}{{% endfor %}}"
    );
    machine.write("/etc/confd/templates/web.tera", &template);
    machine.write(
        "/etc/confd/conf.d/web.yaml",
        "{src: web.tera, dest: /etc/web.conf, keys: [/services/]}",
    );
    let page = machine.until("curl -fsS http://$(cat /etc/web.conf)/");
    assert!(page.contains(container.short_id()), "{page}");
    assert_eq!(machine.shell("curl -fsS http://127.0.0.1/"), "site");
}

/// Each mock of Docker and nginx copies the file that it finds at its start.
#[test]
fn a_boot_clears_the_old_addresses_first_and_starts_docker_even_if_that_fails() {
    let machine = Machine::with_package();
    let name = format!("boot{}", std::process::id());
    let container = start_service(&name);
    let template = format!(
        "{{% for instance in services(name='{name}') %}}{{{{ instance.hostport }}}}{{% endfor %}}"
    );
    machine.write("/etc/confd/templates/web.tera", &template);
    machine.write(
        "/etc/confd/conf.d/web.yaml",
        "{src: web.tera, dest: /etc/web.conf, keys: [/services/], mode: '0640'}",
    );
    for unit in ["docker", "nginx"] {
        let text = format!(
            "[Service]\nType=oneshot\nExecStart=/bin/cp -p /etc/web.conf /run/{unit}.found\n"
        );
        machine.write(&format!("/etc/systemd/system/{unit}.service"), &text);
    }
    machine.shell("systemctl add-wants test.target docker nginx muster; systemctl start muster");
    let address = container.address();
    let is_current = format!(
        "grep -F {address}: /etc/web.conf && grep -F {address} /var/lib/muster/confd/addresses.json"
    );
    machine.until(&is_current);

    machine.reboot();
    machine.shell("for file in /run/docker.found /run/nginx.found; do grep ^239.0.0. $file; done");
    assert_eq!(machine.shell("stat --format=%a /run/nginx.found"), "640");
    machine.until(&is_current);
    let started = machine.property("muster-boot", "InvocationID");
    machine.shell("systemctl restart muster");
    assert_eq!(machine.property("muster-boot", "InvocationID"), started);

    // The two transactions of a soft reboot, which systemd has only from version 254.
    machine.until(&is_current);
    machine.write(
        "/etc/systemd/system/soft.target",
        "[Unit]\nDefaultDependencies=no\nWants=shutdown.target\nAfter=shutdown.target\n",
    );
    machine.shell("rm /run/*.found; systemctl start soft.target; systemctl start test.target");
    machine.shell("for file in /run/docker.found /run/nginx.found; do grep ^239.0.0. $file; done");
    machine.until(&is_current);

    machine.shell("systemctl stop muster; echo damaged >/var/lib/muster/confd/addresses.json");
    machine.reboot();
    machine.shell(
        "systemctl is-failed muster-boot; test -e /run/docker.found; systemctl is-active muster",
    );
    machine.until(&is_current);
}
