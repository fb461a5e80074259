//! The TLS flags and their validation.
//!
//! Client and peer listeners have nearly the same flags. A combination that would be less secure than requested is
//! rejected.

use std::path::{Path, PathBuf};

use clap::Args;
use transport::tls::{Allowed, CertificateFiles, Policy, SelfSigned, Settings};

use super::address::Address;
use super::args::go_bool;
use super::error::ConfigError;

/// TLS flags. As in etcd, an empty value means unset.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Security")]
pub struct SecurityArgs {
    /// Server certificate and chain for client connections (PEM)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub cert_file: String,

    /// Private key for --cert-file (PEM)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub key_file: String,

    /// Require client certificates signed by one of these CAs (PEM)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub trusted_ca_file: String,

    /// Require client certificates. With authentication enabled, the common name is the user
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool)]
    pub client_cert_auth: bool,

    /// Revocation list for client certificates (PEM or DER)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub client_crl_file: String,

    /// Comma-separated hosts; a client certificate must be valid for one of them
    #[arg(
        long,
        value_name = "HOSTS",
        default_value = "",
        hide_default_value = true
    )]
    pub client_cert_allowed_hostname: String,

    /// Use a self-signed certificate for client connections if none is given. Clients cannot verify it
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool)]
    pub auto_tls: bool,

    /// Certificate and chain for peer connections (PEM)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub peer_cert_file: String,

    /// Private key for --peer-cert-file (PEM)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub peer_key_file: String,

    /// Separate certificate for outgoing peer connections (PEM)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub peer_client_cert_file: String,

    /// Private key for --peer-client-cert-file (PEM)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub peer_client_key_file: String,

    /// Require peer certificates signed by one of these CAs (PEM)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub peer_trusted_ca_file: String,

    /// Require a certificate from connecting peers
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool)]
    pub peer_client_cert_auth: bool,

    /// Revocation list for peer certificates (PEM or DER)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "",
        hide_default_value = true
    )]
    pub peer_crl_file: String,

    /// Comma-separated common names; a peer certificate must have one of them
    #[arg(
        long,
        value_name = "NAMES",
        default_value = "",
        hide_default_value = true
    )]
    pub peer_cert_allowed_cn: String,

    /// Comma-separated hosts; a peer certificate must be valid for one of them
    #[arg(
        long,
        value_name = "HOSTS",
        default_value = "",
        hide_default_value = true
    )]
    pub peer_cert_allowed_hostname: String,

    /// Use a self-signed certificate for peer connections if none is given, and do not verify peers
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool)]
    pub peer_auto_tls: bool,

    /// Do not check that a peer's certificate matches the address it connects from
    #[arg(long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool)]
    pub peer_skip_client_san_verification: bool,

    /// Validity of self-signed certificates, in years. They are renewed before they expire
    #[arg(long, value_name = "YEARS", default_value_t = 1)]
    pub self_signed_cert_validity: u32,

    /// Comma-separated TLS 1.2 cipher suites, by their Go names [default: all secure suites]
    #[arg(
        long,
        value_name = "NAMES",
        default_value = "",
        hide_default_value = true
    )]
    pub cipher_suites: String,

    /// Minimum TLS version: TLS1.2 or TLS1.3
    #[arg(long, value_name = "VERSION", default_value = "TLS1.2")]
    pub tls_min_version: String,

    /// Maximum TLS version: TLS1.2 or TLS1.3 [default: the highest]
    #[arg(
        long,
        value_name = "VERSION",
        default_value = "",
        hide_default_value = true
    )]
    pub tls_max_version: String,
}

/// TLS configuration of either the client or the peer listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    pub settings: Settings,
    /// The self-signed certificate to generate, if any.
    pub self_signed: Option<SelfSigned>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Security {
    pub(super) client: Option<Tls>,
    pub(super) peer: Option<Tls>,
    pub(super) warnings: Vec<String>,
}

