//! Keys from real servers other than etcd: a first read, then every change, across restarts of the server. confd runs in this
//! process, with the original's command line.

#![expect(clippy::unwrap_used, reason = "a fault in a test ends it")]

use std::ffi::OsString;
use std::time::{Duration, Instant};

use clap::Parser as _;
use confd::{Agent, Args};
use end_to_end::authority::{Authority, Holder, Pair};
use end_to_end::confdir::Confdir;
use end_to_end::consul::Consul;
use end_to_end::dns::Dns;
use end_to_end::nginx::Nginx;
use end_to_end::port;
use end_to_end::redis::Redis;
use end_to_end::vault::{self, Vault};
use end_to_end::wait;
use end_to_end::zookeeper::ZooKeeper;
use serde_json::json;
use tokio::runtime::Runtime;
use zookeeper::{Acl, Client, CreateMode, Options};

/// A running confd and its folder.
struct Fixture {
    confdir: Confdir,
    runtime: Runtime,
    agent: Option<Agent>,
}

#[derive(clap::Parser)]
struct Program {
    #[command(flatten)]
    args: Args,
}

impl Fixture {
    /// Renders `template` from `keys` into `out`, from the backend that the flags name.
    fn new(keys: &str, template: &str, flags: &str) -> Self {
        Self::with(Confdir::new(), keys, template, flags)
    }

    /// The same in a folder that holds something already.
    fn with(confdir: Confdir, keys: &str, template: &str, flags: &str) -> Self {
        confdir.add("out", keys, template, "");
        let words = flags.split_whitespace().map(OsString::from);
        let words = confd::settings::dialect::translate(words).args;
        let words = std::iter::once("confd".into()).chain(words);
        let args = Args {
            confdir: Some(confdir.path().to_owned()),
            state_dir: Some(confdir.path().join("state")),
            ..Program::try_parse_from(words).unwrap().args
        };
        let runtime = Runtime::new().unwrap();
        let agent = runtime.block_on(Agent::start(args.resolve().unwrap()));
        Self {
            confdir,
            runtime,
            agent: Some(agent.unwrap()),
        }
    }

    #[track_caller]
    fn becomes(&self, text: &str) {
        self.confdir.becomes("out", text);
    }

