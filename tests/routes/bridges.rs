//! Two hosts whose engines give out the same addresses: neither the proxy nor DNS takes one host's container for the
//! other's.

use std::path::Path;

use end_to_end::docker::Spec;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::{Process, Signal};
use end_to_end::{http, wait};

use super::MUSTER;

#[test]
fn a_bridge_address_is_used_only_on_its_own_host() {
    let net = Net::new(2);
    let engines = [0, 1].map(|host| OwnEngine::start_in(&net.namespace(host)));
    let folder = tempfile::tempdir().unwrap();
    let (first, store) = (net.address(0), format!("http://{}:2379", net.address(0)));
    let command = |host: usize, line: &str| {
        let mut command = net.command(host, Path::new("env"));
        command.arg(format!("DOCKER_HOST={}", engines[host].engine().address()));
        command.arg(format!("MUSTER_ENDPOINTS={store}"));
        command.args(
            line.split(' ')
                .map(|word| if word == "muster" { MUSTER } else { word }),
        );
        command.current_dir(folder.path());
        command
    };
    let mut processes = [
        (0, format!("muster store --data-dir data --listen-client-urls {store} --advertise-client-urls {store}")),
        (0, "muster confd --proxy nginx --proxy-listen :8001 --state-dir state".to_owned()),
        (0, format!("muster dns --listen {first}:5353 --allow 0.0.0.0/0 --forward off --state-dir off")),
        (0, "muster registrator --internal --node h1".to_owned()),
        (1, "muster registrator --internal --node h2".to_owned()),
    ]
    .map(|(host, line)| Process::spawn(&line, &mut command(host, &line)));
    for engine in &engines {
        engine.engine().build_web_image().unwrap();
    }
    let network = ["network", "create", "--subnet", "198.51.100.0/24", "routed"];
    engines[1].engine().run(&network).unwrap();
    let spec = |name: &str| Spec::web(name).label("muster.route", &format!("{name}.test"));
    let near = engines[0].engine().start(&spec("near"));
    let far = engines[1].engine().start(&spec("far"));
    let routed = engines[1]
        .engine()
        .start(&spec("routed").option("--network=routed"));
    assert_eq!(near.address(), far.address());

    let prints = |host: usize, line: &str, is_expected: &dyn Fn(&str) -> bool| {
        wait::until(line, wait::LONG, || {
            let output = command(host, line).output().unwrap();
            let printed = String::from_utf8(output.stdout).unwrap();
            is_expected(printed.trim()).then_some(()).ok_or(printed)
        });
    };
    for (host, status) in [("near.test", 200), ("far.test", 503)] {
        wait::until(host, wait::LONG, || {
            let found = http::get_from((first, 8001).into(), host, "/")?.status;
            (found == status).then_some(()).ok_or(found.to_string())
        });
    }
    let reason = format!("leaves out {}:", far.address());
    prints(0, "muster explain far.test", &|text| {
        text.contains("FAILED reach") && text.contains(&reason)
    });
    prints(0, "muster explain far.muster.internal", &|text| {
        text.contains("left out: its address is in a local network")
    });
    for (client, name, address) in [
        (0, "routed", Some(routed.address())),
        (1, "routed", Some(routed.address())),
        (0, "near", Some(near.address())),
        (0, "far", None),
        (1, "near", None),
    ] {
        let line = format!("dig -p 5353 @{first} {name}.muster.internal");
        prints(client, &line, &|text| match &address {
            Some(address) => text.contains("ANSWER: 1") && text.contains(address.as_str()),
            None => text.contains("NOERROR") && text.contains("ANSWER: 0"),
        });
    }
    // nginx would outlive a killed confd.
    let confd = &mut processes[1];
    confd.signal(Signal::TERM);
    assert!(confd.wait_exit(wait::LONG).success());
}
