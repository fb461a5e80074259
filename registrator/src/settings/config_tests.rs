use store_client::endpoint::ENDPOINTS_DEFAULT;

use super::*;
use crate::rules::gate::Gate;

fn file(text: &str) -> Result<Config, ConfigError> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("registrator.yaml");
    std::fs::write(&path, text).unwrap();
    Config::resolve(&Args {
        config: Some(path),
        ..Args::default()
    })
}

#[test]
fn a_config_file_is_equivalent_to_flags() {
    let config = file(concat!(
        "endpoints: [a, 'https://b:1']\nttl: 15\nlayout: registrator\nprefix: /x\nnode: n\n",
        "ip: 10.0.0.5\ninternal: true\nresync: 2m\non-stop: revoke\nlisten: 127.0.0.1:0\ngate: mark\n",
        "gate-timeout: 1500ms\n"
    ))
    .unwrap();
    assert_eq!(config.store.endpoints.len(), 2);
    assert_eq!((config.ttl_seconds, config.resync.as_secs()), (15, 120));
    assert_eq!(config.rules.layouts, [Layout::new(Kind::Registrator, "x")]);
    assert_eq!(
        (config.node.as_deref(), config.rules.internal),
        (Some("n"), true)
    );
    let gate = Gate {
        policy: crate::rules::gate::Policy::Mark,
        timeout_ms: Some(1_500),
    };
    assert_eq!(config.rules.gate, gate);
    assert_eq!(config.on_stop, StopPolicy::Revoke);
    let defaults = file("").unwrap();
    assert_eq!(defaults.ttl_seconds, TTL_SECONDS_DEFAULT);
    assert_eq!(defaults.store.endpoints[0].to_string(), ENDPOINTS_DEFAULT);
}

#[test]
fn a_flag_overrides_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("c.yaml");
    std::fs::write(&path, "ttl: 15s\nnode: file\n").unwrap();
    let config = Config::resolve(&Args {
        config: Some(path),
        node: Some("flag".into()),
        ..Args::default()
    })
    .unwrap();
    assert_eq!(
        (config.node.as_deref(), config.ttl_seconds),
        (Some("flag"), 15)
    );
}

#[test]
fn errors_have_a_location_and_a_suggestion() {
    for (text, part, hint) in [
        ("a: 1\nttl: 3\n", ".yaml:1: unknown option", "known options"),
        (
            "ttl: 3\nendpoint: x\n",
            ".yaml:2: unknown option",
            "did you mean endpoints?",
        ),
        (
            "\n\n'nodeid' : x\n",
            ".yaml:3: unknown option",
            "did you mean node-id?",
        ),
        ("ttl: 0\n", "option ttl", ""),
        ("ttl: soon\n", "option ttl", ""),
        ("layout: fancy\n", "option layout", "skydns=cluster.local"),
        ("layout: skydns\n", "option layout", "skydns=cluster.local"),
        ("layout: [native, registrator]\n", "free of overlaps", ""),
        ("layout: [grpc, traefik=grpc/x]\n", "free of overlaps", ""),
        ("gate: ajar\n", "off, wait or mark", ""),
        ("gate-timeout: soon\n", "option gate-timeout", ""),
        ("ip: 0.0.0.0\n", "option ip", ""),
        ("ip: here\n", "option ip", ""),
        (
            "docker-host: /var/run/docker.sock\n",
            "option docker-host",
            "",
        ),
        ("endpoints: ftp://x\n", "ftp://x", "write it as"),
        ("user: me\n", "--user me: expected NAME:PASSWORD", ""),
        ("cert: /nowhere\n", "--cert and --key", ""),
        ("cacert: /nowhere\n", "/nowhere", "check the path"),
        ("listen: 80\n", "listen", ""),
        ("ttl: {a: b}\n", "ttl", ""),
        ("[", "configuration", "known options"),
    ] {
        let error = file(text).expect_err(text);
        assert!(error.to_string().contains(part), "{text}: {error}");
        assert!(
            error.hint().unwrap_or_default().contains(hint),
            "{text}: {:?}",
            error.hint()
        );
    }
}

#[test]
fn several_layouts() {
    let args = |layout: &[&str]| Args {
        layout: layout.iter().map(|&text| text.to_owned()).collect(),
        prefix: Some("/x".to_owned()),
        ..Args::default()
    };
    let want = [
        Layout::new(Kind::Native, "x"),
        Layout::new(Kind::SkyDns, "/skydns/local/cluster"),
        Layout::new(Kind::Grpc, "grpc"),
    ];
    for given in [
        &["native,skydns=cluster.local,grpc"][..],
        &["native", "skydns=cluster.local", "grpc"],
    ] {
        assert_eq!(Config::resolve(&args(given)).unwrap().rules.layouts, want);
    }
    let listed = file("layout: [native, skydns=cluster.local, grpc]\nprefix: x\n").unwrap();
    assert_eq!(listed.rules.layouts, want);
}

fn words(line: &str) -> Result<Config, String> {
    #[derive(clap::Parser)]
    struct Program {
        #[command(flatten)]
        args: Args,
    }
    let words = line
        .split_whitespace()
        .map(std::ffi::OsString::from)
        .collect();
    let mut all = vec![std::ffi::OsString::from("registrator")];
    all.extend(crate::settings::upstream::expand_args(words));
    let program =
        <Program as clap::Parser>::try_parse_from(all).map_err(|error| error.to_string())?;
    Config::resolve(&program.args).map_err(|error| error.to_string())
}

