//! A host's key and self-signed certificate, and TLS between hosts. A handshake proves only who holds which key; the
//! caller looks the key up in the table. No date is checked, so a host may return after years or with a wrong clock.

use std::io;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use catalog::fleet::{HOST_ID_BYTES, id_in, server_name};
use catalog::hash::hex;
use ring::digest::{SHA256, digest};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig,
    SignatureScheme,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use transport::{Socket, Stream};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Twice the size of a host's certificate.
const CERTIFICATE_BYTES_MAX: usize = 1024;

pub struct Identity {
    pub id: String,
    /// PEM.
    pub certificate: String,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

/// The other side of an accepted connection.
pub struct Caller {
    pub id: String,
    certificate: CertificateDer<'static>,
}

impl Identity {
    /// Returns a new certificate and its key, in PEM.
    pub fn generate() -> Result<(String, String), rcgen::Error> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let id = id_of_key(key.public_key_raw());
        let mut params = rcgen::CertificateParams::new(names_of(&id))?;
        params.distinguished_name = rcgen::DistinguishedName::new();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, id);
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        params.not_after = rcgen::date_time_ymd(9999, 12, 31);
        params.is_ca = rcgen::IsCa::ExplicitNoCa;
        params.extended_key_usages = vec![
            rcgen::ExtendedKeyUsagePurpose::ServerAuth,
            rcgen::ExtendedKeyUsagePurpose::ClientAuth,
        ];
        Ok((pem(params.self_signed(&key)?.der()), key.serialize_pem()))
    }

    pub fn new(certificate: &str, key: &str) -> io::Result<Self> {
        let der =
            CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(io::Error::other)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(io::Error::other)?;
        let id = id_of(&der).ok_or(io::ErrorKind::InvalidData)?;
        let (server, client) = configs(&der, key).map_err(io::Error::other)?;
        Ok(Self {
            id,
            certificate: pem(&der),
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
        })
    }

    /// Fails with `InvalidData` unless the other side holds the key with this id.
    pub async fn open<T>(&self, id: &str, socket: T) -> io::Result<TlsStream<T>>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let name = ServerName::try_from(server_name(id)).map_err(io::Error::other)?;
        Ok(self.connector.connect(name, socket).await?.into())
    }

    pub async fn answer<T>(&self, socket: T) -> io::Result<(TlsStream<T>, Caller)>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let session = self.acceptor.accept(socket).await?;
        let presented = session
            .get_ref()
            .1
            .peer_certificates()
            .and_then(<[_]>::first);
        let certificate = presented.ok_or(io::ErrorKind::InvalidData)?.clone();
        let id = id_of(&certificate).ok_or(io::ErrorKind::InvalidData)?;
        Ok((session.into(), Caller { id, certificate }))
    }

    /// [`Identity::open`] for a [`Socket`].
    pub async fn connect(&self, id: &str, socket: Socket) -> io::Result<Stream> {
        Ok(Stream::Tls(Box::new(self.open(id, socket).await?)))
    }

    /// [`Identity::answer`] for a [`Socket`].
    pub async fn accept(&self, socket: Socket) -> io::Result<(Stream, Caller)> {
        let (session, caller) = self.answer(socket).await?;
        Ok((Stream::Tls(Box::new(session)), caller))
    }
}

impl Caller {
    /// Its certificate in PEM, if it has the form of [`Identity::generate`]. Every front end will load and trust it.
    pub fn checked_certificate(&self) -> Option<String> {
        let (rest, parsed) = X509Certificate::from_der(&self.certificate).ok()?;
        let own = names_of(&self.id);
        let is_harmless = |extension: &ParsedExtension<'_>| match extension {
            ParsedExtension::SubjectAlternativeName(names) => {
                names.general_names == own.each_ref().map(|name| GeneralName::DNSName(name))
            }
            ParsedExtension::BasicConstraints(constraints) => !constraints.ca,
            ParsedExtension::ExtendedKeyUsage(_) | ParsedExtension::SubjectKeyIdentifier(_) => true,
            _ => false,
        };
        let key = &parsed.public_key().subject_public_key.data;
        let signature = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key).verify(
            parsed.tbs_certificate.as_ref(),
            &parsed.signature_value.data,
        );
        let is_valid = rest.is_empty()
            && self.certificate.len() <= CERTIFICATE_BYTES_MAX
            && signature.is_ok()
            && parsed.subject().to_string() == format!("CN={}", self.id)
            && parsed.issuer() == parsed.subject()
            && parsed
                .extensions()
                .iter()
                .all(|one| is_harmless(one.parsed_extension()));
        is_valid.then(|| pem(&self.certificate))
    }
}

