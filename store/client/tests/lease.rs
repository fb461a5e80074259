//! Connections and leases against a real etcd: failover past dead members, a lease that a second process finds alive, and how its
//! holder learns that it is lost.

#![allow(clippy::unwrap_used, reason = "a test's own helpers")]

use std::time::Duration;

use end_to_end::authority::{Authority, Holder};
use end_to_end::store::{Store, StoreKind};
use store_client::connect::{ConnectError, Connector, Files, Options, Tls};
use store_client::endpoint::Endpoint;
use store_client::failure::{Class, classify};
use store_client::lease::{KeepAliveEnd, Lease, lease_id};

/// Nothing listens on the discard port.
const DEAD: &str = "http://127.0.0.1:9";

fn connector(endpoints: &[&str]) -> Connector {
    let endpoints = endpoints
        .iter()
        .map(|text| Endpoint::parse(text).unwrap())
        .collect();
    Connector::new(Options::new(endpoints))
}

#[tokio::test]
async fn dead_members_are_passed_over_and_the_live_one_is_kept() {
    let store = Store::start(StoreKind::Etcd);
    let mut connector = connector(&[DEAD, &store.endpoint(), DEAD]);
    for _ in 0..2 {
        let connection = connector.connect().await.unwrap();
        assert_eq!(connection.endpoint.to_string(), store.endpoint());
    }
    connector.mark_failed();
    let connection = connector.connect().await.unwrap();
    assert_eq!(connection.endpoint.to_string(), store.endpoint());
}

#[tokio::test]
async fn a_store_that_is_not_there_is_named() {
    let error = connector(&[DEAD]).connect().await.unwrap_err();
    assert!(
        matches!(
            error,
            ConnectError::Failed {
                class: Class::Unreachable,
                ..
            }
        ),
        "{error:?}"
    );
    assert!(
        error
            .to_string()
            .starts_with(&format!("connect to store {DEAD}: ")),
        "{error}"
    );
    assert!(error.hint().is_some());
}

#[tokio::test]
async fn a_lease_is_granted_once_and_adopted_after() {
    let store = Store::start(StoreKind::Etcd);
    let client = connector(&[&store.endpoint()])
        .connect()
        .await
        .unwrap()
        .client;
    let id = lease_id("test", 60);
    let granted = Lease::acquire(&client, id, 60).await.unwrap();
    assert!(!granted.adopted && granted.keys.is_empty());
    assert_eq!(
        (granted.lease.id, granted.lease.ttl),
        (id, Duration::from_secs(60))
    );
    let options = etcd_client::PutOptions::new().with_lease(id);
    client
        .kv_client()
        .put("a", "b", Some(options))
        .await
        .unwrap();
    let adopted = Lease::acquire(&client, id, 60).await.unwrap();
    assert!(adopted.adopted);
    assert_eq!(
        (adopted.lease, adopted.keys),
        (granted.lease, vec![b"a".to_vec()])
    );
    assert_eq!(
        adopted.lease.keys(&client).await.unwrap(),
        Some(vec![b"a".to_vec()])
    );
    // Revoked, its keys are gone; revoking again is not an error.
    adopted.lease.revoke(&client).await.unwrap();
    adopted.lease.revoke(&client).await.unwrap();
    assert!(
        client
            .kv_client()
            .get("a", None)
            .await
            .unwrap()
            .kvs()
            .is_empty()
    );
    assert_eq!(granted.lease.keys(&client).await.unwrap(), None);
    assert!(!Lease::acquire(&client, id, 60).await.unwrap().adopted);
}

#[tokio::test]
async fn a_holder_sends_keep_alives_and_detects_a_lost_lease() {
    let store = Store::start(StoreKind::Etcd);
    let client = connector(&[&store.endpoint()])
        .connect()
        .await
        .unwrap()
        .client;
    let lease = Lease::acquire(&client, 77, 1).await.unwrap().lease;
    // etcd's minimum TTL is longer than the requested one, and etcd returns it.
    assert_eq!(lease.ttl, Duration::from_secs(2));
    let (beats, mut received) = tokio::sync::mpsc::unbounded_channel();
    let holder = client.clone();
    let held = tokio::spawn(async move {
        lease
            .keep_alive(&holder, |left| {
                let _ = beats.send(left);
            })
            .await
    });
    // Keep-alives for twice the TTL: the lease survives only because of them.
    for _ in 0..6 {
        received.recv().await.unwrap();
    }
    lease.revoke(&client).await.unwrap();
    assert!(matches!(held.await.unwrap(), KeepAliveEnd::Lost));
    assert!(matches!(
        lease.keep_alive(&client, |_| {}).await,
        KeepAliveEnd::Lost
    ));
    let options = etcd_client::PutOptions::new().with_lease(77);
    let error = client
        .kv_client()
        .put("a", "b", Some(options))
        .await
        .unwrap_err();
    assert_eq!(classify(&error), Class::LeaseGone);
}

