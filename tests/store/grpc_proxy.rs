//! `etcd grpc-proxy start` in front of real stores, muster and etcd: official clients see no difference, a hundred watchers are
//! one upstream, serializable reads are cached until their keys change, and members may go and come back.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use end_to_end::authority::{Authority, Holder};
use end_to_end::cluster::Cluster;
use end_to_end::etcdctl::{Etcdctl, RELEASES, Release};
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait};
use store_proto::etcdserverpb as pb;
use tonic::Code;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

struct Proxy {
    process: Process,
    address: SocketAddr,
}

impl Proxy {
    fn start(endpoints: &str, words: &[&str]) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let mut command = Command::new(MUSTER);
        command
            .env_clear()
            .args(["grpc-proxy", "start", "--endpoints", endpoints])
            .args(["--listen-addr", &address.to_string()])
            .args(words);
        let mut process = Process::spawn("grpc-proxy", &mut command);
        process.wait_line("ready to proxy client requests", wait::LONG);
        Self { process, address }
    }

    fn client(&self, release: Release) -> Etcdctl {
        Etcdctl::new(release, &self.address.to_string())
    }

    fn metric(&self, name: &str) -> f64 {
        let page = http::get(self.address, "/proxy/metrics").expect("a page");
        let line = page
            .body
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let value = line.unwrap_or_else(|| panic!("no {name}: {}", page.body));
        value.parse().expect("a number")
    }

    #[track_caller]
    fn wait_metric(&self, name: &str, wanted: f64) {
        wait::until(&format!("{name} = {wanted}"), wait::LONG, || {
            let seen = self.metric(name);
            if (seen - wanted).abs() < 0.5 {
                Ok(())
            } else {
                Err(seen.to_string())
            }
        });
    }
}

