//! A server in front of Pebble that can answer a request itself, or lose its response.

use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use end_to_end::authority::Pair;
use end_to_end::pebble::Pebble;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};

use super::boulder::Answer;

pub(super) enum Fault {
    Answer(Answer),
    /// Answers every such request until [`Gate::clear`].
    Always(Answer),
    /// Pebble gets the request, and this runs instead of a response.
    After(Box<dyn FnOnce() + Send>),
    /// Changes Pebble's whole response.
    Edit(Box<dyn FnOnce(String) -> String + Send>),
}

#[derive(Default)]
struct State {
    /// Each is for the next request whose path starts so.
    faults: Vec<(&'static str, Fault)>,
    paths: Vec<String>,
}

impl State {
    fn take(&mut self, path: &str) -> Option<Fault> {
        let at = self
            .faults
            .iter()
            .position(|(start, _)| path.starts_with(*start))?;
        match &self.faults[at].1 {
            Fault::Always(answer) => Some(Fault::Always(answer.clone())),
            _ => Some(self.faults.remove(at).1),
        }
    }
}

pub(super) struct Gate {
    pub(super) address: SocketAddr,
    pub(super) directory: String,
    state: Arc<Mutex<State>>,
}

impl Gate {
    pub(super) fn start(pebble: &Pebble) -> Self {
        Self::with_identity(pebble, &pebble.identity)
    }

    pub(super) fn with_identity(pebble: &Pebble, identity: &Pair) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let gate = Self {
            address: listener.local_addr().unwrap(),
            directory: format!("https://{}/dir", listener.local_addr().unwrap()),
            state: Arc::default(),
        };
        let chain = vec![CertificateDer::from_pem_file(&identity.certificate).unwrap()];
        let key = PrivateKeyDer::from_pem_file(&identity.key).unwrap();
        let server = Arc::new(
            ServerConfig::builder_with_provider(transport::tls::crypto_provider().into())
                .with_safe_default_protocol_versions()
                .expect("TLS versions")
                .with_no_client_auth()
                .with_single_cert(chain, key)
                .unwrap(),
        );
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(pebble.api_ca()).unwrap())
            .unwrap();
        let client = Arc::new(
            ClientConfig::builder_with_provider(transport::tls::crypto_provider().into())
                .with_safe_default_protocol_versions()
                .expect("TLS versions")
                .with_root_certificates(roots)
                .with_no_client_auth(),
        );
        let (state, address) = (gate.state.clone(), pebble.address);
        let forward = move |request: &str| {
            let connection = ClientConnection::new(client.clone(), address.ip().into()).unwrap();
            let mut stream = StreamOwned::new(connection, TcpStream::connect(address).ok()?);
            stream.write_all(request.as_bytes()).ok()?;
            let mut response = Vec::new();
            let _ = stream.read_to_end(&mut response);
            Some(response)
        };
        let serve = move |socket| {
            let mut stream =
                StreamOwned::new(ServerConnection::new(server.clone()).unwrap(), socket);
            let (head, body) = read_request(&mut stream)?;
            let path = head.split(' ').nth(1)?;
            let mut state = state.lock().unwrap();
            state.paths.push(path.to_owned());
            let fault = state.take(path);
            let request = format!("{head}Connection: close\r\n\r\n{body}");
            let response = match fault {
                None => forward(&request)?,
                Some(Fault::Answer((status, body)) | Fault::Always((status, body))) => {
                    response(&status, &body).into_bytes()
                }
                Some(Fault::Edit(edit)) => {
                    edit(String::from_utf8(forward(&request)?).ok()?).into_bytes()
                }
                Some(Fault::After(action)) => return forward(&request).map(|_| action()),
            };
            stream
                .write_all(&response)
                .and_then(|()| stream.flush())
                .ok()
        };
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                // A client may be killed at any time.
                let _ = serve(socket);
            }
        });
        gate
    }

    pub(super) fn set(&self, path: &'static str, fault: Fault) {
        self.state.lock().unwrap().faults.push((path, fault));
    }

    /// Ends the lasting faults.
    pub(super) fn clear(&self) {
        let mut state = self.state.lock().unwrap();
        state
            .faults
            .retain(|(_, fault)| !matches!(fault, Fault::Always(_)));
    }

    pub(super) fn has_struck(&self) -> bool {
        self.state.lock().unwrap().faults.is_empty()
    }

    /// Counts the requests whose path starts so.
    pub(super) fn requests(&self, start: &str) -> usize {
        let state = self.state.lock().unwrap();
        state
            .paths
            .iter()
            .filter(|path| path.starts_with(start))
            .count()
    }
}

/// The answer of a server in front of the CA.
pub(super) fn page(status: &str) -> Answer {
    (status.to_owned(), "<html>".to_owned())
}

/// The head without its empty line, and the body.
pub(super) fn read_request(stream: impl Read) -> Option<(String, String)> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        reader
            .read_line(&mut head)
            .ok()
            .filter(|count| *count > 0)?;
    }
    head.truncate(head.len() - 2);
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = String::new();
    reader
        .take(length.unwrap_or(0))
        .read_to_string(&mut body)
        .ok()?;
    Some((head, body))
}

pub(super) fn response(status: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}
