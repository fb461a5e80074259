//! TLS certificates for Redis. They are read for each connection, because they may be rotated while confd runs.

use std::io;
use std::path::PathBuf;

use redis::{Client, ClientTlsConfig, ConnectionAddr, ConnectionInfo, RedisError, TlsCertificates};

#[derive(Clone, Debug, Default)]
pub struct Certificates {
    /// CA certificates to verify the servers.
    pub ca: Option<PathBuf>,
    /// The client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl Certificates {
    /// Builds a client with the current contents of the files. Fails if a file is unreadable or invalid.
    pub fn client(&self, server: ConnectionInfo) -> Result<Client, RedisError> {
        let ConnectionAddr::TcpTls { .. } = server.addr() else {
            return Client::open(server);
        };
        let read = |path: &PathBuf| {
            agent::input::read(path).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", path.display()))
            })
        };
        let own = self.identity.as_ref().map(|(certificate, key)| {
            Ok::<_, io::Error>(ClientTlsConfig {
                client_cert: read(certificate)?,
                client_key: read(key)?,
            })
        });
        let certificates = TlsCertificates {
            client_tls: own.transpose()?,
            root_cert: self.ca.as_ref().map(read).transpose()?,
        };
        Client::build_with_tls(server, certificates)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ::redis::IntoConnectionInfo as _;
    use end_to_end::authority::{Authority, Holder};
    use end_to_end::{port, redis};

    use super::super::node::Node;
    use super::*;

    /// A new authority, whose certificates replace those of the one before.
    fn sign(folder: &Path) {
        let mut authority = Authority::new(folder, "authority");
        for name in ["server", "client"] {
            authority.issue(name, Holder::default());
        }
    }

    #[tokio::test]
    async fn replaced_certificates_apply_to_the_next_connection() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| folder.path().join(name);
        sign(folder.path());
        let port = port::free();
        let text = |path: PathBuf| path.to_str().unwrap().to_owned();
        let flags = [
            ("--tls-port", port.to_string()),
            ("--tls-cert-file", text(file("server.pem"))),
            ("--tls-key-file", text(file("server-key.pem"))),
            ("--tls-ca-cert-file", text(file("authority.pem"))),
            ("--tls-auth-clients", "yes".to_owned()),
        ];
        let flags: Vec<&str> = flags
            .iter()
            .flat_map(|(name, value)| [*name, value])
            .collect();
        let mut server = redis::Redis::start(&flags);
        let certificates = Certificates {
            ca: Some(file("authority.pem")),
            identity: Some((file("client.pem"), file("client-key.pem"))),
        };
        let address = format!("rediss://127.0.0.1:{port}");
        let address = address.as_str().into_connection_info().unwrap();
        let client = || certificates.client(address.clone()).unwrap();
        let old = client();
        Node::connect(old.clone(), &[]).await.unwrap();
        sign(folder.path());
        server.restart();
        assert!(
            Node::connect(old, &[]).await.is_err(),
            "signed by another authority"
        );
        Node::connect(client(), &[]).await.unwrap();
        std::fs::remove_file(file("client.pem")).unwrap();
        let error = certificates.client(address).unwrap_err().to_string();
        assert!(error.contains("client.pem"), "{error}");
    }
}