/// Waits until the store on `port` has exactly one watcher. The proxy's own metrics count a watcher before the store has
/// created it, and stop counting it before the store has cancelled it.
#[track_caller]
fn wait_one_watcher(port: u16) {
    wait::until("one watcher in the store", wait::LONG, || {
        let page = http::get(SocketAddr::from(([127, 0, 0, 1], port)), "/metrics")?;
        let mut lines = page.body.lines();
        match lines.find_map(|line| line.strip_prefix("etcd_debugging_mvcc_watcher_total ")) {
            Some("1") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

fn makers() -> [StoreKind; 2] {
    [StoreKind::Muster(MUSTER.into()), StoreKind::Etcd]
}

/// `muster ctl`, as a person runs it.
fn muster_ctl(proxy: &Proxy, words: &[&str]) -> String {
    let output = Command::new(MUSTER)
        .env_clear()
        .args(["ctl", "--endpoints", &proxy.address.to_string()])
        .args(words)
        .output()
        .expect("the command runs");
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn official_clients_and_our_own_see_no_difference() {
    for store_kind in makers() {
        let store = Store::start(store_kind);
        let proxy = Proxy::start(&store.endpoint(), &[]);
        for release in RELEASES {
            let client = proxy.client(release);
            assert_eq!(client.run(&["put", "a", "1"]), "OK\n");
            assert_eq!(client.value("a"), Ok(Some("1".to_owned())));
            let granted = client.run(&["lease", "grant", "60"]);
            let lease = granted.split(' ').nth(1).expect("a lease");
            assert_eq!(client.run(&["put", "b", "2", "--lease", lease]), "OK\n");
            let kept = client.run(&["lease", "keep-alive", "--once", lease]);
            assert!(kept.contains("keepalived with TTL(60)"), "{kept}");
            let txn = client.output_with_input(&["txn"], "value(\"a\") = \"1\"\n\nput c 3\n\n\n");
            assert_eq!((txn.0, txn.1.as_str()), (0, "SUCCESS\n\nOK\n"), "{}", txn.2);
            assert_eq!(client.run(&["del", "", "--prefix"]), "3\n");
            let list = client.run(&["member", "list"]);
            assert!(list.contains(&store.endpoint()), "{list}");
            let refused = client.try_run(&["get", "a", "--rev", "99999"]);
            assert!(
                refused.is_err_and(|text| text.contains("required revision is a future revision"))
            );
        }
        assert_eq!(muster_ctl(&proxy, &["put", "k", "v"]), "OK\n");
        assert_eq!(muster_ctl(&proxy, &["get", "k"]), "k\nv\n");
        let health = http::get(proxy.address, "/proxy/health").expect("an answer");
        assert_eq!(health.status, 200);
    }
}

/// Its `refresh()` sends one renewal, and reads until the stream ends.
#[test]
fn python_etcd3_sees_no_difference() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let proxy = Proxy::start(&store.endpoint(), &[]);
    super::clients::python("etcd3", "etcd3_client.py", proxy.address.port(), "");
}

/// Sends these requests and their end. Returns the number of responses, and the status that ends the stream.
async fn exchange<Q: prost::Message + 'static>(
    url: &str,
    path: &'static str,
    requests: Vec<Q>,
) -> (usize, Code) {
    let endpoint = Endpoint::from_shared(url.to_owned()).expect("a URL");
    let mut client = tonic::client::Grpc::new(endpoint.connect().await.expect("a connection"));
    client.ready().await.expect("a ready channel");
    let mut count = 0;
    let read = async {
        let request = tonic::Request::new(tokio_stream::iter(requests));
        let (path, codec) = (
            PathAndQuery::from_static(path),
            ProstCodec::<Q, ()>::default(),
        );
        let mut responses = client.streaming(request, path, codec).await?.into_inner();
        while responses.message().await?.is_some() {
            count += 1;
        }
        Ok::<_, tonic::Status>(())
    };
    let ended = tokio::time::timeout(wait::LONG, read).await;
    let ended = ended.unwrap_or_else(|_| panic!("{path} at {url} does not end"));
    (count, ended.err().map_or(Code::Ok, |status| status.code()))
}

#[tokio::test]
async fn streams_end_as_they_do_in_the_store() {
    const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let proxy = Proxy::start(&store.endpoint(), &["--namespace=/n/"]);
    // Without a key, its bytes are a valid renewal. With one, they are a valid range request, and an invalid renewal.
    let put = |key: &'static [u8]| pb::PutRequest {
        key: key.into(),
        ..pb::PutRequest::default()
    };
    for url in [store.endpoint(), format!("http://{}", proxy.address)] {
        for leases in [&[][..], &[7], &[7, 7, 8, 7]] {
            let renewals = leases.iter().map(|&id| pb::LeaseKeepAliveRequest { id });
            let ended = exchange(&url, KEEP_ALIVE, renewals.collect()).await;
            assert_eq!(ended, (leases.len(), Code::Ok), "{url}");
        }
        let ended = exchange(&url, KEEP_ALIVE, vec![put(b""), put(b"\xff")]).await;
        assert_eq!(ended, (1, Code::Internal), "{url}");
        let ended = exchange(&url, "/etcdserverpb.Watch/Watch", vec![put(b"\xff")]).await;
        assert_eq!(ended, (0, Code::Internal), "{url}");
        for path in [
            "/etcdserverpb.KV/RangeStream",
            "/etcdserverpb.Maintenance/Snapshot",
        ] {
            let (count, code) = exchange(&url, path, vec![put(b"k")]).await;
            assert!(count > 0 && code == Code::Ok, "{path} at {url}: {code}");
        }
    }
}

#[test]
fn a_hundred_watchers_are_one_upstream() {
    for store_kind in makers() {
        let store = Store::start(store_kind);
        let proxy = Proxy::start(&store.endpoint(), &[]);
        // Interactive mode: many watchers on a stream, and several streams.
        let mut watchers = Vec::new();
        for _ in 0..4 {
            let mut command = proxy.client(Release::V3_5).command(&["watch", "-i"]);
            command
                .stdin(std::process::Stdio::piped())
                .stdout(std::process::Stdio::null())
                .stderr(std::process::Stdio::null());
            let mut child = command.spawn().expect("the command runs");
            let mut words = child.stdin.take().expect("its input");
            for _ in 0..25 {
                std::io::Write::write_all(&mut words, b"watch --prefix /w/\n")
                    .expect("write to stdin");
            }
            watchers.push((child, words));
        }
        proxy.wait_metric("muster_grpc_proxy_watchers", 100.0);
        proxy.wait_metric("muster_grpc_proxy_upstream_watchers", 1.0);
        wait_one_watcher(store.port());
        assert_eq!(store.client().run(&["put", "/w/k", "v"]), "OK\n");
        proxy.wait_metric("etcd_grpc_proxy_events_coalescing_total", 100.0);
        for (mut child, words) in watchers {
            drop(words);
            let _ = child.kill();
            let _ = child.wait();
        }
        proxy.wait_metric("muster_grpc_proxy_upstream_watchers", 0.0);
    }
}

#[test]
fn watchers_receive_their_events_across_a_member_restart() {
    for store_kind in makers() {
        let mut store = Store::start(store_kind);
        let proxy = Proxy::start(&store.endpoint(), &[]);
        let direct = store.client();
        for value in ["1", "2", "3"] {
            assert_eq!(direct.run(&["put", "k", value]), "OK\n");
        }
        let client = proxy.client(Release::V3_5);
        let from_now = client.spawn(&["watch", "k", "--prefix"]);
        let mut from_two = client.spawn(&["watch", "k", "--rev=3", "--prev-kv"]);
        from_two.wait_line("3", wait::LONG);
        proxy.wait_metric("muster_grpc_proxy_watchers", 2.0);
        // The proxy can resume a watcher only after the store has confirmed it. An event proves that.
        wait::until("the first event", wait::LONG, || {
            direct.try_run(&["put", "k-probe", "x"])?;
            match from_now.lines().is_empty() {
                true => Err("no event".to_owned()),
                false => Ok(()),
            }
        });
        store.kill();
        store.restart();
        let direct = store.client();
        wait::until("a put after the restart", wait::LONG, || {
            direct.try_run(&["put", "k", "4"])
        });
        assert_eq!(direct.run(&["del", "k"]), "1\n");
        // The lines of an event arrive one at a time.
        wait::until("every event at both watchers", wait::LONG, || {
            let [now, two] = [&from_now, &from_two].map(|watcher| watcher.lines().join(" "));
            let complete = now.trim_start_matches("PUT k-probe x ") == "PUT k 4 DELETE k "
                && two.starts_with("PUT k 1 k 2 PUT k 2 k 3 PUT k 3 k 4 DELETE k 4 k");
            match complete {
                true => Ok(()),
                false => Err(format!("{now:?} and {two:?}")),
            }
        });
    }
}

#[test]
fn a_compacted_start_revision_is_reported() {
    for store_kind in makers() {
        let store = Store::start(store_kind);
        let proxy = Proxy::start(&store.endpoint(), &[]);
        let direct = store.client();
        for value in ["1", "2", "3", "4"] {
            assert_eq!(direct.run(&["put", "k", value]), "OK\n");
        }
        let _ = direct.run(&["compaction", "4"]);
        let refused = proxy
            .client(Release::V3_5)
            .output(&["watch", "k", "--rev=2"]);
        let text = String::from_utf8_lossy(&refused.stderr).into_owned()
            + &String::from_utf8_lossy(&refused.stdout);
        assert!(
            text.contains("required revision has been compacted"),
            "{text}"
        );
    }
}

#[test]
fn serializable_reads_are_cached_until_their_keys_change() {
    for store_kind in makers() {
        let store = Store::start(store_kind);
        let proxy = Proxy::start(&store.endpoint(), &[]);
        let (direct, client) = (store.client(), proxy.client(Release::V3_5));
        assert_eq!(direct.run(&["put", "k", "1"]), "OK\n");
        let read = || client.run(&["get", "k", "--consistency=s", "--print-value-only"]);
        wait::until("a hit", wait::LONG, || {
            assert_eq!(read(), "1\n");
            match proxy.metric("etcd_grpc_proxy_cache_hits_total") {
                0.0 => Err("none".to_owned()),
                _ => Ok(()),
            }
        });
        // A change that bypasses the proxy is detected.
        assert_eq!(direct.run(&["put", "k", "2"]), "OK\n");
        wait::until("the new value", wait::LONG, || match read().as_str() {
            "2\n" => Ok(()),
            other => Err(other.to_owned()),
        });
        // One that does is there at once.
        for value in ["3", "4", "5", "6"] {
            assert_eq!(client.run(&["put", "k", value]), "OK\n");
            assert_eq!(read(), format!("{value}\n"));
        }
        assert!(proxy.metric("etcd_grpc_proxy_cache_misses_total") >= 5.0);
    }
}

#[test]
fn clients_see_only_the_keys_of_their_namespace() {
    for store_kind in makers() {
        let store = Store::start(store_kind);
        let proxy = Proxy::start(&store.endpoint(), &["--namespace=/n/"]);
        let (direct, client) = (store.client(), proxy.client(Release::V3_5));
        assert_eq!(direct.run(&["put", "/o/secret", "x"]), "OK\n");
        let mut watcher = client.spawn(&["watch", "", "--prefix"]);
        proxy.wait_metric("muster_grpc_proxy_watchers", 1.0);
        wait_one_watcher(store.port());
        assert_eq!(client.run(&["put", "k", "v"]), "OK\n");
        assert_eq!(direct.value("/n/k"), Ok(Some("v".to_owned())));
        watcher.wait_line("v", wait::LONG);
        assert_eq!(watcher.lines(), ["PUT", "k", "v"]);
        assert_eq!(client.keys(""), Ok(vec!["k".to_owned()]));
        let txn = client.output_with_input(&["txn"], "value(\"k\") = \"v\"\n\nget k\n\n\n");
        assert_eq!(txn.1, "SUCCESS\n\nk\nv\n", "{}", txn.2);
        assert_eq!(client.run(&["del", "", "--from-key"]), "1\n");
        assert_eq!(direct.value("/o/secret"), Ok(Some("x".to_owned())));
    }
}

#[test]
fn tokens_are_passed_through_and_responses_cached_per_user() {
    for store_kind in makers() {
        let store = Store::start(store_kind);
        let proxy = Proxy::start(&store.endpoint(), &[]);
        let (direct, client) = (store.client(), proxy.client(Release::V3_5));
        assert_eq!(direct.run(&["put", "k", "v"]), "OK\n");
        for words in [
            &["user", "add", "root:r"][..],
            &["user", "grant-role", "root", "root"],
            &["user", "add", "u:u"],
            &["auth", "enable"],
        ] {
            let _ = direct.run(words);
        }
        let read = |user: &str| {
            client.try_run(&[
                "get",
                "k",
                "--consistency=s",
                "--print-value-only",
                "--user",
                user,
            ])
        };
        for _ in 0..3 {
            assert_eq!(read("root:r"), Ok("v\n".to_owned()));
            assert!(read("u:u").is_err_and(|text| text.contains("permission denied")));
        }
        let unnamed = client.try_run(&["get", "k", "--consistency=s"]);
        assert!(unnamed.is_err_and(|text| text.contains("user name is empty")));
        // From the first revision: the store may create the watcher after the put.
        let mut watcher = client.spawn(&["watch", "k", "--rev=1", "--user", "root:r"]);
        proxy.wait_metric("muster_grpc_proxy_watchers", 1.0);
        assert_eq!(client.run(&["put", "k", "w", "--user", "root:r"]), "OK\n");
        watcher.wait_line("w", wait::LONG);
        let refused = client.output(&["watch", "k", "--user", "u:u"]);
        let text = String::from_utf8_lossy(&refused.stderr);
        assert!(text.contains("permission denied"), "{text}");
    }
}

#[test]
fn another_member_takes_over_from_one_that_ends() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 3);
    let endpoints: Vec<String> = cluster
        .all()
        .iter()
        .map(|at| cluster.address(*at).to_string())
        .collect();
    let mut proxy = Proxy::start(&endpoints.join(","), &[]);
    let client = proxy.client(Release::V3_5);
    // From the first revision: the member may create the watcher after the first put.
    let mut watcher = client.spawn(&["watch", "k", "--rev=1"]);
    proxy.wait_metric("muster_grpc_proxy_watchers", 1.0);
    assert_eq!(client.run(&["put", "k", "first"]), "OK\n");
    watcher.wait_line("first", wait::LONG);
    // The proxy is connected to the first configured endpoint.
    cluster.kill(0);
    wait::until("a write past the dead member", wait::LONG, || {
        client.try_run(&["put", "k", "second"])
    });
    watcher.wait_line("second", wait::LONG);
    proxy.process.signal(end_to_end::process::Signal::TERM);
    assert!(proxy.process.wait_exit(wait::LONG).success());
}

