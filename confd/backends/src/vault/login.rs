//! Pure: Builds the login request of each Vault auth method, and parses the token from the response.

use std::time::Duration;

use serde_json::{Value, json};

/// An auth method with its credentials. The names follow the original confd.
#[derive(Clone)]
pub enum Login {
    /// A configured token; no login is needed.
    Token(String),
    AppId {
        app_id: String,
        user_id: String,
    },
    AppRole {
        role_id: String,
        /// Not every role requires one.
        secret_id: Option<String>,
    },
    UserPass {
        name: String,
        password: String,
    },
    /// A GitHub personal access token.
    GitHub(String),
    /// The service account of the pod we run in.
    Kubernetes {
        role: String,
        /// The service account's token file. It is read at each login, because the token rotates.
        token: std::path::PathBuf,
    },
    /// The client certificate.
    Certificate,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    /// Relative to `/v1/`.
    pub(super) path: String,
    pub(super) body: Value,
}

impl Login {
    /// Builds the login request for `mount` or the method's default mount. `account` is the service account token.
    /// Returns `None` for a configured token.
    pub(super) fn request(&self, mount: Option<&str>, account: &str) -> Option<Request> {
        let (default_mount, rest, body) = match self {
            Self::Token(_) => return None,
            Self::AppId { app_id, user_id } => (
                "app-id",
                format!("login/{app_id}"),
                json!({"user_id": user_id}),
            ),
            Self::AppRole { role_id, secret_id } => {
                let mut body = json!({"role_id": role_id});
                if let (Some(secret), Value::Object(body)) = (secret_id, &mut body) {
                    body.insert("secret_id".to_owned(), json!(secret));
                }
                ("approle", "login".to_owned(), body)
            }
            Self::UserPass { name, password } => (
                "userpass",
                format!("login/{name}"),
                json!({"password": password}),
            ),
            Self::GitHub(token) => ("github", "login".to_owned(), json!({"token": token})),
            Self::Kubernetes { role, .. } => (
                "kubernetes",
                "login".to_owned(),
                json!({"role": role, "jwt": account}),
            ),
            Self::Certificate => ("cert", "login".to_owned(), json!({})),
        };
        let mount = mount.unwrap_or(default_mount).trim_matches('/');
        Some(Request {
            path: format!("auth/{mount}/{rest}"),
            body,
        })
    }

    /// Whether Vault locks the role or user after repeated failures.
    pub(super) fn can_be_locked(&self) -> bool {
        matches!(self, Self::AppRole { .. } | Self::UserPass { .. })
    }

    /// The name used with `--auth-type`.
    pub(super) fn method(&self) -> &'static str {
        match self {
            Self::Token(_) => "token",
            Self::AppId { .. } => "app-id",
            Self::AppRole { .. } => "app-role",
            Self::UserPass { .. } => "userpass",
            Self::GitHub(_) => "github",
            Self::Kubernetes { .. } => "kubernetes",
            Self::Certificate => "cert",
        }
    }
}

/// A token with its TTL.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct IssuedToken {
    pub(super) token: String,
    /// Time to live; `None` if the token never expires.
    pub(super) ttl: Option<Duration>,
    pub(super) renewable: bool,
}

impl IssuedToken {
    /// Parses a login or renewal response.
    pub(super) fn read(response: &Value) -> Option<Self> {
        let auth = response.get("auth")?;
        Some(Self {
            token: auth.get("client_token")?.as_str()?.to_owned(),
            ttl: seconds(auth.get("lease_duration")),
            renewable: auth.get("renewable").and_then(Value::as_bool) == Some(true),
        })
    }

    /// Parses the `lookup-self` response for a configured token.
    pub(super) fn from_lookup(token: &str, response: &Value) -> Option<Self> {
        let data = response.get("data")?;
        Some(Self {
            token: token.to_owned(),
            ttl: seconds(data.get("ttl")),
            renewable: data.get("renewable").and_then(Value::as_bool) == Some(true),
        })
    }

    /// When to renew: after two thirds of the TTL, which leaves time to retry.
    pub(super) fn renew_after(&self) -> Option<Duration> {
        self.ttl.map(|ttl| ttl * 2 / 3)
    }
}

/// 0 means that the token never expires.
fn seconds(value: Option<&Value>) -> Option<Duration> {
    let seconds = value?.as_u64().filter(|seconds| *seconds > 0)?;
    Some(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_login_method_builds_its_own_request() {
        let text = str::to_owned;
        for (login, mount, path, body) in [
            (
                Login::AppId {
                    app_id: text("a"),
                    user_id: text("u"),
                },
                None,
                "auth/app-id/login/a",
                json!({"user_id": "u"}),
            ),
            (
                Login::AppRole {
                    role_id: text("r"),
                    secret_id: Some(text("s")),
                },
                Some("/team/approle/"),
                "auth/team/approle/login",
                json!({"role_id": "r", "secret_id": "s"}),
            ),
            (
                Login::AppRole {
                    role_id: text("r"),
                    secret_id: None,
                },
                None,
                "auth/approle/login",
                json!({"role_id": "r"}),
            ),
            (
                Login::UserPass {
                    name: text("n"),
                    password: text("p"),
                },
                None,
                "auth/userpass/login/n",
                json!({"password": "p"}),
            ),
            (
                Login::GitHub(text("t")),
                None,
                "auth/github/login",
                json!({"token": "t"}),
            ),
            (
                Login::Kubernetes {
                    role: text("r"),
                    token: "/x".into(),
                },
                None,
                "auth/kubernetes/login",
                json!({"role": "r", "jwt": "j"}),
            ),
            (Login::Certificate, None, "auth/cert/login", json!({})),
        ] {
            let request = login.request(mount, "j").unwrap();
            assert_eq!((request.path.as_str(), request.body), (path, body));
        }
        assert_eq!(Login::Token(text("t")).request(None, ""), None);
    }

    #[test]
    fn token_lifetime_and_renewability_are_parsed() {
        let answer =
            json!({"auth": {"client_token": "t", "lease_duration": 60, "renewable": true}});
        let granted = IssuedToken::read(&answer).unwrap();
        assert_eq!(granted.renew_after(), Some(Duration::from_secs(40)));
        assert!(granted.renewable);
        let answer = json!({"data": {"ttl": 0, "renewable": false}});
        let granted = IssuedToken::from_lookup("root", &answer).unwrap();
        assert_eq!(granted.renew_after(), None);
        assert!(IssuedToken::read(&json!({"auth": null})).is_none());
    }
}
