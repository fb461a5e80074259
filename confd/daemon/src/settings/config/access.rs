//! Backend-specific flags, and the construction of each backend from flags and `confd.toml`. Flags of a backend that is
//! not in use are rejected, because they suggest that the user expects keys from another source.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use confd_backends::redis::Certificates;
use confd_backends::{Consul, Login, Redis, Vault, ZooKeeper};
use confd_decide::resource::Layer;
use http_client::TlsFiles;
use store_client::access::login;
use transport::dial::Target;

use super::{Args, BackendKind, Config, ConfigError, File, flag_or_file, redis_address};

/// Where a pod finds the token of its service account (Kubernetes documentation, "Service accounts").
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// Secrets are at most 10 s stale, and 100 secrets cost 10 requests per second.
const POLL_DEFAULT: Duration = Duration::from_secs(10);
/// The supported backends.
pub(super) const BACKENDS: &[&str] = &[
    "store",
    "etcd",
    "etcdv3",
    "consul",
    "redis",
    "vault",
    "zookeeper",
    "file",
    "env",
];
/// The backends that connect to servers.
pub(super) const WITH_SERVERS: &[&str] = &[
    "store",
    "etcd",
    "etcdv3",
    "consul",
    "redis",
    "vault",
    "zookeeper",
];
/// Unsupported backends of confd and its fork, each with a hint.
const UNSUPPORTED: &[(&str, &str)] = &[
    (
        "rancher",
        "its metadata service was part of Rancher 1, which is discontinued",
    ),
    (
        "dynamodb",
        "export the keys with aws dynamodb scan and use --backend file",
    ),
    (
        "ssm",
        "export the keys with aws ssm get-parameters-by-path and use --backend file",
    ),
    (
        "acm",
        "export the certificate with aws acm export-certificate and use --backend file",
    ),
    (
        "secretsmanager",
        "export the secrets with aws secretsmanager and use --backend file",
    ),
    (
        "imds",
        "write the instance metadata to a file and use --backend file",
    ),
];

/// Backend-specific flags.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Access {
    /// Token for Consul or Vault [default: CONSUL_HTTP_TOKEN or VAULT_TOKEN]
    #[arg(
        long,
        value_name = "TEXT",
        env = "CONFD_AUTH_TOKEN",
        hide_env_values = true
    )]
    pub auth_token: Option<String>,
    /// Vault auth method: token, app-role, app-id, userpass, github, kubernetes or cert [default: token if there is
    /// one]
    #[arg(long, value_name = "NAME", env = "CONFD_AUTH_TYPE")]
    pub auth_type: Option<String>,
    /// With auth type app-id: the application ID
    #[arg(long, value_name = "TEXT", env = "CONFD_APP_ID")]
    pub app_id: Option<String>,
    /// With auth type app-id: the user ID
    #[arg(
        long,
        value_name = "TEXT",
        env = "CONFD_USER_ID",
        hide_env_values = true
    )]
    pub user_id: Option<String>,
    /// With auth types app-role and kubernetes: the role
    #[arg(long, value_name = "TEXT", env = "CONFD_ROLE_ID")]
    pub role_id: Option<String>,
    /// With auth type app-role: the role's secret
    #[arg(
        long,
        value_name = "TEXT",
        env = "CONFD_SECRET_ID",
        hide_env_values = true
    )]
    pub secret_id: Option<String>,
    /// Where the auth type is mounted in Vault [default: the type's name]
    #[arg(long, value_name = "PATH", env = "CONFD_PATH")]
    pub path: Option<String>,
    /// Path separator in Redis keys [default: /]
    #[arg(long, value_name = "TEXT", env = "CONFD_SEPARATOR")]
    pub separator: Option<String>,
    /// Poll interval for Vault and other backends without change notifications [default: 10s]
    #[arg(long, value_name = "TIME", env = "CONFD_POLL_INTERVAL")]
    pub poll_interval: Option<String>,
    /// Treat the keys visible in Consul, Vault or files as complete, even if missing permissions or an empty file may
    /// hide some
    #[arg(long, env = "CONFD_ACCEPT_PARTIAL")]
    pub accept_partial: bool,
    /// Discover the servers through this domain's SRV records instead of --node: _etcd-client-ssl._tcp,
    /// _etcd-client._tcp or, as in confd, _<backend>._tcp
    #[arg(long, value_name = "DOMAIN", env = "CONFD_SRV_DOMAIN")]
    pub srv_domain: Option<String>,
    /// Full name of the SRV record; overrides --srv-domain
    #[arg(long, value_name = "NAME", env = "CONFD_SRV_RECORD")]
    pub srv_record: Option<String>,
    /// Name server for SRV lookups [default: the system's]
    #[arg(long, value_name = "ADDRESS:PORT", env = "CONFD_SRV_SERVER")]
    pub srv_server: Option<SocketAddr>,
    /// Endpoints in the variable of etcdctl 2; used if no node is set, as in confd
    #[arg(long, value_name = "URLS", env = "ETCDCTL_PEERS", hide = true)]
    pub etcdctl_peers: Option<String>,
    /// The name of --listen in confd's fork
    #[arg(long, value_name = "ADDRESS", env = "CONFD_METRICS_ADDR", hide = true)]
    pub metrics_addr: Option<String>,
    /// The mock data file of confd's fork; not supported
    #[arg(long, value_name = "FILE", hide = true)]
    pub mock_data: Option<PathBuf>,
    /// Table of the dynamodb backend; not supported
    #[arg(long, value_name = "NAME", hide = true)]
    pub table: Option<String>,
}