#[test]
fn auto_sync_discovers_unlisted_members() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 3);
    let first = cluster.address(0).to_string();
    let mut proxy = Proxy::start(&first, &["--endpoints-auto-sync-interval=1s"]);
    let found = proxy
        .process
        .wait_line("the endpoints have changed", wait::LONG);
    for member in cluster.all() {
        assert!(
            found.contains(&cluster.address(member).to_string()),
            "{found}"
        );
    }
    cluster.kill(0);
    let client = proxy.client(Release::V3_5);
    wait::until(
        "a write past the only member that was named",
        wait::LONG,
        || client.try_run(&["put", "k", "v"]),
    );
}

#[test]
fn tls_is_used_on_both_sides() {
    for store_kind in makers() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut authority = Authority::new(folder.path(), "ca");
        let pair = authority.issue("both", Holder::default());
        let (certificate, key) = (pair.certificate.display(), pair.key.display());
        let store = Store::prepare(store_kind);
        let url = format!("https://127.0.0.1:{}", store.port());
        let mut store = store
            .with_option(format!("--listen-client-urls={url}"))
            .with_option(format!("--advertise-client-urls={url}"))
            .with_option(format!("--cert-file={certificate}"))
            .with_option(format!("--key-file={key}"));
        store.restart();
        let trusted = folder.path().join("ca.pem").display().to_string();
        let proxy = Proxy::start(
            &url,
            &[
                "--cacert",
                &trusted,
                &format!("--cert-file={certificate}"),
                &format!("--key-file={key}"),
            ],
        );
        let client = Etcdctl::new(Release::V3_5, &format!("https://{}", proxy.address));
        let flags = ["--cacert", &trusted];
        let mut watcher = client.spawn(&[&flags[..], &["watch", "k"]].concat());
        wait::until("the watcher is shown a put", wait::LONG, || {
            client.try_run(&[&flags[..], &["put", "k", "v"]].concat())?;
            match watcher.lines().iter().any(|line| line == "v") {
                true => Ok(()),
                false => Err(watcher.tail()),
            }
        });
        watcher.kill();
        let direct = Command::new(MUSTER)
            .env_clear()
            .args(["ctl", "--endpoints", &url, "--cacert", &trusted, "get", "k"])
            .output()
            .expect("the command runs");
        assert_eq!(
            String::from_utf8_lossy(&direct.stdout),
            "k\nv\n",
            "{direct:?}"
        );
    }
}

