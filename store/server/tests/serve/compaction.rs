//! History that is compacted automatically, and history that is kept.

use std::time::Duration;

use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::wait;
use store_proto::etcdserverpb as pb;
use store_server::config::AutoCompaction;
use store_server::lifecycle::server::Server;

use super::lifecycle::config;
use super::running::{bytes, refusal, start_with};

#[tokio::test]
async fn versions_older_than_the_retention_go() {
    let second = Duration::from_secs(1);
    let store =
        start_with(|config| config.auto_compaction = AutoCompaction::Periodic(second)).await;
    let first = store.put("k", "1").await;
    let last = store.put("k", "2").await;
    let forgotten = async {
        let handle = store.server.handle();
        while handle.counters().compacted_revision.get() < last.cast_unsigned() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), forgotten).await;
    waited.expect("the history is compacted");
    let former = pb::RangeRequest {
        key: bytes("k"),
        revision: first,
        ..Default::default()
    };
    assert_eq!(
        refusal(store.kv().range(former).await),
        "OutOfRange: etcdserver: mvcc: required revision has been compacted"
    );
    assert_eq!(store.get("k").await.kvs[0].value, "2");
}

#[tokio::test]
async fn a_key_outside_the_folders_of_the_short_history_keeps_all_history_even_if_it_is_deleted() {
    let interval = Duration::from_millis(5);
    for (key, is_deleted, is_kept) in [
        ("/a/k", false, false),
        ("/c/k", true, false),
        ("/", false, true),
        ("/a", false, true),
        ("/a0", true, true),
        ("/b/k", true, true),
        ("k", false, true),
    ] {
        let store = start_with(|config| {
            config.history_check_interval = interval;
            (config.history_bytes_max, config.short_history_folders) = (1000, &["/a/", "/c/"]);
        })
        .await;
        store.put(key, "v").await;
        if is_deleted {
            let request = pb::DeleteRangeRequest {
                key: bytes(key),
                ..Default::default()
            };
            store.kv().delete_range(request).await.unwrap();
        }
        for _ in 0..5 {
            store.put("/a/large", &"x".repeat(1000)).await;
        }
        let handle = store.server.handle();
        let is_compacted = || handle.counters().compacted_revision.get() > 0;
        // Forty checks pass before a history counts as kept.
        let deadline =
            tokio::time::Instant::now() + if is_kept { 40 * interval } else { wait::LONG };
        while !is_compacted() && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(interval).await;
        }
        assert_eq!(is_compacted(), !is_kept, "{key}");
    }
}

/// A service does not change for hours while others do; then the store restarts. Its watcher resumes at the last revision it saw
/// and receives the next change. In this test an hour, sixty runs of the compactor, takes 300 ms.
///
/// Each follower is etcd's Go client with the options of a known program. CoreDNS does not watch: it reads again over a
/// connection that it keeps.
#[tokio::test(flavor = "multi_thread")]
async fn watchers_resume_after_hours_of_silence_and_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let mut settings = config(folder.path(), end_to_end::port::free());
    settings.history_check_interval = Duration::from_millis(5);
    let hours = 4 * 60 * settings.history_check_interval;
    let url = settings.advertise_client_urls[0].clone();
    let put = async |key: &str, value: &str| {
        let kv = pb::kv_client::KvClient::connect(url.clone()).await;
        let request = pb::PutRequest {
            key: bytes(key),
            value: bytes(value),
            ..Default::default()
        };
        kv.unwrap().put(request).await.unwrap();
    };
    let server = Server::start(settings.clone()).await.unwrap();
    server.ready().await.unwrap();
    put("service/a", "before").await;
    let kept = pb::kv_client::KvClient::connect(url.clone()).await.unwrap();
    let read = async || {
        let request = pb::RangeRequest {
            key: bytes("service/"),
            range_end: bytes("service0"),
            ..Default::default()
        };
        let read = kept.clone().range(request).await;
        read.map(|read| read.into_inner().kvs[0].value.clone())
    };
    assert_eq!(read().await.unwrap(), "before");
    let client = Etcdctl::new(Release::V3_5, &url);
    let list = client.run(&["get", "--prefix", "service/", "--consistency=s", "-w=json"]);
    let list: serde_json::Value = serde_json::from_str(&list).unwrap();
    let next = list["header"]["revision"].as_i64().unwrap() + 1;
    let next = format!("--rev={next}");
    let watching = |release, options: &[&str]| {
        let words = [&["watch", "--prefix", "service/"], options].concat();
        Etcdctl::new(release, &url).spawn(&words)
    };
    let mut watchers = [
        // `etcdctl watch`, from the beginning and from now.
        watching(Release::V3_5, &["--rev=2"]),
        watching(Release::Distribution, &["--rev=2"]),
        watching(Release::V3_5, &[]),
        // The resolver of etcd's Go client lists, and watches from the next revision on.
        watching(Release::V3_5, &[&next]),
        // So does Kubernetes, which also wants former values and word of progress.
        watching(Release::V3_5, &[&next, "--prev-kv", "--progress-notify"]),
    ];
    for watcher in &mut watchers[..2] {
        watcher.wait_line("before", wait::LONG);
    }
    let open = async {
        while server.handle().counters().watchers.get() < watchers.len() as u64 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let open = tokio::time::timeout(wait::LONG, open).await;
    open.expect("all watches are open");
    for other in 0..100 {
        put("other", &other.to_string()).await;
    }
    // The passing of time is the subject of this test; no state is waited for.
    tokio::time::sleep(hours).await;
    put("other", "last").await;
    tokio::time::sleep(hours).await;
    assert_eq!(server.handle().counters().compacted_revision.get(), 0);
    server.stop().await;
    let server = Server::start(settings.clone()).await.unwrap();
    server.ready().await.unwrap();
    put("service/a", "after").await;
    for watcher in &mut watchers {
        watcher.wait_line("after", wait::LONG);
    }
    // A call that finds the old connection closed makes the next one connect; etcd's client repeats such a read itself.
    let after = match read().await {
        Err(status) if status.code() == tonic::Code::Unavailable => read().await,
        other => other,
    };
    assert_eq!(after.unwrap(), "after");
    server.stop().await;
}
