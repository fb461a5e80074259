//! Good versions: they lose no request, and leave the project as Compose wants it.

use super::site::{Site, docker};

fn update_without_loss(site: &Site, replicas: usize) {
    let line = "INSTANCE=v2 START_MS=300";
    let versions = site.without_loss(|| {
        let parts = [
            "without downtime",
            "0 of them with 5xx",
            "up to date",
            " served, 0 queued, 0 failed",
        ];
        site.deploy(line, 0, &parts);
        site.assert_tidy(replicas);
    });
    assert_eq!(versions, ["v1", "v2"]);
    let before = site.containers();
    site.compose(&format!("{line} up -d"));
    site.deploy(line, 0, &["web: unchanged"]);
    assert_eq!(site.containers(), before);
}

#[test]
fn replicas_are_replaced_without_loss_and_get_their_configs() {
    let more = "{services: {web: {deploy: {replicas: 2}, configs: [note], ports: ['127.0.0.1::8080']}}, configs: {note: {content: hello}}}";
    let site = Site::serving("haproxy", more);
    update_without_loss(&site, 2);
    assert!(docker(&["cp", &format!("{}:/note", site.containers()[0]), "-"]).contains("hello"));
}

#[test]
fn an_update_on_a_worker_loses_no_request_and_its_errors_are_seen() {
    let mut site = Site::new();
    site.add_host(&["--proxy", "nginx", "--without=registrator"], &[]);
    site.add_host(&["--proxy", "haproxy", "--without=registrator"], &[]);
    site.add_host(&[], &["--worker"]);
    site.begin();
    update_without_loss(&site, 1);
    site.under(&["GET /"], || {
        drop(site.deploy(
            "STATUS=500 MONITOR=60s",
            1,
            &["with 5xx", "the old version stays"],
        ));
    });
    site.await_only("v2");
    site.assert_tidy(1);
}

#[test]
fn composes_flags_apply_a_job_runs_first_and_an_idle_watch_is_reported() {
    let site = Site::serving("nginx", "services: {}");
    let extra = "services:
      job: {image: $NAME, profiles: [extra], network_mode: none, entrypoint: [/busybox, $JOB], volumes: ['$BUSYBOX:/busybox:ro']}
      web: {depends_on: {job: {condition: service_completed_successfully}}}";
    site.write("extra.yaml", extra);
    let busybox = end_to_end::programs::busybox();
    site.write(
        "other.env",
        &format!(
            "NAME={}\nINSTANCE=v2\nBUSYBOX={}\n",
            site.name,
            busybox.display()
        ),
    );
    let flags = format!(
        "-f compose.yaml -f extra.yaml -p {} --profile extra --env-file other.env",
        site.name
    );
    let before = site.containers();
    site.deploy(
        &format!("JOB=true {flags} --dry-run"),
        0,
        &["job: start", "web: replace"],
    );
    assert_eq!(site.containers(), before);
    site.deploy(
        &format!("JOB=false {flags}"),
        1,
        &[
            "exited with status 1",
            "web: not updated: it depends on job",
        ],
    );
    site.deploy(
        &format!("JOB=true {flags}"),
        0,
        &["job: up to date", "no request came"],
    );
    site.await_only("v2");
    site.deploy(
        &format!("JOB=true {flags}"),
        0,
        &["job: unchanged", "web: unchanged"],
    );
}

#[test]
fn an_update_waits_for_a_connection_through_a_grant() {
    let site = Site::serving("nginx", "services: {web: {labels: {muster.name: $NAME}}}");
    site.host()
        .try_run(&["grant", "add", "app", "--connect", &site.name])
        .expect("a grant");
    let socket = site
        .host()
        .data()
        .join(format!("grants/app/{}.sock", site.name));
    // An idle connection counts only with the flag, and a call that awaits its reply always.
    for (line, request) in [
        ("INSTANCE=v2 --link-wait=90s", ""),
        ("INSTANCE=v3", "GET /slow/40000 HTTP/1.0\r\n\r\n"),
    ] {
        let mut connection = std::os::unix::net::UnixStream::connect(&socket).expect("its socket");
        std::io::Write::write_all(&mut connection, request.as_bytes()).unwrap();
        let mut run = site.spawn(line);
        run.wait_line("waiting: h0 has 1 open connection", end_to_end::wait::LONG);
        assert_eq!(site.containers().len(), 2);
        if request.is_empty() {
            drop(connection);
        } else {
            let mut reply = String::new();
            std::io::Read::read_to_string(&mut connection, &mut reply).unwrap();
            assert!(reply.contains("v2 answers"), "{reply}");
        }
        let output = super::site::ends(run, 0, &["up to date"]);
        assert!(!output.contains("going on"), "{output}");
    }
}

#[test]
fn an_update_waits_for_a_file_that_reads_no_routes() {
    let site = Site::serving("nginx", "{}");
    let confdir = end_to_end::confdir::Confdir::new();
    let template = "{% for one in services(state='up') %}{{ one.hostport }} {% endfor %}";
    confdir.add("list", "/services/", template, "check_cmd: sleep 2");
    let mut command = site
        .host()
        .command(&["confd", "--endpoints", &site.host().endpoint]);
    command.arg("--confdir").arg(confdir.path());
    command.arg("--state-dir").arg(confdir.output("state"));
    let _confd = end_to_end::process::Process::spawn("confd", &mut command);
    crate::grants::store::await_text(
        site.host(),
        "ctl get --prefix /muster/status/confd/",
        "listings",
    );
    // Only confd's confirmation of the drain leads to this remark.
    site.deploy("INSTANCE=v2", 0, &["/list has an up-to-date file"]);
}