/// Members that take users from certificates would take every client of the proxy for that user.
#[test]
fn a_certificate_that_names_a_user_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut authority = Authority::new(folder.path(), "ca");
    let named = authority.issue(
        "root",
        Holder {
            name: "root",
            ..Holder::default()
        },
    );
    let refused = Command::new(MUSTER)
        .env_clear()
        .args(["grpc-proxy", "start", "--endpoints=https://127.0.0.1:1"])
        .arg("--cert")
        .arg(&named.certificate)
        .arg("--key")
        .arg(&named.key)
        .output()
        .expect("the command runs");
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success(), "{stderr}");
    assert!(stderr.contains("non empty Common Name (root)"), "{stderr}");
}

#[test]
fn store_proxy_and_gateway_connect_over_unix_sockets() {
    let folder = tempfile::tempdir().expect("a folder");
    let url = |name: &str| format!("unix://{}", folder.path().join(name).display());
    let store = Store::prepare(StoreKind::Muster(MUSTER.into()));
    let mut store = store
        .with_option(format!("--listen-client-urls={}", url("store")))
        .with_option(format!("--advertise-client-urls={}", url("store")));
    store.restart();
    let start = |what: &str, upstream: &str, own: &str| {
        let mut command = Command::new(MUSTER);
        command
            .env_clear()
            .args([what, "start", "--endpoints", &url(upstream)])
            .args(["--listen-addr", &url(own)]);
        let mut process = Process::spawn(what, &mut command);
        process.wait_line("ready to proxy client requests", wait::LONG);
        process
    };
    let mut gateway = start("gateway", "store", "gateway");
    let mut proxy = start("grpc-proxy", "gateway", "proxy");
    let client = Etcdctl::new(Release::V3_5, &url("proxy"));
    assert_eq!(client.run(&["put", "k", "v"]), "OK\n");
    assert_eq!(client.value("k"), Ok(Some("v".to_owned())));
    // A second proxy reports that the file is in use; a proxy removes its own file when it exits.
    let mut second = Command::new(MUSTER);
    second.args(["gateway", "start", "--listen-addr", &url("gateway")]);
    let second = second.output().expect("the command runs");
    let text = String::from_utf8_lossy(&second.stderr);
    assert_eq!(second.status.code(), Some(1), "{text}");
    assert!(text.contains("failed to listen on unix://"), "{text}");
    for (process, file) in [(&mut proxy, "proxy"), (&mut gateway, "gateway")] {
        process.signal(end_to_end::process::Signal::TERM);
        assert!(process.wait_exit(wait::LONG).success());
        assert!(!folder.path().join(file).exists(), "{file} is left behind");
    }
}