#[tokio::test]
async fn a_holder_learns_that_the_store_is_gone() {
    let mut store = Store::start(StoreKind::Etcd);
    let client = connector(&[&store.endpoint()])
        .connect()
        .await
        .unwrap()
        .client;
    let lease = Lease::acquire(&client, 78, 60).await.unwrap().lease;
    let (beats, mut received) = tokio::sync::mpsc::unbounded_channel();
    let holder = client.clone();
    let held = tokio::spawn(async move {
        lease
            .keep_alive(&holder, |left| {
                let _ = beats.send(left);
            })
            .await
    });
    received.recv().await.unwrap();
    store.kill();
    assert!(matches!(held.await.unwrap(), KeepAliveEnd::Broken(_)));
}

#[tokio::test]
async fn wrong_credentials_are_distinguished_from_an_unreachable_store() {
    let store = Store::start(StoreKind::Etcd);
    let client = connector(&[&store.endpoint()])
        .connect()
        .await
        .unwrap()
        .client;
    let mut auth = client.auth_client();
    auth.user_add("root", "secret", None).await.unwrap();
    auth.user_grant_role("root", "root").await.unwrap();
    auth.auth_enable().await.unwrap();
    let mut options = Options::new(vec![Endpoint::parse(&store.endpoint()).unwrap()]);
    for (user, right) in [
        (None, false),
        (Some("wrong"), false),
        (Some("secret"), true),
    ] {
        options.user = user.map(|password| ("root".to_owned(), password.to_owned()));
        match Connector::new(options.clone()).connect().await {
            Ok(_) => assert!(right, "{user:?}"),
            Err(error) => {
                assert!(!right, "{error}");
                let forbidden = matches!(
                    error,
                    ConnectError::Failed {
                        class: Class::Forbidden,
                        ..
                    }
                );
                assert!(forbidden, "{error:?}");
                assert!(error.hint().unwrap().contains("--password"), "{error}");
            }
        }
    }
}

#[tokio::test]
async fn a_replaced_certificate_applies_to_the_next_connection() {
    let folder = tempfile::tempdir().unwrap();
    let mut authority = Authority::new(folder.path(), "ca");
    let server = authority.issue("server", Holder::default());
    let ca = folder.path().join("ca.pem");
    let flag = |name: &str, path: &std::path::Path| format!("--{name}={}", path.display());
    // Clients talk to it over TLS; the harness looks at nothing but its log.
    let port = end_to_end::port::free();
    let mut store = Store::prepare(StoreKind::Etcd)
        .with_option(format!("--listen-client-urls=https://127.0.0.1:{port}"))
        .with_option(format!("--advertise-client-urls=https://127.0.0.1:{port}"))
        .with_option(flag("cert-file", &server.certificate))
        .with_option(flag("key-file", &server.key))
        .with_option(flag("trusted-ca-file", &ca))
        .with_option("--client-cert-auth");
    store.restart();
    let own = authority.issue(
        "own",
        Holder {
            days: -1,
            begins: -9,
            ..Holder::default()
        },
    );
    let endpoint = Endpoint::parse(&format!("https://127.0.0.1:{port}")).unwrap();
    let read = |path: &std::path::Path| std::fs::read(path).unwrap();
    let options = Options {
        tls: Some(Tls {
            ca_pem: Some(read(&ca)),
            identity_pem: Some((read(&own.certificate), read(&own.key))),
            server_name: None,
            files: Files {
                ca: Some(ca),
                identity: Some((own.certificate, own.key)),
            },
        }),
        ..Options::new(vec![endpoint])
    };
    let mut connector = Connector::new(options);
    assert!(connector.connect().await.is_err(), "it has expired");
    authority.issue("own", Holder::default());
    connector.connect().await.unwrap();
    // Without the files, the client uses the certificate read at the start, which has expired.
    std::fs::remove_file(folder.path().join("own.pem")).unwrap();
    assert!(connector.connect().await.is_err());
}