#[test]
fn upstream_s_command_line() {
    let config = words(
        "-ip 10.0.0.7 -internal -explicit -tags a,b -useIpFromLabel addr -ttl 40 -ttl-refresh 20 -resync 0 \
         -deregister on-success -cleanup -retry-attempts -1 -retry-interval 500 etcd://h1:1/services",
    )
    .unwrap();
    assert_eq!(
        config.rules.layouts,
        [Layout::new(Kind::Registrator, "services")]
    );
    assert_eq!(config.store.endpoints[0].to_string(), "http://h1:1");
    assert_eq!((config.ttl_seconds, config.resync), (40, RESYNC_DEFAULT));
    assert_eq!(
        config.rules.host.configured,
        ["10.0.0.7".parse::<IpAddr>().unwrap()]
    );
    assert!(config.rules.internal && config.rules.upstream_names);
    assert_eq!(config.rules.keep_failed_ms, Some(40_000));
    assert_eq!(config.rules.tags, ["a", "b"]);
    assert_eq!(
        config.rules.admission.address_label.as_deref(),
        Some("addr")
    );
    assert!(config.rules.admission.explicit && !config.rules.admission.opt_in);
    let defaults = words("-ttl=0 -ttl-refresh=0 -resync=0 -ip= -tags= consul:").unwrap();
    assert_eq!(defaults.ttl_seconds, words("consul:").unwrap().ttl_seconds);
    for (line, part) in [
        ("-ttl 10 -ttl-refresh 10 etcd://h", "ttl-refresh"),
        ("-ttl-refresh 10 etcd://h", "ttl-refresh"),
        ("-deregister never etcd://h", "always or on-success"),
        ("skydns2://h", "is not a DNS name"),
        ("consul://h --layout native", "a fixed layout"),
        ("-internal=maybe etcd://h", "--internal"),
        ("--family ipv5", "ipv4, ipv6"),
        ("--prefer 10.0.0.0/99", "an address range"),
        ("--filter (", "option filter"),
    ] {
        let why = words(line).map(|_| ()).unwrap_err();
        assert!(why.contains(part), "{line}: {why}");
    }
}

#[test]
fn an_etcd_registry_heeds_the_variables_of_a_fork() {
    let dir = tempfile::tempdir().unwrap();
    let cacert = dir.path().join("ca.pem");
    std::fs::write(&cacert, "a certificate").unwrap();
    let members = |registry: Option<&str>, cacert: Option<String>| -> Vec<String> {
        let config = Config::resolve(&Args {
            registry: registry.map(str::to_owned),
            etcd_endpoints: Some("h2:1, h3".to_owned()),
            etcd_cacert: cacert,
            ..Args::default()
        });
        let endpoints = config.unwrap().store.endpoints;
        endpoints.iter().map(ToString::to_string).collect()
    };
    let registry = Some("etcd://h1:1/p");
    assert_eq!(
        members(registry, Some(String::new())),
        ["http://h1:1", "http://h2:1", "http://h3:2379"]
    );
    let cacert = cacert.display().to_string();
    assert_eq!(
        members(registry, Some(cacert))[..2],
        ["https://h1:1", "https://h2:1"]
    );
    // Without a registry they are etcd's own.
    assert_eq!(members(None, None), [ENDPOINTS_DEFAULT]);
}

#[test]
fn layouts_replace_those_of_the_file_and_templates_add_to_them() {
    let text = "layout: grpc\nlayout-template: [b]\ninternal: false\npublish-status: true\n";
    let file: file::File = serde_yaml::from_str(text).unwrap();
    let args = file.merge_into(Args {
        layout: vec!["native".into()],
        layout_template: vec!["a".into()],
        internal: true,
        publish_status: Some(false),
        ..Args::default()
    });
    assert_eq!(args.layout, ["native"]);
    assert_eq!(args.layout_template, ["a", "b"]);
    assert_eq!((args.internal, args.publish_status), (true, Some(false)));
}

#[test]
fn the_config_file_applies_to_other_registries_too() {
    let dir = tempfile::tempdir().unwrap();
    let (path, cacert) = (
        dir.path().join("registrator.yaml"),
        dir.path().join("ca.pem"),
    );
    std::fs::write(&cacert, "a certificate").unwrap();
    std::fs::write(&path, format!("cacert: {}\nttl: 30\n", cacert.display())).unwrap();
    let resolve = |registry: &str| {
        Config::resolve(&Args {
            config: Some(path.clone()),
            registry: Some(registry.to_owned()),
            ttl_refresh: Some("10".to_owned()),
            ..Args::default()
        })
    };
    let Registry::Consul(options) = resolve("consul://127.0.0.1:8500").unwrap().registry else {
        panic!("not Consul")
    };
    assert_eq!(options.ca_file, Some(cacert));
    let refused = resolve("zookeeper://127.0.0.1/services").unwrap_err();
    assert!(refused.to_string().contains("cacert"), "{refused}");
}