    /// Waits until the source reports an error.
    #[track_caller]
    fn wait_for_fault(&self, word: &str) {
        let status = self.agent.as_ref().unwrap().status();
        wait::until("the source to report the error", wait::LONG, || {
            let source = &status.borrow().source;
            match &source.error {
                Some(error) if error.contains(word) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
}

impl Fixture {
    /// Waits until the source has this hint.
    #[track_caller]
    fn advises(&self, word: &str) {
        let status = self.agent.as_ref().unwrap().status();
        wait::until("the source to give a hint", wait::LONG, || {
            match &status.borrow().source.hint {
                Some(hint) if hint.contains(word) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    /// Waits until the agent reports this warning, or no warning if `word` is empty.
    #[track_caller]
    fn warns(&self, word: &str) {
        let status = self.agent.as_ref().unwrap().status();
        wait::until("the agent's warning", wait::LONG, || {
            match status.borrow().problems.join("; ") {
                actual if actual.contains(word) && actual.is_empty() == word.is_empty() => Ok(()),
                actual => Err(actual),
            }
        });
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        if let Some(agent) = self.agent.take() {
            self.runtime.block_on(agent.stop());
        }
    }
}

/// An authority, a server certificate and a client certificate, in a folder of their own.
struct Certificates {
    folder: tempfile::TempDir,
    server: Pair,
    own: Pair,
}

impl Certificates {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut authority = Authority::new(folder.path(), "ca");
        let server = authority.issue("server", Holder::default());
        let own = authority.issue("own", Holder::default());
        Self {
            folder,
            server,
            own,
        }
    }

    fn authority(&self) -> String {
        self.folder.path().join("ca.pem").display().to_string()
    }

    /// confd's flags for them.
    fn flags(&self) -> String {
        let (certificate, key) = (self.own.certificate.display(), self.own.key.display());
        format!(
            "-client-ca-keys {} -client-cert {certificate} -client-key {key}",
            self.authority()
        )
    }
}

/// Every key below `/app` and its value.
const ALL: &str = "{% for pair in gets(pattern='/app/*') %}{{ pair.key }}={{ pair.value }}\n{% endfor %}\
                   {% for pair in gets(pattern='/app/*/*') %}{{ pair.key }}={{ pair.value }}\n{% endfor %}";

#[test]
fn redis_strings_and_hashes_are_read_and_watched() {
    let mut redis = Redis::start(&["--notify-keyspace-events", "KA", "--requirepass", "word"]);
    redis.execute(&["SET", "/app/name", "first"]);
    redis.execute(&["HSET", "/app/db", "user", "u", "port", "5432"]);
    redis.execute(&["SET", "/apple", "not ours"]);
    redis.execute(&["RPUSH", "/app/list", "neither text nor hash"]);
    let node = redis.address();
    // The original takes the password there.
    let flags = format!("-backend redis -node {node} -client-key word -watch");
    let fixture = Fixture::new("/app", ALL, &flags);
    let db = "/app/db/port=5432\n/app/db/user=u\n";
    fixture.becomes(&format!("/app/name=first\n{db}"));
    // Long before anything is read unasked.
    redis.execute(&["SET", "/app/name", "second"]);
    fixture.becomes(&format!("/app/name=second\n{db}"));
    redis.execute(&["HDEL", "/app/db", "port"]);
    redis.execute(&["SET", "/app/short", "lived", "PX", "1"]);
    redis.execute(&["DEL", "/app/name"]);
    fixture.becomes("/app/db/user=u\n");
    redis.kill();
    fixture.wait_for_fault("Redis at");
    redis.restart();
    redis.execute(&["RENAME", "/app/db", "/app/other"]);
    fixture.becomes("/app/other/user=u\n");
}

#[test]
fn redis_that_is_flushed_is_empty_soon() {
    let redis = Redis::start(&["--notify-keyspace-events", "KA"]);
    redis.execute(&["SET", "/app/name", "first"]);
    let flags = format!("-backend redis -node {} -watch", redis.address());
    let fixture = Fixture::new("/app", ALL, &flags);
    fixture.becomes("/app/name=first\n");
    let since = Instant::now();
    redis.execute(&["FLUSHALL"]);
    fixture.becomes("");
    // All keys are read again after 60 s, even without notifications.
    assert!(since.elapsed() < Duration::from_secs(40));
}

/// Three servers that share the slots of a cluster.
fn redis_cluster() -> Vec<Redis> {
    let servers: Vec<(Redis, String)> = (0..3)
        .map(|_| {
            let bus = port::free().to_string();
            let flags = ["--cluster-enabled", "yes", "--cluster-port", &bus];
            let flags = [&flags[..], &["--notify-keyspace-events", "KA"]].concat();
            (Redis::start(&flags), bus)
        })
        .collect();
    let slots = [("0", "5000"), ("5001", "10000"), ("10001", "16383")];
    for ((server, _), (first, last)) in servers.iter().zip(slots) {
        server.execute(&["CLUSTER", "ADDSLOTSRANGE", first, last]);
    }
    for (server, bus) in &servers[1..] {
        let port = server.address().port().to_string();
        let meet = ["CLUSTER", "MEET", "127.0.0.1", &port, bus];
        servers[0].0.execute(&meet);
    }
    for (server, _) in &servers {
        wait::until("the cluster to be whole", wait::LONG, || {
            match server.ask(&["CLUSTER", "INFO"]) {
                actual if actual.contains("cluster_state:ok") => Ok(()),
                actual => Err(actual),
            }
        });
    }
    servers.into_iter().map(|(server, _)| server).collect()
}

#[test]
fn redis_cluster_is_read_from_all_its_nodes() {
    let servers = redis_cluster();
    let put = |name: &str, value: &str| {
        servers[0].execute(&["-c", "SET", &format!("/app/{name}"), value]);
    };
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    names.iter().for_each(|name| put(name, "1"));
    let flags = format!("-backend redis -node {} -watch", servers[1].address());
    let fixture = Fixture::new("/app", ALL, &flags);
    let text = |last: &str| {
        let lines = names.map(|name| match name {
            "h" => format!("/app/h={last}\n"),
            _ => format!("/app/{name}=1\n"),
        });
        lines.concat()
    };
    fixture.becomes(&text("1"));
    put("h", "2");
    fixture.becomes(&text("2"));
    // A slot on its way may be seen by neither side.
    let (own, other) = (&servers[0], servers[1].ask(&["CLUSTER", "MYID"]));
    own.execute(&["CLUSTER", "SETSLOT", "7", "MIGRATING", &other]);
    let late = Fixture::new("/app", ALL, &flags);
    late.wait_for_fault("slots are moving");
    assert_eq!(late.confdir.rendered("out"), None);
    own.execute(&["CLUSTER", "SETSLOT", "7", "STABLE"]);
    late.becomes(&text("2"));
}

#[test]
fn redis_without_notifications_is_polled_with_a_custom_separator() {
    let redis = Redis::start(&[]);
    redis.execute(&["-n", "2", "SET", "app:name", "first"]);
    redis.execute(&["-n", "2", "SET", "app:db:user", "u"]);
    redis.execute(&["SET", "app:name", "in another database"]);
    let node = redis.address();
    let flags = format!("redis --node {node}/2 --separator : --poll-interval 100ms");
    let fixture = Fixture::new("/app", ALL, &flags);
    fixture.becomes("/app/name=first\n/app/db/user=u\n");
    redis.execute(&["-n", "2", "SET", "app:name", "second"]);
    fixture.becomes("/app/name=second\n/app/db/user=u\n");
}

#[test]
fn consul_answers_when_something_changed() {
    let mut consul = Consul::start();
    consul.put("/v1/kv/app/name", "first");
    consul.put("/v1/kv/app/db/user", "u");
    consul.put("/v1/kv/apple", "not ours");
    let node = consul.address();
    let flags = format!("-backend consul -node 127.0.0.1:1 -node {node} -watch");
    let fixture = Fixture::new("/app", ALL, &flags);
    fixture.becomes("/app/name=first\n/app/db/user=u\n");
    for name in ["second", "third"] {
        consul.put("/v1/kv/app/name", name);
        fixture.becomes(&format!("/app/name={name}\n/app/db/user=u\n"));
    }
    // It forgets everything, its index as well.
    consul.kill();
    fixture.wait_for_fault("Consul at");
    consul.restart();
    consul.put("/v1/kv/app/name", "recreated");
    fixture.becomes("/app/name=recreated\n");
}

#[test]
fn consul_that_hides_keys_empties_no_file() {
    let certificates = Certificates::new();
    let consul = Consul::guarded(
        certificates.folder.path(),
        certificates.authority().as_ref(),
        &certificates.server,
        "the-token",
    );
    let put = |path: &str, body: &str| consul.put(&format!("{path}?token=the-token"), body);
    let policy = |folder: &str| {
        let rules = format!("key_prefix \"{folder}/\" {{ policy = \"read\" }}");
        json!({"Name": "reader", "Rules": rules}).to_string()
    };
    put("/v1/acl/policy", &policy("app"));
    let token = "11111111-1111-1111-1111-111111111111";
    let reader = json!({"SecretID": token, "Policies": [{"Name": "reader"}]});
    put("/v1/acl/token", &reader.to_string());
    put("/v1/kv/app/name", "first");
    put("/v1/kv/app/db/user", "u");
    let flags = format!("-backend consul -node {}", consul.address());
    let fixture = Fixture::new("/app", ALL, &format!("{flags} -auth-token {token}"));
    fixture.becomes("/app/name=first\n/app/db/user=u\n");
    // Without its token it is shown nothing, with status 404.
    let nameless = Fixture::new("/app", ALL, &flags);
    nameless.wait_for_fault("the token may not read /app/");
    assert_eq!(nameless.confdir.rendered("out"), None);
    // The policy of a running one's token changes.
    let found = consul.get("/v1/acl/policies");
    let found: Vec<serde_json::Value> = serde_json::from_str(&found).unwrap();
    let reader = found.iter().find(|policy| policy["Name"] == "reader");
    let reader = reader.and_then(|policy| policy["ID"].as_str()).unwrap();
    let reader = format!("/v1/acl/policy/{reader}");
    put(&reader, &policy("other"));
    // A query that waits already is answered with the rights it began with.
    put("/v1/kv/app/name", "second");
    fixture.becomes("/app/name=second\n/app/db/user=u\n");
    put("/v1/kv/app/name", "third");
    fixture.wait_for_fault("the token may not read /app/");
    assert_eq!(
        fixture.confdir.rendered("out").unwrap(),
        "/app/name=second\n/app/db/user=u\n"
    );
    put(&reader, &policy("app"));
    fixture.becomes("/app/name=third\n/app/db/user=u\n");
    // The only readable key is deleted.
    consul.delete("/v1/kv/app/name?token=the-token");
    consul.delete("/v1/kv/app/db/user?token=the-token");
    fixture.becomes("");
}

#[test]
fn consul_has_connections_left_for_others() {
    let consul = Consul::start();
    let folders: Vec<String> = (0..20).map(|number| format!("/app{number:02}")).collect();
    for folder in &folders {
        consul.put(&format!("/v1/kv{folder}/name"), "0");
    }
    let flags = format!("-backend consul -node {} -watch", consul.address());
    let keys = folders.join(", ");
    let template = "{{ getv(key='/app00/name') }} {{ getv(key='/app19/name') }}\n";
    let fixture = Fixture::new(&keys, template, &flags);
    fixture.becomes("0 0\n");
    // Each dropped query would keep its connection, of which Consul grants 200.
    for number in 1..=15 {
        consul.put("/v1/kv/app00/name", &number.to_string());
        fixture.becomes(&format!("{number} 0\n"));
    }
    assert!(consul.get("/v1/status/leader").contains("127.0.0.1"));
}

#[test]
fn zookeeper_leaf_nodes_are_read_and_watched() {
    let mut server = ZooKeeper::start();
    let runtime = Runtime::new().unwrap();
    let address = server.address().to_string();
    let connect = || {
        let options = Options::default();
        runtime
            .block_on(Client::connect(&address, &options))
            .unwrap()
    };
    let client = connect();
    let make = |path: &str, value: &str| {
        let (open, kind) = (Acl::Open, CreateMode::Persistent);
        let made = runtime.block_on(client.create(path, value.as_bytes(), open, kind));
        made.unwrap();
    };
    make("/app", "a folder");
    make("/app/name", "first");
    make("/app/db", "a folder");
    make("/app/db/user", "u");
    make("/apple", "not ours");
    let flags = format!("-backend zookeeper -node {} -watch", server.address());
    let fixture = Fixture::new("/app", ALL, &flags);
    fixture.becomes("/app/name=first\n/app/db/user=u\n");
    runtime
        .block_on(client.set_data("/app/name", b"second", None))
        .unwrap();
    make("/app/new", "n");
    fixture.becomes("/app/name=second\n/app/new=n\n/app/db/user=u\n");
    for path in ["/app/new", "/app/db/user"] {
        runtime.block_on(client.delete(path, None)).unwrap();
    }
    // The former folder is now a leaf.
    fixture.becomes("/app/db=a folder\n/app/name=second\n");
    drop(client);
    server.kill();
    fixture.wait_for_fault("ZooKeeper: ");
    server.restart();
    runtime
        .block_on(connect().set_data("/app/name", b"third", None))
        .unwrap();
    fixture.becomes("/app/db=a folder\n/app/name=third\n");
}

#[test]
fn vault_is_read_in_both_versions_and_its_token_kept_alive() {
    let server = Vault::start(Duration::from_secs(2));
    server.put("kv/app/name", json!({"value": "first"}));
    server.put("secret/app/db", json!({"user": "u", "password": "p"}));
    let node = server.address();
    let (role, secret) = vault::ROLE;
    let flags = format!(
        "-backend vault -node http://{node} -auth-type app-role -role-id {role} -secret-id {secret} \
         -path team/approle -watch --poll-interval 100ms"
    );
    let template = "{{ getv(key='/kv/app/name') }} {{ getv(key='/secret/app/db/user', default='-') }} \
                    {{ getv(key='/secret/app/new', default='-') }}\n";
    let fixture = Fixture::new("/kv/app, /secret/app", template, &flags);
    fixture.becomes("first u -\n");
    server.put("kv/app/name", json!({"value": "second"}));
    server.put("secret/app/new", json!({"value": "n"}));
    server.delete("secret/app/db");
    fixture.becomes("second - n\n");
    wait::until("the token to be renewed", wait::LONG, || {
        match server.renewals() {
            0 => Err("not yet".to_owned()),
            _ => Ok(()),
        }
    });
    let logins = server.logins();
    server.revoke();
    server.put("kv/app/name", json!({"value": "third"}));
    fixture.becomes("third - n\n");
    assert!(
        server.logins() > logins,
        "confd logs in again after its token was revoked"
    );
    server.seal(true);
    fixture.wait_for_fault("Vault is sealed");
    server.put("kv/app/name", json!({"value": "fourth"}));
    server.seal(false);
    fixture.becomes("fourth - n\n");
}

#[test]
fn vault_accepts_each_login_method_and_a_refused_login_is_reported() {
    let server = Vault::start(Duration::from_secs(60));
    server.put("kv/app", json!({"value": "text"}));
    let node = server.address();
    let (name, password) = vault::USERPASS;
    let (app, user) = vault::APPLICATION;
    for login in [
        format!("-auth-token {}", vault::ROOT),
        format!("-auth-type userpass -username {name} -password {password}"),
        format!("-auth-type app-id -app-id {app} -user-id {user}"),
    ] {
        let flags = format!("-backend vault -node {node} {login}");
        let fixture = Fixture::new("/kv/app", "{{ getv(key='/kv/app') }}\n", &flags);
        fixture.becomes("text\n");
    }
    let login = "-auth-type userpass -username nora -password wrong";
    let flags = format!("-backend vault -node {node} {login}");
    let fixture = Fixture::new("/kv/app", "{{ getv(key='/kv/app') }}\n", &flags);
    fixture.wait_for_fault("invalid role or secret ID");
}

#[test]
fn redis_over_tls_accepts_a_user_with_a_client_certificate() {
    let certificates = Certificates::new();
    let tls = port::free().to_string();
    let file = |path: &std::path::Path| path.display().to_string();
    let certificate = file(&certificates.server.certificate);
    let (key, authority) = (file(&certificates.server.key), certificates.authority());
    let rules = "nora on >word ~/app* &* +@read +@pubsub +@connection +@transaction";
    let mut settings = vec![
        "--tls-port",
        &tls,
        "--tls-cert-file",
        &certificate,
        "--tls-key-file",
        &key,
        "--tls-ca-cert-file",
        &authority,
        "--notify-keyspace-events",
        "KA",
        "--requirepass",
        "another",
        "--user",
    ];
    settings.extend(rules.split(' '));
    settings.extend("--user ned on >word ~/app* &* +@read +@pubsub +@connection".split(' '));
    let redis = Redis::start(&settings);
    redis.execute(&["SET", "/app/name", "first"]);
    let flags = |name: &str, password: &str| {
        format!(
            "-backend redis -node rediss://127.0.0.1:{tls} {} -username {name} -password {password}",
            certificates.flags()
        )
    };
    let fixture = Fixture::new("/app", ALL, &flags("nora", "word"));
    fixture.becomes("/app/name=first\n");
    redis.execute(&["SET", "/app/name", "second"]);
    fixture.becomes("/app/name=second\n");
    Fixture::new("/app", ALL, &flags("nora", "wrong")).wait_for_fault("Redis at");
    let fixture = Fixture::new("/app", ALL, &flags("ned", "word"));
    fixture.wait_for_fault("no permissions");
    fixture.advises("~/app* &__keyspace@0__:/app*");
    let nameless =
        format!("-backend redis -node rediss://127.0.0.1:{tls} -username nora -password word");
    Fixture::new("/app", ALL, &nameless).wait_for_fault("Redis at");
}

#[test]
fn consul_over_tls_accepts_a_token() {
    let certificates = Certificates::new();
    let authority = certificates.authority();
    let consul = Consul::guarded(
        certificates.folder.path(),
        authority.as_ref(),
        &certificates.server,
        "the-token",
    );
    let put = |value| consul.put("/v1/kv/app/name?token=the-token", value);
    put("first");
    let node = consul.secure_address();
    let flags = |token: &str| {
        let certificates = certificates.flags();
        format!("-backend consul -scheme https -node {node} {certificates} {token}")
    };
    let fixture = Fixture::new("/app", ALL, &flags("-auth-token the-token"));
    fixture.becomes("/app/name=first\n");
    put("second");
    fixture.becomes("/app/name=second\n");
    Fixture::new("/app", ALL, &flags("-auth-token wrong")).wait_for_fault("status 403");
}

#[test]
fn zookeeper_shows_guarded_nodes_to_their_owner() {
    let server = ZooKeeper::start();
    let runtime = Runtime::new().unwrap();
    let nora = Options {
        user: Some(("nora".to_owned(), "word".to_owned())),
        ..Options::default()
    };
    let address = server.address().to_string();
    let client = runtime.block_on(Client::connect(&address, &nora)).unwrap();
    for (path, value) in [("/app", ""), ("/app/name", "first")] {
        let (guarded, kind) = (Acl::CreatorOnly, CreateMode::Persistent);
        let made = runtime.block_on(client.create(path, value.as_bytes(), guarded, kind));
        made.unwrap();
    }
    let node = server.address();
    let flags = |password: &str| {
        format!("-backend zookeeper -node {node} -username nora -password {password}")
    };
    let fixture = Fixture::new("/app", ALL, &flags("word"));
    fixture.becomes("/app/name=first\n");
    runtime
        .block_on(client.set_data("/app/name", b"second", None))
        .unwrap();
    fixture.becomes("/app/name=second\n");
    Fixture::new("/app", ALL, &flags("wrong")).wait_for_fault("ZooKeeper: ");
}

/// nginx terminates TLS for the server, as is common, and requires a client certificate.
#[test]
fn vault_over_tls_accepts_a_certificate_login() {
    let certificates = Certificates::new();
    let server = Vault::start(Duration::from_secs(60));
    server.put("kv/app/name", json!({"value": "first"}));
    let port = port::free();
    let main = format!(
        "worker_processes 1;\npid nginx.pid;\nevents {{}}\nhttp {{\n  access_log off;\n  server {{\n    \
         listen 127.0.0.1:PORT ssl;\n    ssl_certificate {};\n    ssl_certificate_key {};\n    \
         ssl_client_certificate {};\n    ssl_verify_client on;\n    location / {{ proxy_pass http://{}; }}\n  }}\n}}\n",
        certificates.server.certificate.display(),
        certificates.server.key.display(),
        certificates.authority(),
        server.address(),
    );
    let _nginx = Nginx::start(certificates.folder.path(), &main, port);
    let node = format!(
        "-backend vault -node https://127.0.0.1:{port} -auth-token {}",
        vault::ROOT
    );
    let flags = format!("{node} --poll-interval 100ms {}", certificates.flags());
    let fixture = Fixture::new("/kv/app", "{{ getv(key='/kv/app/name') }}\n", &flags);
    fixture.becomes("first\n");
    server.put("kv/app/name", json!({"value": "second"}));
    fixture.becomes("second\n");
    let nameless = format!("{node} -client-ca-keys {}", certificates.authority());
    Fixture::new("/kv/app", "x\n", &nameless).wait_for_fault("status 400");
}

#[test]
fn a_certificate_that_has_expired_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let mut authority = Authority::new(folder.path(), "ca");
    let good = authority.issue("good", Holder::default());
    let expired = Holder {
        days: -1,
        begins: -9,
        ..Holder::default()
    };
    let expired = authority.issue("expired", expired);
    let server = Vault::start(Duration::from_secs(60));
    server.put("kv/app/name", json!({"value": "first"}));
    let port = port::free();
    let serve = |pair: &Pair| {
        let main = format!(
            "worker_processes 1;\npid nginx.pid;\nevents {{}}\nhttp {{\n  access_log off;\n  server {{\n    \
             listen 127.0.0.1:PORT ssl;\n    ssl_certificate {};\n    ssl_certificate_key {};\n    \
             location / {{ proxy_pass http://{}; }}\n  }}\n}}\n",
            pair.certificate.display(),
            pair.key.display(),
            server.address(),
        );
        Nginx::start(folder.path(), &main, port)
    };
    let nginx = serve(&good);
    let flags = format!(
        "-backend vault -node https://127.0.0.1:{port} -auth-token {} --poll-interval 100ms -client-ca-keys {}",
        vault::ROOT,
        folder.path().join("ca.pem").display()
    );
    let fixture = Fixture::new("/kv/app", "{{ getv(key='/kv/app/name') }}\n", &flags);
    fixture.becomes("first\n");
    drop(nginx);
    server.put("kv/app/name", json!({"value": "second"}));
    let nginx = serve(&expired);
    fixture.wait_for_fault("certificate");
    assert_eq!(fixture.confdir.rendered("out").unwrap(), "first\n");
    drop(nginx);
    let _nginx = serve(&good);
    fixture.becomes("second\n");
}

#[test]
fn servers_are_found_by_their_records_and_followed_when_they_move() {
    let record = |server: &Redis| {
        (
            "_redis._tcp.shop.test",
            1,
            1,
            server.address().port(),
            "localhost",
        )
    };
    let (mut old, new) = (Redis::start(&[]), Redis::start(&[]));
    let dns = Dns::start(&[record(&old)]);
    old.execute(&["SET", "/app/name", "old"]);
    new.execute(&["SET", "/app/name", "new"]);
    let server = dns.address();
    let flags = format!("-backend redis -srv-domain shop.test --srv-server {server}");
    let fixture = Fixture::new("/app", ALL, &flags);
    fixture.becomes("/app/name=old\n");
    dns.change(&[record(&new)]);
    old.kill();
    fixture.becomes("/app/name=new\n");
}

#[test]
fn changed_settings_apply_at_once_and_invalid_ones_are_ignored() {
    let confdir = Confdir::new();
    let here = confdir.path().display().to_string();
    let settings = |file: &str, more: &str| {
        format!(
            "backend = \"env\"\n{more}\n[backends.live]\nbackend = \"file\"\nfile = [\"{here}/{file}.yaml\"]\n"
        )
    };
    for name in ["one", "two"] {
        confdir.write(&format!("{name}.yaml"), &format!("app: {{name: {name}}}\n"));
    }
    confdir.write("confd.toml", &settings("one", ""));
    let fixture = Fixture::with(confdir, "/app]\nbackends: [live", ALL, "");
    fixture.becomes("/app/name=one\n");
    let write = |text: &str| fixture.confdir.write("confd.toml", text);
    // A file that does not parse, one with an unknown key, and one without a setting that a resource needs.
    for (text, expected) in [
        ("backend = ", "not TOML"),
        (
            &*settings("two", "interva = 5"),
            "did you mean \"interval\"?",
        ),
        ("backend = \"env\"\n", "live: is not defined in confd.toml"),
    ] {
        write(text);
        fixture.warns(expected);
    }
    fixture.becomes("/app/name=one\n");
    write(&settings("two", ""));
    fixture.becomes("/app/name=two\n");
    fixture.warns("");
    write(&settings("two", "interval = 60"));
    fixture.warns("need a restart: interval");
}