/// The wildcard is part of the stored certificates' format. Only the proxies of version 0.3 and earlier use it.
fn names_of(id: &str) -> [String; 2] {
    let name = server_name(id);
    let below = format!("*.{name}");
    [name, below]
}

fn id_of_key(key: &[u8]) -> String {
    hex(&digest(&SHA256, key).as_ref()[..HOST_ID_BYTES])
}

fn id_of(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(id_of_key(&parsed.public_key().subject_public_key.data))
}

fn pem(der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
    format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        lines.join("\n")
    )
}

fn configs(
    certificate: &CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
) -> Result<(ServerConfig, ClientConfig), rustls::Error> {
    let provider = Arc::new(transport::tls::crypto_provider());
    let verifier = Arc::new(KeyVerifier(provider.signature_verification_algorithms));
    let versions = &[&rustls::version::TLS13];
    let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier.clone())
        .with_single_cert(vec![certificate.clone()], key.clone_key())?;
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(vec![certificate.clone()], key)?;
    client.enable_sni = false;
    Ok((server, client))
}

/// Accepts any client, and the server whose key is named. The handshake's signature proves that they hold the key.
#[derive(Debug)]
struct KeyVerifier(WebPkiSupportedAlgorithms);

macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            rustls::crypto::verify_tls12_signature(message, certificate, signed, &self.0)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            rustls::crypto::verify_tls13_signature(message, certificate, signed, &self.0)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ECDSA_NISTP256_SHA256]
        }
    };
}

impl ServerCertVerifier for KeyVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_named = id_of(certificate).is_some_and(|id| id == id_in(&name.to_str()));
        is_named
            .then(ServerCertVerified::assertion)
            .ok_or(CertificateError::NotValidForName.into())
    }

    signature_checks!();
}

impl ClientCertVerifier for KeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        let (certificate, key) = Identity::generate().unwrap();
        Identity::new(&certificate, &key).unwrap()
    }

    async fn handshake(
        client: &Identity,
        server: &Identity,
        expected: &str,
    ) -> (io::Result<Stream>, io::Result<(Stream, Caller)>) {
        let (near, far) = tokio::net::UnixStream::pair().unwrap();
        tokio::join!(
            client.connect(expected, Socket::Unix(near)),
            server.accept(Socket::Unix(far))
        )
    }

    #[tokio::test]
    async fn a_handshake_names_the_client_and_succeeds_only_with_the_expected_server() {
        let (client, server) = (identity(), identity());
        let (_stream, accepted) = handshake(&client, &server, &server.id).await;
        let caller = accepted.unwrap().1;
        assert_eq!(caller.id, client.id);
        assert_eq!(
            caller.checked_certificate().as_ref(),
            Some(&client.certificate)
        );
        let (connected, accepted) = handshake(&client, &server, &identity().id).await;
        assert_eq!(connected.unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert!(accepted.is_err());
    }

    #[test]
    fn a_certificate_that_could_vouch_for_others_is_refused() {
        type Change = fn(&mut rcgen::CertificateParams);
        let cases: [(Change, bool); 4] = [
            (|_| {}, true),
            (
                |params| params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained),
                false,
            ),
            (
                |params| {
                    params
                        .distinguished_name
                        .push(rcgen::DnType::CommonName, "other");
                },
                false,
            ),
            (
                |params| {
                    params
                        .subject_alt_names
                        .push(rcgen::SanType::DnsName("other".try_into().unwrap()));
                },
                false,
            ),
        ];
        for (change, is_accepted) in cases {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
            let id = id_of_key(key.public_key_raw());
            let mut params = rcgen::CertificateParams::new(names_of(&id)).unwrap();
            params
                .distinguished_name
                .push(rcgen::DnType::CommonName, id.clone());
            change(&mut params);
            let certificate = params.self_signed(&key).unwrap().der().clone();
            assert_eq!(
                Caller { id, certificate }.checked_certificate().is_some(),
                is_accepted
            );
        }
    }
}
