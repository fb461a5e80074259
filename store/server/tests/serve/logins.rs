//! The scope and lifetime of a login.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use store_proto::authpb;
use store_proto::etcdserverpb as pb;
use store_proto::etcdserverpb::auth_client::AuthClient;
use store_server::lifecycle::server::Server;
use tonic::Request;
use tonic::transport::Channel;

use crate::lifecycle::config;
use crate::running::{bytes, refusal, start};

const ROOT: &str = "root";

/// Enables authentication with root as the only user, with that password.
async fn shut(auth: &mut AuthClient<Channel>, password: &str) {
    let user = pb::AuthUserAddRequest {
        name: ROOT.into(),
        password: password.into(),
        ..Default::default()
    };
    auth.user_add(user).await.unwrap();
    let role = pb::AuthUserGrantRoleRequest {
        user: ROOT.into(),
        role: ROOT.into(),
    };
    auth.user_grant_role(role).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
}

async fn login(auth: &mut AuthClient<Channel>, password: &str) -> String {
    let login = pb::AuthenticateRequest {
        name: ROOT.into(),
        password: password.into(),
    };
    auth.authenticate(login).await.unwrap().into_inner().token
}

/// A request with a token.
fn with<M>(token: &str, message: M) -> Request<M> {
    let mut request = Request::new(message);
    let token = token.parse().unwrap();
    request.metadata_mut().insert("token", token);
    request
}

fn range() -> pb::RangeRequest {
    pb::RangeRequest {
        key: bytes("a"),
        ..Default::default()
    }
}

/// The first request comes before the log, which contains the users, has been applied.
#[tokio::test]
async fn a_token_is_valid_immediately_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(config(folder.path(), 0)).await.unwrap();
    server.ready().await.unwrap();
    let url = format!("http://{}", server.client_addrs()[0]);
    let mut auth = AuthClient::connect(url).await.unwrap();
    shut(&mut auth, "secret").await;
    let token = login(&mut auth, "secret").await;
    server.stop().await;

    let server = Server::start(config(folder.path(), 0)).await.unwrap();
    let url = format!("http://{}", server.client_addrs()[0]);
    let mut kv = pb::kv_client::KvClient::connect(url).await.unwrap();
    kv.range(with(&token, range())).await.unwrap();
    // As HTTP has it.
    let mut request = Request::new(range());
    let bearer = format!("Bearer {token}").parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    kv.range(request).await.unwrap();
    server.stop().await;
}

/// No password works for them, and an invalid password never becomes valid.
#[tokio::test]
async fn users_without_a_password_cannot_log_in() {
    let store = start().await;
    let mut auth = AuthClient::new(store.channel.clone());
    let add = |name: &str, password: &str| pb::AuthUserAddRequest {
        name: name.into(),
        password: password.into(),
        options: Some(authpb::UserAddOptions {
            no_password: password.is_empty(),
        }),
        ..Default::default()
    };
    auth.user_add(add("certified", "")).await.unwrap();
    assert_eq!(
        refusal(auth.user_add(add("verbose", &"p".repeat(73))).await),
        "Unknown: bcrypt: password length exceeds 72 bytes"
    );
    shut(&mut auth, "secret").await;
    for (name, password, text) in [
        (
            "certified",
            "secret",
            "Unknown: auth: authentication failed, password was given for no password user",
        ),
        (
            "certified",
            "",
            "Unknown: auth: authentication failed, password was given for no password user",
        ),
        (
            "nobody",
            "secret",
            "InvalidArgument: etcdserver: authentication failed, invalid user ID or password",
        ),
    ] {
        let login = pb::AuthenticateRequest {
            name: name.into(),
            password: password.into(),
        };
        assert_eq!(refusal(auth.authenticate(login).await), text, "{name}");
    }
}

/// A watcher is authenticated only when it is created, as in etcd.
#[tokio::test]
async fn a_watcher_outlives_its_token() {
    let store = start().await;
    let mut auth = AuthClient::new(store.channel.clone());
    shut(&mut auth, "old").await;
    let old = login(&mut auth, "old").await;
    let create = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(
            pb::WatchCreateRequest {
                key: bytes("a"),
                ..Default::default()
            },
        )),
    };
    let requests = futures::stream::iter([create]);
    let events = store.watch().watch(with(&old, requests)).await;
    let mut events = events.unwrap().into_inner();
    assert!(!events.message().await.unwrap().unwrap().canceled);
    let change = pb::AuthUserChangePasswordRequest {
        name: ROOT.into(),
        password: "new".into(),
        ..Default::default()
    };
    auth.user_change_password(with(&old, change)).await.unwrap();
    assert_eq!(
        refusal(store.kv().range(with(&old, range())).await),
        "Unauthenticated: etcdserver: invalid auth token"
    );
    let new = login(&mut auth, "new").await;
    let put = pb::PutRequest {
        key: bytes("a"),
        ..Default::default()
    };
    store.kv().put(with(&new, put)).await.unwrap();
    assert_eq!(events.message().await.unwrap().unwrap().events.len(), 1);
}

#[tokio::test]
async fn a_hash_from_the_client_is_used_if_the_password_is_empty() {
    let store = start().await;
    let url = format!("http://{}", store.server.client_addrs()[0]);
    let mut auth = AuthClient::connect(url).await.unwrap();
    shut(&mut auth, "first").await;
    let mut token = login(&mut auth, "first").await;
    let change = |password: &str, hash: &str| pb::AuthUserChangePasswordRequest {
        name: ROOT.into(),
        password: password.into(),
        hashed_password: hash.into(),
    };
    let hash = STANDARD.encode(bcrypt::hash("hashed", 4).unwrap());
    for (password, valid) in [("", "hashed"), ("plain", "plain")] {
        let request = with(&token, change(password, &hash));
        auth.user_change_password(request).await.unwrap();
        token = login(&mut auth, valid).await;
    }
    let request = with(&token, change("", "not base64"));
    let refused = refusal(auth.user_change_password(request).await);
    assert!(refused.contains("no password user"), "{refused}");
    login(&mut auth, "plain").await;
}