pub(super) fn fault(backend: &str, message: impl Into<String>, hint: &str) -> ConfigError {
    ConfigError::Backend {
        backend: backend.to_owned(),
        message: message.into(),
        hint: (!hint.is_empty()).then(|| hint.to_owned()),
    }
}

/// Rejects an unknown or unsupported backend.
pub(super) fn reject_unknown(name: &str) -> Result<(), ConfigError> {
    if BACKENDS.contains(&name) {
        return Ok(());
    }
    let known = || format!("known: {}", BACKENDS.join(", "));
    Err(match UNSUPPORTED.iter().find(|(other, _)| *other == name) {
        Some((_, alternative)) => fault(name, "is not supported", alternative),
        None => match syntax::spelling::nearest(name, BACKENDS.iter().copied()) {
            Some(suggestion) => fault(
                name,
                "is not known",
                &format!("did you mean {suggestion:?}?"),
            ),
            None => fault(name, "is not known", &known()),
        },
    })
}

impl Access {
    /// Rejects flags that do not apply to this backend and that are errors even when running as `confd`.
    pub(super) fn reject_inapplicable(&self, backend: &str) -> Result<(), ConfigError> {
        if self.mock_data.is_some() {
            return Err(fault(
                backend,
                "--mock-data is not supported",
                "use confd test to render fixtures, or --backend file --file FILE to read keys from JSON or YAML",
            ));
        }
        let filtering_backends = ["consul", "vault", "file"];
        if self.accept_partial && !filtering_backends.contains(&backend) {
            return Err(fault(
                backend,
                "--accept-partial does not apply",
                "this backend never returns partial results; the flag belongs to --backend consul, vault or file",
            ));
        }
        Ok(())
    }

    /// Rejects flags that belong to another backend.
    pub(super) fn reject_other_backend_flags(&self, backend: &str) -> Result<(), ConfigError> {
        let vault_flags = [
            ("--auth-type", &self.auth_type),
            ("--app-id", &self.app_id),
            ("--user-id", &self.user_id),
            ("--role-id", &self.role_id),
            ("--secret-id", &self.secret_id),
            ("--path", &self.path),
        ];
        let exclusive_flags = vault_flags.map(|(flag, value)| (flag, value, &["vault"][..]));
        let shared_flags = [
            ("--auth-token", &self.auth_token, &["vault", "consul"][..]),
            ("--separator", &self.separator, &["redis"][..]),
            (
                "--poll-interval",
                &self.poll_interval,
                &["vault", "redis", "zookeeper"][..],
            ),
            ("--srv-domain", &self.srv_domain, WITH_SERVERS),
            ("--srv-record", &self.srv_record, WITH_SERVERS),
            ("--table", &self.table, &["dynamodb"][..]),
        ];
        let given = exclusive_flags
            .iter()
            .chain(&shared_flags)
            .find(|(_, value, backends)| value.is_some() && !backends.contains(&backend));
        match given {
            Some((flag, _, backends)) => Err(fault(
                backend,
                format!("{flag} does not apply"),
                &format!("the flag belongs to --backend {}", backends.join(" or ")),
            )),
            None => Ok(()),
        }
    }
}

/// The backends that `confd.toml` names for resources.
pub(super) fn layers(file: &File) -> Result<BTreeMap<String, BackendKind>, ConfigError> {
    let named = file.backends()?.into_iter();
    named
        .map(|(name, table)| Ok((name, Args::default().backend(&table)?)))
        .collect()
}