#[test]
fn muster_and_etcd_proxies_share_one_resolver_prefix() {
    // Three: each looks after its lease once a second.
    let register = ["--resolver-prefix=proxies", "--resolver-ttl=3"];
    for store_kind in makers() {
        let mut store = Store::start(store_kind);
        let wait_for_members = |proxy: &Etcdctl, wanted: &[&str]| {
            wait::until("the proxies to be listed", wait::LONG, || {
                let list = proxy.try_run(&["member", "list"])?;
                let urls = list.lines().filter_map(|line| line.split(", ").nth(4));
                let mut urls: Vec<_> = urls.collect();
                urls.sort_unstable();
                match urls == wanted {
                    true => Ok(()),
                    false => Err(list.clone()),
                }
            });
        };
        let one = ["--advertise-client-url=one:1"];
        let mut muster = Proxy::start(&store.endpoint(), &[&register[..], &one].concat());
        let client = muster.client(Release::V3_5);
        wait_for_members(&client, &["one:1"]);

        let address = format!("127.0.0.1:{}", port::free());
        let mut command = Command::new(programs::etcd_3_5("etcd"));
        command
            .args(["grpc-proxy", "start", "--endpoints", &store.endpoint()])
            .args(["--listen-addr", &address, "--advertise-client-url=two:2"])
            .args(register);
        let _theirs = Process::spawn("grpc-proxy of etcd", &mut command);
        let etcd_proxy_client = Etcdctl::new(Release::V3_5, &address);
        wait_for_members(&client, &["one:1", "two:2"]);
        wait_for_members(&etcd_proxy_client, &["one:1", "two:2"]);

        // After its lease is revoked, the proxy registers again with a new one.
        let leases = store.client().run(&["lease", "list"]);
        for lease in leases.lines().skip(1) {
            // In a stall the lease expires first.
            if let Err(output) = store.client().try_run(&["lease", "revoke", lease]) {
                assert!(output.contains("lease not found"), "{output}");
            }
        }
        wait_for_members(&client, &["one:1", "two:2"]);

        muster.process.signal(end_to_end::process::Signal::TERM);
        assert!(muster.process.wait_exit(wait::LONG).success());
        // etcd's proxy keeps listing every proxy that it has ever seen.
        // Its key is missing for a moment if its lease has expired in a stall. muster's must be gone at once.
        wait::until("the key of etcd's proxy", wait::LONG, || {
            let left = store.client().keys("proxies/")?;
            assert!(left.iter().all(|key| key == "proxies/two:2"), "{left:?}");
            left.first().map(drop).ok_or_else(|| "no key".to_owned())
        });

        let again = Proxy::start(&store.endpoint(), &[&register[..], &one].concat());
        let client = again.client(Release::V3_5);
        wait_for_members(&client, &["one:1", "two:2"]);
        store.kill();
        store.restart();
        wait_for_members(&client, &["one:1", "two:2"]);
    }
    let refused = Command::new(MUSTER)
        .args(["grpc-proxy", "start", "--advertise-client-url=one:1"])
        .arg(register[0])
        .output()
        .expect("the command runs");
    let text = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{text}");
    assert!(text.contains("--resolver-ttl"), "{text}");
}
