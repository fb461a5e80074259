//! The etcd-client crate of crates.io: its whole API, as its users call it.

use std::time::Duration;

use end_to_end::wait;
use etcd_client::{
    AlarmAction, AlarmType, Client, Compare, CompareOp, ConnectOptions, DeleteOptions, Error,
    EventType, GetOptions, LeaseTimeToLiveOptions, LockOptions, Permission, ProclaimOptions,
    PutOptions, ResignOptions, SortOrder, SortTarget, Txn, TxnOp, TxnOpResponse, WatchOptions,
};

use super::store;

#[tokio::test]
async fn rust_etcd_client() {
    let store = store();
    // In a box: it holds every client there is.
    let all = Box::pin(walk(store.endpoint()));
    let walked = tokio::time::timeout(wait::LONG, all).await;
    walked.expect("it ends").expect("all is answered");
}

async fn walk(endpoint: String) -> Result<(), Error> {
    let mut client = Client::connect([&endpoint], None).await?;
    pairs(&mut client).await?;
    watches(&mut client).await?;
    leases_and_turns(&mut client).await?;
    members(&mut client).await?;
    users(&endpoint, &mut client).await
}

async fn pairs(client: &mut Client) -> Result<(), Error> {
    client.put("/a/1", "one", None).await?;
    client.put("/a/2", "two", None).await?;
    let prior = PutOptions::new().with_prev_key();
    let prior = client.put("/a/1", "uno", Some(prior)).await?;
    assert_eq!(prior.prev_key().expect("a pair").value(), b"one");
    let order = GetOptions::new()
        .with_prefix()
        .with_sort(SortTarget::Key, SortOrder::Descend);
    let found = client.get("/a/", Some(order)).await?;
    let keys: Vec<_> = found.kvs().iter().map(|kv| kv.key()).collect();
    assert_eq!(keys, [b"/a/2", b"/a/1"]);
    let when = Compare::value("/a/1", CompareOp::Equal, "uno");
    let txn = Txn::new()
        .when([when])
        .and_then([TxnOp::put("/a/3", "three", None), TxnOp::get("/a/3", None)])
        .or_else([TxnOp::delete("/a/1", None)]);
    let done = client.txn(txn).await?;
    assert!(done.succeeded());
    let [_, TxnOpResponse::Get(found)] = &done.op_responses()[..] else {
        panic!("{done:?}")
    };
    assert_eq!(found.kvs()[0].value(), b"three");
    let revision = done.header().expect("a header").revision();
    client.compact(revision, None).await?;
    let past = GetOptions::new().with_revision(revision - 1);
    let Err(Error::GRpcStatus(status)) = client.get("/a/1", Some(past)).await else {
        panic!("it is compacted")
    };
    assert_eq!(
        status.message(),
        "etcdserver: mvcc: required revision has been compacted"
    );
    let all = GetOptions::new().with_prefix();
    let mut pieces = client.kv_client().get_stream("/a/", Some(all)).await?;
    assert_eq!(pieces.message().await?.expect("a piece").count(), 3);
    let all = DeleteOptions::new().with_prefix();
    assert_eq!(client.delete("/a/", Some(all)).await?.deleted(), 3);
    Ok(())
}

async fn watches(client: &mut Client) -> Result<(), Error> {
    let options = WatchOptions::new().with_prefix().with_prev_key();
    let mut events = client.watch("/w/", Some(options)).await?;
    client.put("/w/1", "x", None).await?;
    client.delete("/w/1", None).await?;
    let mut seen = Vec::new();
    while seen.len() < 2 {
        let output = events.message().await?.expect("the stream is open");
        seen.extend(output.events().iter().map(|event| event.event_type()));
    }
    assert_eq!(seen, [EventType::Put, EventType::Delete]);
    events.request_progress().await?;
    let output = events.message().await?.expect("the stream is open");
    assert!(output.events().is_empty(), "{output:?}");
    events.cancel(0).await?;
    while !events.message().await?.expect("an end").canceled() {}
    Ok(())
}

