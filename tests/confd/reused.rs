//! Instances whose addresses go to another service, as Docker's do. Each response names its sender.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use end_to_end::{http, wait};
use serde_json::{Value, json};

use super::Fixture;
use super::init::record;

/// The service that gets the address of a replaced instance.
pub(super) const OTHER: &str = "shop";

/// Serves on a loopback port for as long as the test runs.
pub(super) fn serve(respond: impl Fn() -> String + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // A proxy sends a small head in one piece.
            let _ = stream.read(&mut [0; 4096]);
            let body = respond();
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}", body.len());
            let _ = write!(stream, "{head}\r\nConnection: close\r\n\r\n{body}");
        }
    });
    port
}

/// The only instance of a service.
pub(super) struct Instance {
    service: &'static str,
    pub(super) port: u16,
    sender: Arc<Mutex<String>>,
}

impl Instance {
    pub(super) fn start(fixture: &Fixture, service: &'static str) -> Self {
        let sender = Arc::new(Mutex::new(service.to_owned()));
        let name = sender.clone();
        let port = serve(move || name.lock().expect("a name").clone());
        register(fixture, service, port);
        *sender.lock().expect("a name") = format!("{service}{port}");
        Self {
            service,
            port,
            sender,
        }
    }

    pub(super) fn name(&self) -> String {
        format!("{}{}", self.service, self.port)
    }

    /// Registers a successor, and gives this address to [`OTHER`].
    pub(super) fn replace(&mut self, fixture: &Fixture) {
        let old = std::mem::replace(self, Self::start(fixture, self.service));
        let key = format!("/services/{}/{}", old.service, old.name());
        assert_eq!(fixture.client.run(&["del", &key]), "1\n");
        OTHER.clone_into(&mut old.sender.lock().expect("a name"));
        register(fixture, OTHER, old.port);
    }

    /// Waits until the file lists this instance, and no other on the loopback address.
    #[track_caller]
    pub(super) fn is_listed(&self, file: &std::path::Path) {
        wait::until("the file to list the instance", wait::LONG, || {
            let text = std::fs::read_to_string(file).unwrap_or_default();
            let has_port = text.contains(&format!("127.0.0.1:{}", self.port));
            (has_port && text.matches("127.0.0.1:").count() == 1)
                .then_some(())
                .ok_or(text)
        });
    }

    /// Waits until only this instance answers at the proxy's port. With `is_strict`, [`OTHER`] may not answer meanwhile.
    #[track_caller]
    pub(super) fn answers(&self, port: u16, event: &str, is_strict: bool) {
        let proxy = SocketAddr::from(([127, 0, 0, 1], port));
        wait::until(&format!("the instance, {event}"), wait::LONG, || {
            for _ in 0..4 {
                let sender = http::get(proxy, "/")?.body;
                assert!(sender != OTHER || !is_strict, "{OTHER} answers, {event}");
                if sender != self.name() {
                    return Err(sender);
                }
            }
            Ok(())
        });
    }
}

fn register(fixture: &Fixture, service: &str, port: u16) {
    let name = format!("{service}{port}");
    let mut value: Value = record(port).parse().expect("JSON");
    (value["name"], value["id"], value["instance"]) = (json!(service), json!(name), json!(name));
    fixture.put(&format!("/services/{service}/{name}"), &value.to_string());
}
