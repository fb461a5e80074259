//! An operator's maintenance requests to one member.

use std::time::Duration;

use store_proto::etcdserverpb as pb;
use store_proto::etcdserverpb::downgrade_request::DowngradeAction::{Cancel, Enable, Validate};

use super::running::{bytes, refusal, start, start_with};

#[tokio::test]
async fn a_downgrade_is_validated_and_never_begun() {
    let store = start().await;
    let ask = async |action: i32, version: &str| {
        let request = pb::DowngradeRequest {
            action,
            version: version.to_owned(),
        };
        store.maintenance().downgrade(request).await
    };
    let answer = ask(Validate.into(), "3.6.0").await.unwrap().into_inner();
    assert_eq!(answer.version, "3.7");
    assert_eq!(answer.header.unwrap().revision, 1);
    for (action, version, wanted) in [
        (
            Validate.into(),
            "3.5.0",
            "InvalidArgument: etcdserver: invalid downgrade target version",
        ),
        (
            Validate.into(),
            "three",
            "InvalidArgument: etcdserver: wrong downgrade target version format",
        ),
        (
            Enable.into(),
            "3.5.0",
            "InvalidArgument: etcdserver: invalid downgrade target version",
        ),
        (
            Cancel.into(),
            "",
            "FailedPrecondition: etcdserver: no inflight downgrade job",
        ),
        (9, "3.6.0", "Unknown: etcdserver: unknown method"),
    ] {
        assert_eq!(
            refusal(ask(action, version).await),
            wanted,
            "{action} {version}"
        );
    }
    let begun = refusal(ask(Enable.into(), "3.6.0").await);
    assert!(begun.starts_with("Unimplemented: muster: "), "{begun}");
    let status = store.maintenance().status(pb::StatusRequest {}).await;
    let downgrade = status.unwrap().into_inner().downgrade_info.unwrap();
    assert_eq!(downgrade, pb::DowngradeInfo::default());
}

/// Scripts look for these fields, and JSON has none that is 0.
#[tokio::test]
async fn an_empty_store_has_a_size_and_a_checksum() {
    let store = start().await;
    for (path, fields) in [
        ("status", &["dbSize", "dbSizeInUse"][..]),
        ("hash", &["hash"]),
        ("hashkv", &["hash"]),
    ] {
        let path = format!("/v3/maintenance/{path}");
        let (_, answer) = crate::http::post_at(store.address(), &path, "{}").await;
        for field in fields {
            assert!(
                answer.contains(&format!("\"{field}\":")),
                "{path}: {answer}"
            );
        }
    }
}

/// Eight values of 900,000 bytes are taken; the ninth leaves a tenth of the quota unused.
#[tokio::test]
async fn a_put_that_is_refused_for_space_raises_the_alarm() {
    let store = start_with(|config| config.quota_bytes = 8_000_000).await;
    let mut puts = 0;
    let refused = loop {
        let request = pb::PutRequest {
            key: bytes(&puts.to_string()),
            value: vec![0; 900_000].into(),
            ..Default::default()
        };
        match store.kv().put(request).await {
            Ok(_) => puts += 1,
            Err(refused) => break refused,
        }
    };
    assert_eq!(puts, 8, "{refused}");
    let member_id = store.server.handle().member_id();
    let list = pb::AlarmRequest::default();
    let raised = async {
        loop {
            let listed = store.maintenance().alarm(list).await.unwrap().into_inner();
            if let [alarm] = listed.alarms[..] {
                break alarm;
            }
        }
    };
    let raised = tokio::time::timeout(Duration::from_secs(60), raised).await;
    let alarm = pb::AlarmMember {
        member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    assert_eq!(raised.expect("an alarm"), alarm);
    // It stays, regardless of other requests.
    for _ in 0..20 {
        let small = pb::PutRequest {
            key: bytes("small"),
            ..Default::default()
        };
        let refused = refusal(store.kv().put(small).await);
        assert!(refused.ends_with("database space exceeded"), "{refused}");
    }
    let health = crate::http::get_at(store.address(), "/health").await;
    assert_eq!(health, r#"{"health":"false","reason":"ALARM NOSPACE"}"#);
}

#[tokio::test]
async fn move_leader_to_an_unknown_member_is_refused() {
    let store = start().await;
    let request = pb::MoveLeaderRequest { target_id: 7 };
    assert_eq!(
        refusal(store.maintenance().move_leader(request).await),
        "FailedPrecondition: etcdserver: bad leader transferee"
    );
}