/// The TLS flags of either the client or the peer listeners.
struct Ports<'a> {
    /// Prefix of the flag names.
    prefix: &'static str,
    /// The main listen flag, for messages.
    listen_flag: &'static str,
    /// The listen addresses, each with its flag.
    listen: &'a [(&'static str, Address)],
    advertised: Vec<Address>,
    certificate: &'a str,
    key: &'a str,
    client_certificate: &'a str,
    client_key: &'a str,
    authorities: &'a str,
    client_cert_auth: bool,
    /// Name of the CRL flag, which does not follow the prefix rule.
    crl_flag: &'static str,
    crl: &'a str,
    allowed_names: &'a str,
    allowed_hosts: &'a str,
    auto: bool,
    skip_address_check: bool,
    /// Whether the settings also apply to outgoing connections.
    outbound: bool,
    /// Folder for the self-signed certificate.
    fixtures: PathBuf,
}

impl SecurityArgs {
    /// Validates the flags against the listen and advertised addresses.
    pub(super) fn validate(
        &self,
        data_dir: &Path,
        clients: (&[(&'static str, Address)], Vec<Address>),
        peers: (&[(&'static str, Address)], Vec<Address>),
        members_secure: bool,
    ) -> Result<Security, ConfigError> {
        if self.self_signed_cert_validity == 0 {
            return Err(ConfigError::Zero {
                flag: "self-signed-cert-validity",
            });
        }
        let policy = Policy::new(
            &self.tls_min_version,
            &self.tls_max_version,
            &split_list(&self.cipher_suites),
        );
        let policy = policy.map_err(|source| ConfigError::Tls {
            flag: "tls-min-version, --tls-max-version and --cipher-suites",
            source,
        })?;
        let mut security = Security::default();
        let fixtures = data_dir.join("fixtures");
        let client = Ports {
            prefix: "",
            listen_flag: "listen-client-urls",
            listen: clients.0,
            advertised: clients.1,
            certificate: &self.cert_file,
            key: &self.key_file,
            client_certificate: "",
            client_key: "",
            authorities: &self.trusted_ca_file,
            client_cert_auth: self.client_cert_auth,
            crl_flag: "client-crl-file",
            crl: &self.client_crl_file,
            allowed_names: "",
            allowed_hosts: &self.client_cert_allowed_hostname,
            auto: self.auto_tls,
            skip_address_check: true,
            outbound: false,
            fixtures: fixtures.join("client"),
        };
        let peer = Ports {
            prefix: "peer-",
            listen_flag: "listen-peer-urls",
            listen: peers.0,
            advertised: peers.1,
            certificate: &self.peer_cert_file,
            key: &self.peer_key_file,
            client_certificate: &self.peer_client_cert_file,
            client_key: &self.peer_client_key_file,
            authorities: &self.peer_trusted_ca_file,
            client_cert_auth: self.peer_client_cert_auth,
            crl_flag: "peer-crl-file",
            crl: &self.peer_crl_file,
            allowed_names: &self.peer_cert_allowed_cn,
            allowed_hosts: &self.peer_cert_allowed_hostname,
            auto: self.peer_auto_tls,
            skip_address_check: self.peer_skip_client_san_verification,
            outbound: true,
            fixtures: fixtures.join("peer"),
        };
        security.client = client.tls(self, &policy, false, &mut security.warnings)?;
        security.peer = peer.tls(self, &policy, members_secure, &mut security.warnings)?;
        Ok(security)
    }
}

impl Ports<'_> {
    /// Returns `None` if TLS is unused. `needed` means that a peer URL requires TLS.
    fn tls(
        &self,
        args: &SecurityArgs,
        policy: &Policy,
        needed: bool,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Tls>, ConfigError> {
        let prefix = self.prefix;
        let (cert_flag, key_flag) = (format!("{prefix}cert-file"), format!("{prefix}key-file"));
        let explicit = pair((&cert_flag, self.certificate), (&key_flag, self.key))?;
        let client_certificate = pair(
            ("peer-client-cert-file", self.client_certificate),
            ("peer-client-key-file", self.client_key),
        )?;
        let authorities = path(self.authorities);
        let allowed = self.allowed()?;
        self.check_authority(&allowed, authorities.is_some())?;
        let secure = self.listen.iter().find(|(_, url)| url.scheme.is_secure());
        let self_signed = self.self_signed(args, explicit.is_some(), secure.is_some(), warnings);
        if let (Some((flag, url)), None, None) = (secure, &explicit, &self_signed) {
            return Err(ConfigError::CertificateMissing {
                flag,
                url: url.to_string(),
                ports: prefix,
            });
        }
        if let Some((_, plain)) = self.listen.iter().find(|(_, url)| !url.scheme.is_secure()) {
            if explicit.is_some() {
                warnings.push(format!(
                    "{plain} does not use TLS: --{cert_flag} and --{key_flag} are ignored for it"
                ));
            }
            if authorities.is_some() {
                warnings.push(format!(
                    "{plain} does not use TLS: client certificates are not required on it"
                ));
            }
        }
        if explicit.is_none() && self_signed.is_none() && authorities.is_none() && !needed {
            return Ok(None);
        }
        let trust_all = self_signed.is_some() && authorities.is_none();
        let settings = Settings {
            certificate: explicit.or_else(|| self_signed.as_ref().map(SelfSigned::files)),
            client_certificate,
            authorities,
            revoked: path(self.crl),
            allowed,
            skip_address_check: self.skip_address_check,
            trust_all,
            outbound: self.outbound,
            policy: policy.clone(),
        };
        Ok(Some(Tls {
            settings,
            self_signed,
        }))
    }

    fn allowed(&self) -> Result<Allowed, ConfigError> {
        let (names, hosts) = (
            split_list(self.allowed_names),
            split_list(self.allowed_hosts),
        );
        match (names.is_empty(), hosts.is_empty()) {
            (true, true) => Ok(Allowed::All),
            (false, true) => Ok(Allowed::CommonNames(names)),
            (true, false) => Ok(Allowed::Hosts(hosts)),
            (false, false) => Err(ConfigError::Conflict {
                one: "peer-cert-allowed-cn".into(),
                other: "peer-cert-allowed-hostname".into(),
            }),
        }
    }

    /// Rejects certificate checks without a trusted CA, since no certificate would be requested.
    fn check_authority(&self, allowed: &Allowed, explicit: bool) -> Result<(), ConfigError> {
        if explicit {
            return Ok(());
        }
        let prefix = self.prefix;
        let flag = if self.client_cert_auth {
            match prefix {
                "" => "client-cert-auth".to_owned(),
                prefix => format!("{prefix}client-cert-auth"),
            }
        } else if !self.crl.is_empty() {
            self.crl_flag.to_owned()
        } else {
            match allowed {
                Allowed::All => return Ok(()),
                Allowed::CommonNames(_) => format!("{prefix}cert-allowed-cn"),
                Allowed::Hosts(_) if prefix.is_empty() => "client-cert-allowed-hostname".to_owned(),
                Allowed::Hosts(_) => format!("{prefix}cert-allowed-hostname"),
            }
        };
        Err(ConfigError::Requires {
            flag,
            needs: format!("{prefix}trusted-ca-file"),
        })
    }

    /// Describes the self-signed certificate, if auto TLS is enabled and needed.
    fn self_signed(
        &self,
        args: &SecurityArgs,
        explicit: bool,
        secure: bool,
        warnings: &mut Vec<String>,
    ) -> Option<SelfSigned> {
        if !self.auto {
            return None;
        }
        let prefix = self.prefix;
        if explicit {
            warnings.push(format!(
                "--{prefix}auto-tls is ignored: a certificate is configured"
            ));
            return None;
        }
        if !secure {
            warnings.push(format!(
                "--{prefix}auto-tls is ignored: no URL of --{} begins with https:// or unixs://",
                self.listen_flag
            ));
            return None;
        }
        let listen = self.listen.iter().map(|(_, url)| url);
        let urls = listen.chain(&self.advertised);
        let mut hosts: Vec<String> = urls
            .map(|url| match url.file() {
                Some(_) => "localhost".to_owned(),
                None => url.host.clone(),
            })
            .collect();
        hosts.sort_unstable();
        hosts.dedup();
        Some(SelfSigned {
            folder: self.fixtures.clone(),
            hosts,
            years: args.self_signed_cert_validity,
            as_client: self.outbound,
        })
    }
}

fn path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| PathBuf::from(text))
}

fn split_list(list: &str) -> Vec<String> {
    let items = list.split(',').map(str::trim);
    items
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

/// A certificate and its key: both or neither.
fn pair(
    (cert_flag, certificate): (&str, &str),
    (key_flag, key): (&str, &str),
) -> Result<Option<CertificateFiles>, ConfigError> {
    match (path(certificate), path(key)) {
        (None, None) => Ok(None),
        (Some(certificate), Some(key)) => Ok(Some(CertificateFiles { certificate, key })),
        (Some(_), None) => Err(ConfigError::Requires {
            flag: cert_flag.to_owned(),
            needs: key_flag.to_owned(),
        }),
        (None, Some(_)) => Err(ConfigError::Requires {
            flag: key_flag.to_owned(),
            needs: cert_flag.to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Config;
    use super::super::args::Args;
    use super::*;

    fn config(flags: &[&str]) -> Result<Config, ConfigError> {
        let line = std::iter::once("muster store").chain(flags.iter().copied());
        Config::validate(<Args as clap::Parser>::try_parse_from(line).unwrap())
    }

    const HTTPS: &str = "--listen-client-urls=https://127.0.0.1:0";
    const CERT: &str = "--cert-file=c.pem";
    const KEY: &str = "--key-file=k.pem";

    #[test]
    fn tls_flags_are_applied() {
        let tls = config(&[
            HTTPS,
            CERT,
            KEY,
            "--trusted-ca-file=ca.pem",
            "--client-cert-auth",
        ]);
        let tls = tls.unwrap().client_tls.unwrap();
        let own = tls.settings.certificate.clone().unwrap();
        assert_eq!(own.certificate, Path::new("c.pem"));
        assert_eq!(own.key, Path::new("k.pem"));
        assert!(tls.settings.requires_certificate());
        assert!(!tls.settings.outbound && tls.self_signed.is_none());
        assert!(config(&[]).unwrap().client_tls.is_none());
    }

    #[test]
    fn a_self_signed_certificate_covers_the_listen_and_advertised_hosts() {
        let config = config(&[
            "--data-dir=d",
            "--auto-tls",
            "--listen-client-urls=https://127.0.0.1:1,unixs://s",
            "--advertise-client-urls=https://name:1",
        ]);
        let own = config.unwrap().client_tls.unwrap().self_signed.unwrap();
        assert_eq!(own.folder, Path::new("d/fixtures/client"));
        assert_eq!(own.hosts, ["127.0.0.1", "localhost", "name"]);
    }

    #[test]
    fn unused_tls_flags_produce_a_warning() {
        for (flags, expected) in [
            (&[CERT, KEY][..], "does not use TLS: --cert-file"),
            (&["--auto-tls"], "no URL of --listen-client-urls"),
            (
                &[HTTPS, CERT, KEY, "--auto-tls"],
                "a certificate is configured",
            ),
            (&["--trusted-ca-file=c"], "certificates are not required"),
        ] {
            let warnings = config(flags).unwrap().warnings;
            assert!(
                warnings.iter().any(|line| line.contains(expected)),
                "{flags:?}: {warnings:?}"
            );
        }
    }

    #[test]
    fn incomplete_or_unsafe_tls_flags_are_refused() {
        for (flags, expected, hint) in [
            (&[HTTPS][..], "no certificate is given", "--auto-tls"),
            (
                &[HTTPS, CERT],
                "--cert-file is given without --key-file",
                "add --key-file",
            ),
            (
                &[HTTPS, KEY],
                "--key-file is given without --cert-file",
                "add --cert-file",
            ),
            (
                &["--client-cert-auth"],
                "without --trusted-ca-file",
                "--trusted-ca-file",
            ),
            (
                &["--client-crl-file=x"],
                "without --trusted-ca-file",
                "--client-crl-file",
            ),
            (
                &["--peer-client-cert-auth"],
                "without --peer-trusted-ca-file",
                "add",
            ),
            (
                &["--peer-cert-allowed-cn=a"],
                "without --peer-trusted-ca-file",
                "add",
            ),
            (
                &["--peer-cert-allowed-cn=a", "--peer-cert-allowed-hostname=b"],
                "cannot be used together",
                "remove",
            ),
            (
                &["--tls-min-version=TLS1.1"],
                "tls-min-version",
                "TLS1.2, TLS1.3",
            ),
            (&["--cipher-suites=x"], "cipher-suites", "TLS_ECDHE_RSA"),
            (&["--self-signed-cert-validity=0"], "at least 1", "default"),
        ] {
            let error = config(flags).unwrap_err();
            assert!(error.to_string().contains(expected), "{flags:?}: {error}");
            assert!(error.hint().unwrap().contains(hint), "{flags:?}");
        }
    }
}