impl Config {
    /// Resolves a backend that a resource names or defines inline. Fails if the name is unknown or the settings are
    /// invalid.
    pub fn layer(&self, layer: &Layer) -> Result<BackendKind, ConfigError> {
        let settings = match layer {
            Layer::Named(name) => {
                return self.layers.get(name).cloned().ok_or_else(|| {
                    let known: Vec<&str> = self.layers.keys().map(String::as_str).collect();
                    let known = known.join(", ");
                    let hint = format!("known: {known}; define others as [backends.NAME]");
                    fault(name, "is not defined in confd.toml", &hint)
                });
            }
            Layer::Inline(settings) => settings,
        };
        Args::default().backend(&inline_settings(settings)?)
    }

    /// One warning for each setting of a resource's inline backend that has no effect.
    pub fn inline_warnings(&self, layer: &Layer) -> Vec<String> {
        match layer {
            Layer::Inline(settings) => inline_settings(settings)
                .and_then(|file| file.notes())
                .unwrap_or_default(),
            Layer::Named(_) => Vec::new(),
        }
    }
}

/// Parses the inline backend settings of a resource.
fn inline_settings(
    settings: &serde_json::Map<String, serde_json::Value>,
) -> Result<File, ConfigError> {
    let table = toml::Table::try_from(settings)
        .map_err(|error| fault("of the resource", error.to_string(), ""))?;
    File::for_backend("backend of the resource".to_owned(), table)
}

impl Args {
    fn nodes(&self, file: &File, default: &str) -> Result<Vec<String>, ConfigError> {
        let listed = match file.list("endpoints")? {
            Some(nodes) => Some(nodes),
            None => file.list("nodes")?,
        };
        let nodes = flag_or_file(&self.connection.endpoint_list(), listed).unwrap_or_default();
        let nodes: Vec<String> = nodes
            .split(',')
            .map(|node| node.trim().to_owned())
            .filter(|node| !node.is_empty())
            .collect();
        Ok(match nodes.is_empty() {
            true => vec![default.to_owned()],
            false => nodes,
        })
    }

    /// Whether the backend is `etcd`, by name or as the original's default.
    pub(super) fn is_etcd(&self, file: &File) -> Result<bool, ConfigError> {
        let backend = flag_or_file(&self.backend, file.text("backend")?);
        Ok(backend.is_none_or(|backend| backend == "etcd"))
    }

    /// The endpoints from `ETCDCTL_PEERS`, which apply only to the etcd backend.
    pub(super) fn peers(&self, file: &File) -> Result<Option<String>, ConfigError> {
        let is_etcd = self.is_etcd(file)?;
        let peers = self.access.etcdctl_peers.clone();
        Ok(peers.filter(|peers| is_etcd && !peers.is_empty()))
    }

    pub(super) fn file_of(
        &self,
        given: &Option<PathBuf>,
        file: &File,
        key: &str,
    ) -> Result<Option<PathBuf>, ConfigError> {
        Ok(match given {
            Some(path) => Some(path.clone()),
            None => file
                .text(key)?
                .filter(|path| !path.is_empty())
                .map(PathBuf::from),
        })
    }

    /// Warnings for flags that the original ignores. They are errors unless muster was started as `confd`.
    pub(super) fn ignored(&self, file: &File) -> Vec<String> {
        if !self.as_original {
            return Vec::new();
        }
        let backend = flag_or_file(&self.backend, file.text("backend").ok().flatten());
        let backend = backend.as_deref().unwrap_or("store");
        let foreign = self.access.reject_other_backend_flags(backend).err();
        // For Redis, the original takes the password from `-client-key`, so a key alone is valid.
        let unpaired = self.pair(file).err().filter(|_| backend != "redis");
        let errors = foreign.into_iter().chain(unpaired);
        errors
            .map(|error| format!("{error}; it has no effect"))
            .collect()
    }

    /// The client certificate and its key, which must be set together.
    pub(super) fn identity(&self, file: &File) -> Result<Option<(PathBuf, PathBuf)>, ConfigError> {
        match self.pair(file) {
            Err(ConfigError::Value { .. }) if self.as_original => Ok(None),
            pair => pair,
        }
    }

