//! What single backends take beside their address: the flags of confd's Vault, Redis and DynamoDB, and how each backend is
//! made of them, of the common ones and of `confd.toml`. Flags of a backend that is not the one in use are refused: they
//! are a mistake about where keys come from.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use http_client::TlsFiles;
use store_client::connect;
use store_transport::dial::Target;

use super::{Args, BackendKind, Config, ConfigError, File, or, redis_address};
use crate::backends::redis::Certificates;
use crate::backends::{Consul, Login, Redis, Vault, ZooKeeper};
use crate::decide::resource::Layer;

/// Where a pod finds the token of its service account (Kubernetes documentation, "Service accounts").
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// 10 s: as old a secret may be, and a hundred of them are ten questions a second.
const POLL_DEFAULT: Duration = Duration::from_secs(10);
/// The backends there are.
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
/// Those that have servers.
pub(super) const WITH_SERVERS: &[&str] = &[
    "store",
    "etcd",
    "etcdv3",
    "consul",
    "redis",
    "vault",
    "zookeeper",
];
/// Backends of confd and of its fork that are not here, and what to do instead.
const ELSEWHERE: &[(&str, &str)] = &[
    (
        "rancher",
        "its metadata service belongs to Rancher 1, which has ended",
    ),
    (
        "dynamodb",
        "AWS's services are not spoken to; aws dynamodb scan into a file, and --backend file",
    ),
    (
        "ssm",
        "AWS's services are not spoken to; aws ssm get-parameters-by-path into a file, and --backend file",
    ),
    (
        "acm",
        "AWS's services are not spoken to; aws acm export-certificate into a file, and --backend file",
    ),
    (
        "secretsmanager",
        "AWS's services are not spoken to; aws secretsmanager into a file, and --backend file",
    ),
    (
        "imds",
        "AWS's services are not spoken to; write the metadata into a file, and --backend file",
    ),
];

/// What single backends take.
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
    /// How Vault is logged in to: token, app-role, app-id, userpass, github, kubernetes or cert [default: token if there
    /// is one]
    #[arg(long, value_name = "NAME", env = "CONFD_AUTH_TYPE")]
    pub auth_type: Option<String>,
    /// With auth type app-id: the application
    #[arg(long, value_name = "TEXT", env = "CONFD_APP_ID")]
    pub app_id: Option<String>,
    /// With auth type app-id: who it runs for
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
    /// What stands between the names of a path in keys of Redis [default: /]
    #[arg(long, value_name = "TEXT", env = "CONFD_SEPARATOR")]
    pub separator: Option<String>,
    /// How often Vault is read, and any backend that cannot tell of changes [default: 10s]
    #[arg(long, value_name = "TIME", env = "CONFD_POLL_INTERVAL")]
    pub poll_interval: Option<String>,
    /// Take what Consul, Vault or files show for all keys there are, also where some may be hidden: without rights, or in an
    /// empty file
    #[arg(long, env = "CONFD_ACCEPT_PARTIAL")]
    pub accept_partial: bool,
    /// Domain whose SRV records name the servers, in place of --node: _etcd-client-ssl._tcp, _etcd-client._tcp or, as in confd,
    /// _<backend>._tcp below it
    #[arg(long, value_name = "DOMAIN", env = "CONFD_SRV_DOMAIN")]
    pub srv_domain: Option<String>,
    /// Whole name of such a record; it wins over the domain
    #[arg(long, value_name = "NAME", env = "CONFD_SRV_RECORD")]
    pub srv_record: Option<String>,
    /// Name server to ask for them [default: the system's]
    #[arg(long, value_name = "ADDRESS:PORT", env = "CONFD_SRV_SERVER")]
    pub srv_server: Option<SocketAddr>,
    /// What etcdctl of version 2 takes, and confd without a node
    #[arg(long, value_name = "URLS", env = "ETCDCTL_PEERS", hide = true)]
    pub etcdctl_peers: Option<String>,
    /// The fork's name of --listen
    #[arg(long, value_name = "ADDRESS", env = "CONFD_METRICS_ADDR", hide = true)]
    pub metrics_addr: Option<String>,
    /// The fork's file of keys for a trial, which is not here
    #[arg(long, value_name = "FILE", hide = true)]
    pub mock_data: Option<PathBuf>,
    /// Table of the backend dynamodb, which is not here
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

/// Says why there is no such backend.
pub(super) fn refuse_unknown(name: &str) -> Result<(), ConfigError> {
    if BACKENDS.contains(&name) {
        return Ok(());
    }
    let known = || format!("known: {}", BACKENDS.join(", "));
    Err(match ELSEWHERE.iter().find(|(other, _)| *other == name) {
        Some((_, instead)) => fault(name, "is confd's and not here", instead),
        None => match crate::render::spelling::nearest(name, BACKENDS.iter().copied()) {
            Some(near) => fault(name, "is not known", &format!("did you mean {near:?}?")),
            None => fault(name, "is not known", &known()),
        },
    })
}

