//! A relay in front of a real server. On request it answers in the server's place, as proxies and broken links do.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex};

use end_to_end::authority::{Authority, Holder, Pair};
use http_body_util::Empty;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use transport::tls::crypto_provider;

use super::{Fixture, HTML};

/// How the relay answers its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The server's own answers.
    Healthy,
    /// To every call: a status of gRPC and its text, as in etcd's `api/v3rpc/rpctypes/error.go`.
    Refuses(u16, &'static str),
    /// To a request that contains the first text: the second one. Other requests reach the server.
    Instead(&'static str, &'static str),
    /// The page of a proxy that does not speak the protocol.
    Html,
    /// So many bytes of the server's answers, then the connection ends.
    CutShort(u64),
    /// So many bytes of the server's answers, then silence.
    Stalls(u64),
    /// The server's own answers, behind a certificate that has expired.
    Expired,
}

pub(super) struct Relay {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<(Mode, JoinSet<()>)>>,
    _runtime: Runtime,
}

impl Relay {
    /// In front of a port of this machine.
    pub(super) fn start(port: u16) -> Self {
        Self::with(port, None)
    }

    /// The same over TLS; writes its authority to `ca.pem` in the folder.
    pub(super) fn over_tls(port: u16, folder: &Path) -> Self {
        let mut authority = Authority::new(folder, "ca");
        let acceptors = [("valid", 30), ("expired", -1)].map(|(name, days)| {
            let holder = Holder {
                days,
                ..Holder::default()
            };
            acceptor(&authority.issue(name, holder))
        });
        Self::with(port, Some(acceptors))
    }

    fn with(port: u16, tls: Option<[TlsAcceptor; 2]>) -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let listener = listener.unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new((Mode::Healthy, JoinSet::new())));
        let shared = state.clone();
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (mode, ref mut connections) = *shared.lock().unwrap();
                let tls = tls
                    .as_ref()
                    .map(|both| both[usize::from(mode == Mode::Expired)].clone());
                connections.spawn(async move {
                    let Some(tls) = tls else {
                        return serve(stream, mode, port).await;
                    };
                    if let Ok(stream) = tls.accept(stream).await {
                        serve(stream, mode, port).await;
                    }
                });
            }
        });
        Self {
            address,
            state,
            _runtime: runtime,
        }
    }

    /// Changes the answer and ends all open connections.
    pub(super) fn set_mode(&self, mode: Mode) {
        let mut state = self.state.lock().unwrap();
        state.0 = mode;
        state.1.abort_all();
    }

    /// Plays each answer to a running confd and to one that starts; returns the running one. `put` gives both keys below `/app` a
    /// value.
    pub(super) fn play(&self, flags: &str, rows: &[(Mode, &str)], put: impl Fn(usize)) -> Fixture {
        let text = |value: usize| format!("{value} {value} ");
        put(1);
        let running = Fixture::start(flags, "/app", "");
        running.confdir.becomes("out", &text(1));
        for (value, (mode, reason)) in (1..).zip(rows) {
            let (row, before) = (format!("{mode:?}"), text(value));
            self.set_mode(*mode);
            let starting = Fixture::start(flags, "/app", &before);
            running.assert_reports(reason, &row);
            put(value + 1);
            starting.assert_reports(reason, &format!("{row} at the start"));
            assert_eq!(running.file(), before, "{row}");
            assert_eq!(starting.file(), before, "{row} at the start");
            self.set_mode(Mode::Healthy);
            running.confdir.becomes("out", &text(value + 1));
            starting.confdir.becomes("out", &text(value + 1));
        }
        running
    }
}

fn acceptor(pair: &Pair) -> TlsAcceptor {
    let certificate = CertificateDer::from_pem_file(&pair.certificate).unwrap();
    let key = PrivateKeyDer::from_pem_file(&pair.key).unwrap();
    let mut config = ServerConfig::builder_with_provider(crypto_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    Arc::new(config).into()
}

async fn serve(mut client: impl AsyncRead + AsyncWrite + Unpin, mode: Mode, port: u16) {
    let Ok(mut server) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await else {
        return;
    };
    match mode {
        Mode::Healthy | Mode::Expired => drop(copy_bidirectional(&mut client, &mut server).await),
        Mode::Refuses(status, text) => {
            let answer = service_fn(move |_: Request<Incoming>| async move {
                Response::builder()
                    .header("content-type", "application/grpc")
                    .header("grpc-status", status)
                    .header("grpc-message", text)
                    .body(Empty::<Bytes>::new())
            });
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            // Ends when the client has had enough.
            drop(server.serve_connection(TokioIo::new(client), answer).await);
        }
        Mode::Html => {
            let length = HTML.len();
            let head = "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length:";
            let page = format!("{head} {length}\r\n\r\n{HTML}");
            drop(client.write_all(page.as_bytes()).await);
        }
        Mode::Instead(request, answer) => drop(replace(client, server, request, answer).await),
        Mode::CutShort(bytes) | Mode::Stalls(bytes) => {
            let (from, mut to) = server.split();
            let (mut reader, mut writer) = tokio::io::split(client);
            let mut key_prefix = from.take(bytes);
            tokio::select! {
                _ = tokio::io::copy(&mut reader, &mut to) => {}
                _ = tokio::io::copy(&mut key_prefix, &mut writer) => {}
            }
            if matches!(mode, Mode::Stalls(_)) {
                std::future::pending::<()>().await;
            }
        }
    }
}

async fn replace(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut server: TcpStream,
    request: &str,
    answer: &str,
) -> std::io::Result<()> {
    loop {
        let (mut asked, mut answered) = (Vec::with_capacity(4096), Vec::with_capacity(4096));
        let read = tokio::select! {
            read = client.read_buf(&mut asked) => read?,
            read = server.read_buf(&mut answered) => read?,
        };
        if read == 0 {
            return Ok(());
        }
        match String::from_utf8_lossy(&asked).contains(request) {
            true => answered.extend(answer.bytes()),
            false => server.write_all(&asked).await?,
        }
        client.write_all(&answered).await?;
    }
}