async fn leases_and_turns(client: &mut Client) -> Result<(), Error> {
    let lease = client.lease_grant(60, None).await?.id();
    let leased = PutOptions::new().with_lease(lease);
    client.put("/leased", "x", Some(leased)).await?;
    let (mut keeper, mut answers) = client.lease_keep_alive(lease).await?;
    keeper.keep_alive().await?;
    assert_eq!(answers.message().await?.expect("an answer").ttl(), 60);
    let keys = LeaseTimeToLiveOptions::new().with_keys();
    let time_to_live = client.lease_time_to_live(lease, Some(keys)).await?;
    assert_eq!(time_to_live.keys(), [b"/leased"]);
    assert_eq!(client.leases().await?.leases()[0].id(), lease);

    let held = LockOptions::new().with_lease(lease);
    let held = client.lock("/lock", Some(held)).await?;
    client.unlock(held.key()).await?;

    let elected = client.campaign("/lead", "one", lease).await?;
    let leader = elected.leader().expect("a leader").clone();
    let mut seen = client.observe("/lead").await?;
    let proclaim = ProclaimOptions::new().with_leader(leader.clone());
    client.proclaim("two", Some(proclaim)).await?;
    while seen
        .message()
        .await?
        .expect("the stream is open")
        .kv()
        .map(|kv| kv.value())
        != Some(b"two")
    {}
    assert_eq!(
        client.leader("/lead").await?.kv().expect("a pair").value(),
        b"two"
    );
    let resign = ResignOptions::new().with_leader(leader);
    client.resign(Some(resign)).await?;
    client.lease_revoke(lease).await?;
    assert!(client.get("/leased", None).await?.kvs().is_empty());
    Ok(())
}

async fn members(client: &mut Client) -> Result<(), Error> {
    let status = client.status().await?;
    assert!(status.version().starts_with("3."), "{status:?}");
    let listed = client.member_list().await?;
    assert_eq!(listed.members()[0].id(), status.leader());
    assert!(
        client
            .move_leader(status.leader())
            .await?
            .header()
            .is_none()
    );
    let none = client
        .alarm(AlarmAction::Get, AlarmType::None, None)
        .await?;
    assert!(none.alarms().is_empty());
    client.defragment().await?;
    assert_eq!(client.hash().await?.hash(), client.hash_kv(0).await?.hash());
    let mut snapshot = client.snapshot().await?;
    let mut bytes = 0;
    while let Some(piece) = snapshot.message().await? {
        bytes += piece.blob().len();
    }
    assert!(bytes > 1000, "{bytes}");
    assert!(client.member_remove(404).await.is_err());
    assert!(client.member_promote(404).await.is_err());
    Ok(())
}

async fn users(endpoint: &str, client: &mut Client) -> Result<(), Error> {
    client.role_add("reader").await?;
    let read = Permission::read("/open/").with_prefix();
    client.role_grant_permission("reader", read).await?;
    assert_eq!(client.role_get("reader").await?.permissions().len(), 1);
    for (user, role) in [("root", "root"), ("ann", "reader")] {
        client.user_add(user, "secret", None).await?;
        client.user_grant_role(user, role).await?;
    }
    client.user_change_password("ann", "other").await?;
    assert_eq!(client.user_list().await?.users(), ["ann", "root"]);
    client.auth_enable().await?;
    let login = |name: &str, password: &str| {
        let options = ConnectOptions::new().with_user(name, password);
        Some(options.with_timeout(Duration::from_secs(20)))
    };
    assert!(
        Client::connect([endpoint], login("ann", "secret"))
            .await
            .is_err()
    );
    let mut ann = Client::connect([endpoint], login("ann", "other")).await?;
    ann.get("/open/1", None).await?;
    assert!(ann.put("/open/1", "x", None).await.is_err());
    let mut root = Client::connect([endpoint], login("root", "secret")).await?;
    assert_eq!(root.user_get("ann").await?.roles(), ["reader"]);
    root.user_revoke_role("ann", "reader").await?;
    root.user_delete("ann").await?;
    root.role_delete("reader").await?;
    root.auth_disable().await?;
    Ok(())
}