impl Access {
    /// Flags without a meaning for this backend that neither of the two confds would take.
    pub(super) fn refuse_unfit(&self, backend: &str) -> Result<(), ConfigError> {
        if self.mock_data.is_some() {
            return Err(fault(
                backend,
                "--mock-data is not for it",
                "confd test renders fixtures; --backend file --file FILE takes keys from a file of JSON or YAML",
            ));
        }
        let may_hide = ["consul", "vault", "file"];
        if self.accept_partial && !may_hide.contains(&backend) {
            return Err(fault(
                backend,
                "--accept-partial is not for it",
                "it shows all keys or refuses; the flag belongs to --backend consul, vault or file",
            ));
        }
        Ok(())
    }

    /// What was given of another backend.
    pub(super) fn refuse_foreign(&self, backend: &str) -> Result<(), ConfigError> {
        let of_vault = [
            ("--auth-type", &self.auth_type),
            ("--app-id", &self.app_id),
            ("--user-id", &self.user_id),
            ("--role-id", &self.role_id),
            ("--secret-id", &self.secret_id),
            ("--path", &self.path),
        ];
        let of_one = of_vault.map(|(flag, value)| (flag, value, &["vault"][..]));
        let of_some = [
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
        let given = of_one
            .iter()
            .chain(&of_some)
            .find(|(_, value, backends)| value.is_some() && !backends.contains(&backend));
        match given {
            Some((flag, _, backends)) => Err(fault(
                backend,
                format!("{flag} is not for it"),
                &format!("it belongs to --backend {}", backends.join(" or ")),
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
    /// The backend that a resource names or describes.
    ///
    /// # Errors
    /// There is none of the name, or it cannot be made of the settings.
    pub fn layer(&self, layer: &Layer) -> Result<BackendKind, ConfigError> {
        let settings = match layer {
            Layer::Named(name) => {
                return self.layers.get(name).cloned().ok_or_else(|| {
                    let known: Vec<&str> = self.layers.keys().map(String::as_str).collect();
                    let known = known.join(", ");
                    let hint = format!("known: {known}; others stand there as [backends.NAME]");
                    fault(name, "is not among those of confd.toml", &hint)
                });
            }
            Layer::Own(settings) => settings,
        };
        Args::default().backend(&own(settings)?)
    }

    /// What has no effect in the settings of a resource's own backend, and why; a line each.
    pub fn notes_on(&self, layer: &Layer) -> Vec<String> {
        match layer {
            Layer::Own(settings) => own(settings)
                .and_then(|file| file.notes())
                .unwrap_or_default(),
            Layer::Named(_) => Vec::new(),
        }
    }
}

/// The settings that a resource has for itself.
fn own(settings: &serde_json::Map<String, serde_json::Value>) -> Result<File, ConfigError> {
    let table = toml::Table::try_from(settings)
        .map_err(|error| fault("of the resource", error.to_string(), ""))?;
    File::of_backend("backend of the resource".to_owned(), table)
}

impl Args {
    fn nodes(&self, file: &File, default: &str) -> Result<Vec<String>, ConfigError> {
        let listed = match file.list("endpoints")? {
            Some(nodes) => Some(nodes),
            None => file.list("nodes")?,
        };
        let nodes = or(&self.endpoints, listed).unwrap_or_default();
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

    /// Whether this is what the original calls its backend etcd, which it has by default.
    pub(super) fn is_etcd(&self, file: &File) -> Result<bool, ConfigError> {
        let backend = or(&self.backend, file.text("backend")?);
        Ok(backend.is_none_or(|backend| backend == "etcd"))
    }

    /// The members that the environment names for it.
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

    /// What the original ignores where it is started under its name; each is an error under ours.
    pub(super) fn ignored(&self, file: &File) -> Vec<String> {
        if !self.as_original {
            return Vec::new();
        }
        let backend = or(&self.backend, file.text("backend").ok().flatten());
        let backend = backend.as_deref().unwrap_or("store");
        let foreign = self.access.refuse_foreign(backend).err();
        // The original's password for Redis stands under the name of a key.
        let alone = self.pair(file).err().filter(|_| backend != "redis");
        let errors = foreign.into_iter().chain(alone);
        errors
            .map(|error| format!("{error}; it has no effect"))
            .collect()
    }

    /// Our certificate and its key, which only count together.
    pub(super) fn identity(&self, file: &File) -> Result<Option<(PathBuf, PathBuf)>, ConfigError> {
        match self.pair(file) {
            Err(ConfigError::Value { .. }) if self.as_original => Ok(None),
            pair => pair,
        }
    }

    fn pair(&self, file: &File) -> Result<Option<(PathBuf, PathBuf)>, ConfigError> {
        let cert = self.file_of(&self.cert, file, "client_cert")?;
        let key = self.file_of(&self.key, file, "client_key")?;
        match (cert, key) {
            (Some(cert), Some(key)) => Ok(Some((cert, key))),
            (None, None) => Ok(None),
            (Some(path), None) => Err(ConfigError::Value {
                option: "--cert",
                value: path.display().to_string(),
                problem: "needs its --key",
            }),
            (None, Some(path)) => Err(ConfigError::Value {
                option: "--key",
                value: path.display().to_string(),
                problem: "needs its --cert",
            }),
        }
    }

    fn trust(&self, file: &File) -> Result<TlsFiles, ConfigError> {
        Ok(TlsFiles {
            authorities: self.file_of(&self.cacert, file, "client_cakeys")?,
            identity: self.identity(file)?,
        })
    }

    /// A user and password, in two settings or in one with a colon.
    fn user(&self, file: &File) -> Result<Option<(String, String)>, ConfigError> {
        let user = or(&self.user, file.text("username")?).filter(|user| !user.is_empty());
        let password = or(&self.password, file.text("password")?);
        Ok(user.map(|user| {
            connect::login(&user, password.as_deref()).unwrap_or((user, String::new()))
        }))
    }

    fn targets(&self, file: &File, backend: &str, port: u16) -> Result<Vec<Target>, ConfigError> {
        let scheme = or(&self.scheme, file.text("scheme")?).unwrap_or_else(|| "http".to_owned());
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

    fn poll(&self, file: &File) -> Result<Duration, ConfigError> {
        let Some(text) = or(&self.access.poll_interval, file.time("poll_interval")?) else {
            // Who asks for all files to be looked at more often than that wants them to follow as soon.
            let interval = or(&self.interval, file.time("interval")?);
            let interval = interval.and_then(|text| store_duration::setting(&text));
            let interval = interval.filter(|time| !time.is_zero());
            return Ok(interval.map_or(POLL_DEFAULT, |time| time.min(POLL_DEFAULT)));
        };
        match store_duration::setting(&text).filter(|time| !time.is_zero()) {
            Some(time) => Ok(time),
            None => Err(ConfigError::Value {
                option: "--poll-interval",
                value: text,
                problem: "is not a time above zero",
            }),
        }
    }

    /// Whether what the source shows is all there is.
    pub(super) fn accepts_partial(&self, file: &File) -> Result<bool, ConfigError> {
        Ok(self.access.accept_partial || file.flag("accept_partial")?)
    }

    pub(super) fn consul(&self, file: &File) -> Result<Consul, ConfigError> {
        let token = or(&self.access.auth_token, file.text("auth_token")?);
        Ok(Consul {
            servers: self.targets(file, "consul", 8500)?,
            trust: self.trust(file)?,
            token: token.or_else(|| std::env::var("CONSUL_HTTP_TOKEN").ok()),
            user: self.user(file)?,
            accept_partial: self.accepts_partial(file)?,
        })
    }

    pub(super) fn zookeeper(&self, file: &File) -> Result<ZooKeeper, ConfigError> {
        if self.trust(file)? != TlsFiles::default() {
            return Err(fault(
                "zookeeper",
                "is spoken to in the clear",
                "leave the certificates out; stunnel or a proxy beside confd can speak TLS for it",
            ));
        }
        let nodes = self.nodes(file, "127.0.0.1:2181")?;
        let named = nodes.iter().find(|node| node.contains("://"));
        if let Some(node) = named {
            return Err(fault(
                "zookeeper",
                format!("{node:?} is no host with a port"),
                "write it like zk1:2181, without a scheme",
            ));
        }
        Ok(ZooKeeper {
            servers: nodes.join(","),
            user: self.user(file)?,
            poll: self.poll(file)?,
        })
    }

    pub(super) fn redis(&self, file: &File) -> Result<Redis, ConfigError> {
        let key = self.file_of(&self.key, file, "client_key")?;
        let cert = self.file_of(&self.cert, file, "client_cert")?;
        let password = or(&self.password, file.text("password")?);
        let user = self.user(file)?;
        // The original takes the password there.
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
        let authorities = self.file_of(&self.cacert, file, "client_cakeys")?;
        let certificates = Certificates {
            authorities,
            own: identity,
        };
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
            separator: or(&self.access.separator, file.text("separator")?).unwrap_or_default(),
            poll: self.poll(file)?,
        })
    }

    pub(super) fn vault(&self, file: &File) -> Result<Vault, ConfigError> {
        Ok(Vault {
            servers: self.targets(file, "vault", 8200)?,
            trust: self.trust(file)?,
            login: self.login(file)?,
            mount: or(&self.access.path, file.text("path")?).filter(|path| !path.is_empty()),
            // As Vault's own clients take it.
            namespace: std::env::var("VAULT_NAMESPACE")
                .ok()
                .filter(|name| !name.is_empty()),
            poll: self.poll(file)?,
            accept_partial: self.accepts_partial(file)?,
        })
    }

    fn login(&self, file: &File) -> Result<Login, ConfigError> {
        let access = &self.access;
        let given = |flag: &Option<String>, key: &str| {
            Ok::<_, ConfigError>(or(flag, file.text(key)?).filter(|text| !text.is_empty()))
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
                    "there is no token to log in with",
                    "give --auth-token or VAULT_TOKEN, or another --auth-type",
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
                    let hint = "give --username and --password";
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
