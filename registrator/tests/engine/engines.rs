//! Several engines under one agent: each with a node and a lease of its own, one of them over TLS.

#![allow(clippy::unwrap_used, reason = "a test's own harness")]

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use catalog::record::Record;
use end_to_end::authority::{Authority, Holder};
use end_to_end::sshd::Sshd;
use end_to_end::wait;
use registrator::settings::config::{EngineEndpoint, EngineTls};
use tokio::net::{TcpListener, UnixStream};
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;
use transport::tls::{CertificateFiles, Material, Settings};

use crate::fixture::{EXITS_ON_TERM, Fixture, Running, faults_of};

/// The machine's engine behind a TLS port that requires a client certificate, as dockerd's own does.
struct Secured {
    at: SocketAddr,
    /// Ends with the value.
    _runtime: Runtime,
}

impl Secured {
    fn new(socket: &Path, folder: &Path) -> Self {
        let mut authority = Authority::new(folder, "ca");
        let server = authority.issue("server", Holder::default());
        let own = authority.issue("client", Holder::default());
        std::fs::copy(own.certificate, folder.join("cert.pem")).unwrap();
        std::fs::copy(own.key, folder.join("key.pem")).unwrap();
        let settings = Settings {
            certificate: Some(CertificateFiles {
                certificate: server.certificate,
                key: server.key,
            }),
            authorities: Some(folder.join("ca.pem")),
            ..Settings::default()
        };
        let config = Material::load(&settings).unwrap().server.unwrap();
        let acceptor = TlsAcceptor::from(config);
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let at = listener.local_addr().unwrap();
        let socket: Arc<Path> = socket.into();
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, socket) = (acceptor.clone(), Arc::clone(&socket));
                tokio::spawn(async move {
                    // A client without a certificate is disconnected.
                    let Ok(mut stream) = acceptor.accept(stream).await else {
                        return;
                    };
                    let mut engine = UnixStream::connect(&socket).await.unwrap();
                    let _ = tokio::io::copy_bidirectional(&mut stream, &mut engine).await;
                });
            }
        });
        Self {
            at,
            _runtime: runtime,
        }
    }
}

#[test]
fn each_engine_has_its_own_node_and_lease() {
    let fixture = Fixture::new();
    let folder = tempfile::tempdir().unwrap();
    let address = fixture.engine.address();
    let socket = address.strip_prefix("unix://").unwrap();
    let secured = Secured::new(Path::new(socket), folder.path());
    let far = format!("{}-far", fixture.service);
    let mut config = fixture.config();
    config.docker_tls = Some(EngineTls::in_folder(folder.path()));
    config.listen = Some(([127, 0, 0, 1], 0).into());
    config.additional_engines = vec![EngineEndpoint {
        host: format!("tcp://{}", secured.at),
        node: Some(far.clone()),
    }];
    let agent = Running::start(config.clone()).ready();
    let container = fixture.container(
        &[
            "--label=muster.check.exec=true",
            "--label=muster.route=engines.test",
        ],
        EXITS_ON_TERM,
    );
    let nodes = || -> Vec<String> {
        let records = fixture.keys();
        let mut nodes: Vec<String> = records
            .iter()
            .map(|(_, value)| Record::from_json(value.as_bytes()).unwrap().node)
            .collect();
        nodes.sort();
        nodes
    };
    let both = [fixture.service.clone(), far.clone()];
    wait::until("the container under both nodes", wait::LONG, || {
        if nodes() == both {
            Ok(())
        } else {
            Err(format!("{:?}", nodes()))
        }
    });
    agent.shows("both instances", |status| {
        let instances = status.services.get(&fixture.service);
        instances.is_some_and(|instances| instances.len() == 2)
    });
    assert_eq!(agent.status().node, format!("{} {far}", fixture.service));
    let leases = fixture.leases();
    assert_eq!(leases.len(), 2, "{leases:?}");
    let name = container.inspect("{{.Name}}");
    let path = format!("/explain/{}", name.trim().trim_start_matches('/'));
    let reported = end_to_end::http::get(agent.listening(), &path).unwrap();
    assert_eq!(reported.status, 200, "{}", reported.body);

    // An unreachable engine does not block the other engines.
    drop(secured);
    wait::until("one engine to be missed", wait::LONG, || {
        if agent.status().engine.up {
            Err("both are up".to_owned())
        } else {
            Ok(())
        }
    });
    container.docker(&["stop"]);
    wait::until("the near node's key to go", wait::LONG, || {
        if nodes() == [far.clone()] {
            Ok(())
        } else {
            Err(format!("{:?}", nodes()))
        }
    });

    // Without certificates the agent is refused, and reports it.
    let folder = tempfile::tempdir().unwrap();
    let secured = Secured::new(Path::new(socket), folder.path());
    let outsider = Running::start(registrator::Config {
        docker_host: format!("tcp://{}", secured.at),
        node: Some(format!("{}-stranger", fixture.service)),
        additional_engines: Vec::new(),
        listen: None,
        docker_tls: Some(EngineTls {
            ca_file: Some(folder.path().join("ca.pem")),
            identity: None,
        }),
        ..config
    });
    wait::until("the engine to refuse", wait::LONG, || {
        let status = outsider.status();
        match status.faults.iter().find(|fault| fault.subject == "engine") {
            Some(_) if !status.engine.up => Ok(()),
            _ => Err(format!("{status:?}")),
        }
    });
}

#[test]
fn an_engine_behind_a_shell_on_another_host() {
    let fixture = Fixture::new();
    let shells = Sshd::start(&fixture.engine.address());
    let mut config = fixture.config();
    config.docker_host = shells.url();
    config.docker_ssh_config = Some(shells.client_settings());
    let agent = Running::start(config.clone()).ready();
    // More concurrent connections than sshd allows before authentication.
    // Each check takes several shells: on a busy machine that lasts, and one that is given up is asked all over again.
    let labels = [
        "--label=muster.check.exec=true",
        "--label=muster.check.timeout=30s",
    ];
    let containers: Vec<_> = (0..12)
        .map(|_| fixture.container(&labels, EXITS_ON_TERM))
        .collect();
    fixture.becomes(&containers.iter().collect::<Vec<_>>());
    agent.kill();
    let agent = Running::start(config.clone()).ready();
    containers[0].docker(&["kill"]);
    fixture.becomes(&containers[1..].iter().collect::<Vec<_>>());
    let rest: Vec<_> = containers[1..].iter().collect();
    agent.shows("no fault", |status| faults_of(status, &rest).is_empty());

    // A refused login is reported with ssh's own message.
    config.docker_ssh_config = Some(shells.unknown_client_settings());
    config.node = Some(format!("{}-stranger", fixture.service));
    let outsider = Running::start(config);
    wait::until("the server to refuse", wait::LONG, || {
        let status = outsider.status();
        match status.faults.iter().find(|fault| fault.subject == "engine") {
            Some(fault) if fault.text.contains("Permission denied") => Ok(()),
            _ => Err(format!("{status:?}")),
        }
    });
}