    fn pair(&self, file: &File) -> Result<Option<(PathBuf, PathBuf)>, ConfigError> {
        let cert = self.file_of(&self.connection.cert, file, "client_cert")?;
        let key = self.file_of(&self.connection.key, file, "client_key")?;
        match (cert, key) {
            (Some(cert), Some(key)) => Ok(Some((cert, key))),
            (None, None) => Ok(None),
            (Some(path), None) => Err(ConfigError::Value {
                option: "--cert",
                value: path.display().to_string(),
                problem: "requires --key",
            }),
            (None, Some(path)) => Err(ConfigError::Value {
                option: "--key",
                value: path.display().to_string(),
                problem: "requires --cert",
            }),
        }
    }

    fn tls_files(&self, file: &File) -> Result<TlsFiles, ConfigError> {
        Ok(TlsFiles {
            ca_file: self.file_of(&self.connection.cacert, file, "client_cakeys")?,
            identity: self.identity(file)?,
        })
    }

    /// The user and password, from two settings or from `NAME:PASSWORD`.
    pub(super) fn user(&self, file: &File) -> Result<Option<(String, String)>, ConfigError> {
        let user = flag_or_file(&self.connection.user, file.text("username")?)
            .filter(|user| !user.is_empty());
        // `--user NAME:PASSWORD` wins over the file, like every flag.
        let password = match &self.connection.user {
            Some(user) if user.contains(':') => self.connection.password.clone(),
            _ => flag_or_file(&self.connection.password, file.text("password")?),
        };
        Ok(user.map(|user| login(&user, password.as_deref()).unwrap_or((user, String::new()))))
    }

    fn targets(&self, file: &File, backend: &str, port: u16) -> Result<Vec<Target>, ConfigError> {
        let scheme =
            flag_or_file(&self.scheme, file.text("scheme")?).unwrap_or_else(|| "http".to_owned());
        let nodes = self.nodes(file, &format!("127.0.0.1:{port}"))?;
        let targets = nodes
            .iter()
            .map(|node| http_client::target(node, &scheme, port))
            .collect::<Result<_, _>>();
        targets.map_err(|error| {
            let hint =
                format!("write it like 127.0.0.1:{port} or https://{backend}.example:{port}");
            fault(backend, error.to_string(), &hint)
        })
    }

    fn poll_interval(&self, file: &File) -> Result<Duration, ConfigError> {
        let Some(text) = flag_or_file(&self.access.poll_interval, file.duration("poll_interval")?)
        else {
            // A short `--interval` asks for files to follow that quickly, so poll at least as often.
            let interval = flag_or_file(&self.interval, file.duration("interval")?);
            let interval = interval.and_then(|text| syntax::duration::parse_setting(&text));
            let interval = interval.filter(|time| !time.is_zero());
            return Ok(interval.map_or(POLL_DEFAULT, |time| time.min(POLL_DEFAULT)));
        };
        match syntax::duration::parse_setting(&text).filter(|time| !time.is_zero()) {
            Some(time) => Ok(time),
            None => Err(ConfigError::Value {
                option: "--poll-interval",
                value: text,
                problem: "is not a positive duration",
            }),
        }
    }

    pub(super) fn accepts_partial(&self, file: &File) -> Result<bool, ConfigError> {
        Ok(self.access.accept_partial || file.flag("accept_partial")?)
    }

    pub(super) fn consul(&self, file: &File) -> Result<Consul, ConfigError> {
        let token = flag_or_file(&self.access.auth_token, file.text("auth_token")?);
        Ok(Consul {
            servers: self.targets(file, "consul", 8500)?,
            tls: self.tls_files(file)?,
            token: token.or_else(|| std::env::var("CONSUL_HTTP_TOKEN").ok()),
            user: self.user(file)?,
            accept_partial: self.accepts_partial(file)?,
        })
    }

    pub(super) fn zookeeper(&self, file: &File) -> Result<ZooKeeper, ConfigError> {
        if self.tls_files(file)? != TlsFiles::default() {
            return Err(fault(
                "zookeeper",
                "TLS is not supported",
                "remove the certificate settings; stunnel or a local proxy can provide TLS",
            ));
        }
        let nodes = self.nodes(file, "127.0.0.1:2181")?;
        let named = nodes.iter().find(|node| node.contains("://"));
        if let Some(node) = named {
            return Err(fault(
                "zookeeper",
                format!("{node:?} is not a valid host:port"),
                "write it like zk1:2181, without a scheme",
            ));
        }
        Ok(ZooKeeper {
            servers: nodes.join(","),
            user: self.user(file)?,
            poll_interval: self.poll_interval(file)?,
        })
    }

    pub(super) fn redis(&self, file: &File) -> Result<Redis, ConfigError> {
        let key = self.file_of(&self.connection.key, file, "client_key")?;
        let cert = self.file_of(&self.connection.cert, file, "client_cert")?;
        let password = flag_or_file(&self.connection.password, file.text("password")?);
        let user = self.user(file)?;
        // The original takes the password from `-client-key`.
        let (password, identity) = match (key, cert) {
            (Some(key), None) => (password.or_else(|| Some(key.display().to_string())), None),
            (None, None) => (password, None),
            _ => (password, self.identity(file)?),
        };
        let password = user
            .as_ref()
            .map(|(_, own)| own.clone())
            .filter(|own| !own.is_empty())
            .or(password);
        let ca = self.file_of(&self.connection.cacert, file, "client_cakeys")?;
        let certificates = Certificates { ca, identity };
        let client = |node: &String| {
            let info = redis_address::server(node)?;
            let mut settings = info.redis_settings().clone();
            if let Some(password) = &password {
                settings = settings.set_password(password);
            }
            if let Some((name, _)) = &user {
                settings = settings.set_username(name);
            }
            let info = info.set_redis_settings(settings);
            let client = certificates.client(info);
            client.map_err(|error| fault("redis", format!("{node:?}: {error}"), ""))
        };
        let nodes = self.nodes(file, "127.0.0.1:6379")?;
        Ok(Redis {
            servers: nodes.iter().map(client).collect::<Result<_, _>>()?,
            certificates,
            separator: flag_or_file(&self.access.separator, file.text("separator")?)
                .unwrap_or_default(),
            poll_interval: self.poll_interval(file)?,
        })
    }

    pub(super) fn vault(&self, file: &File) -> Result<Vault, ConfigError> {
        Ok(Vault {
            state_dir: None,
            servers: self.targets(file, "vault", 8200)?,
            tls: self.tls_files(file)?,
            login: self.login(file)?,
            mount: flag_or_file(&self.access.path, file.text("path")?)
                .filter(|path| !path.is_empty()),
            // The variable that Vault's own clients read.
            namespace: std::env::var("VAULT_NAMESPACE")
                .ok()
                .filter(|name| !name.is_empty()),
            poll_interval: self.poll_interval(file)?,
            accept_partial: self.accepts_partial(file)?,
        })
    }

    fn login(&self, file: &File) -> Result<Login, ConfigError> {
        let access = &self.access;
        let given = |flag: &Option<String>, key: &str| {
            Ok::<_, ConfigError>(
                flag_or_file(flag, file.text(key)?).filter(|text| !text.is_empty()),
            )
        };
        let needed = |flag: &Option<String>, key: &str| {
            given(flag, key)?.ok_or_else(|| {
                let name = key.replace('_', "-");
                fault("vault", format!("this auth type needs --{name}"), "")
            })
        };
        let token = given(&access.auth_token, "auth_token")?;
        let token = token.or_else(|| std::env::var("VAULT_TOKEN").ok());
        let kind = given(&access.auth_type, "auth_type")?;
        Ok(match kind.as_deref() {
            None | Some("token") => Login::Token(token.ok_or_else(|| {
                fault(
                    "vault",
                    "no token is configured",
                    "set --auth-token or VAULT_TOKEN, or choose another --auth-type",
                )
            })?),
            Some("app-role" | "approle") => Login::AppRole {
                role_id: needed(&access.role_id, "role_id")?,
                secret_id: given(&access.secret_id, "secret_id")?,
            },
            Some("app-id") => Login::AppId {
                app_id: needed(&access.app_id, "app_id")?,
                user_id: needed(&access.user_id, "user_id")?,
            },
            Some("userpass") => match self.user(file)? {
                Some((name, password)) => Login::UserPass { name, password },
                None => {
                    let hint = "set --username and --password";
                    return Err(fault("vault", "auth type userpass needs a user", hint));
                }
            },
            Some("github") => Login::GitHub(
                token.ok_or_else(|| fault("vault", "auth type github needs --auth-token", ""))?,
            ),
            Some("kubernetes") => Login::Kubernetes {
                role: needed(&access.role_id, "role_id")?,
                token: SERVICE_ACCOUNT.into(),
            },
            Some("cert") => Login::Certificate,
            Some(other) => {
                return Err(fault(
                    "vault",
                    format!("auth type {other:?} is not known"),
                    "known: token, app-role, app-id, userpass, github, kubernetes, cert",
                ));
            }
        })
    }
}

#[cfg(test)]
#[path = "access_tests.rs"]
mod tests;
