use std::path::Path;

use super::*;

fn args(confdir: &Path) -> Args {
    Args {
        confdir: Some(confdir.to_owned()),
        ..Args::default()
    }
}

fn endpoints(config: &Config) -> Vec<String> {
    match &config.backend {
        BackendKind::Store(options) => options.endpoints.iter().map(ToString::to_string).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn defaults_without_a_file() {
    let home = tempfile::tempdir().unwrap();
    let config = args(home.path()).resolve().unwrap();
    assert_eq!(endpoints(&config), ["http://127.0.0.1:2379"]);
    assert_eq!(
        (config.interval, config.defaults.prefix.as_str()),
        (INTERVAL_DEFAULT, "")
    );
    assert_eq!(config.state_dir, Some(PathBuf::from(STATE_DIR_DEFAULT)));
    assert!(!config.onetime && !config.noop && config.listen.is_none());
}

#[test]
fn the_file_of_the_original_is_read_and_the_command_line_wins() {
    let home = tempfile::tempdir().unwrap();
    let file = "backend = \"etcdv3\"\nnodes = [\"http://a:1\", \"http://b:2\"]\nprefix = \"/file\"\ninterval = 30\n\
                username = \"u\"\npassword = \"p\"\nnoop = true\n";
    std::fs::write(home.path().join("confd.toml"), file).unwrap();
    let config = args(home.path()).resolve().unwrap();
    assert_eq!(endpoints(&config), ["http://a:1", "http://b:2"]);
    assert_eq!(
        (
            config.interval,
            config.defaults.prefix.as_str(),
            config.noop
        ),
        (Duration::from_secs(30), "/file", true)
    );
    let BackendKind::Store(options) = &config.backend else {
        panic!()
    };
    assert_eq!(options.user, Some(("u".to_owned(), "p".to_owned())));
    let given = Args {
        connection: ConnectionArgs {
            endpoints: vec!["c:3".to_owned()],
            user: Some("x:y".to_owned()),
            ..ConnectionArgs::default()
        },
        prefix: Some("/flag".to_owned()),
        interval: Some("5s".to_owned()),

        ..args(home.path())
    };
    let config = given.resolve().unwrap();
    assert_eq!(endpoints(&config), ["http://c:3"]);
    assert_eq!(
        (config.interval, config.defaults.prefix.as_str()),
        (Duration::from_secs(5), "/flag")
    );
    let BackendKind::Store(options) = &config.backend else {
        panic!()
    };
    assert_eq!(options.user, Some(("x".to_owned(), "y".to_owned())));
}

#[test]
fn a_name_may_contain_a_colon_if_the_password_is_separate() {
    let home = tempfile::tempdir().unwrap();
    for (password, login) in [("c", ("a:b", "c")), ("", ("a", "b"))] {
        let given = Args {
            connection: ConnectionArgs {
                user: Some("a:b".to_owned()),
                password: Some(password.to_owned()),
                ..ConnectionArgs::default()
            },

            ..args(home.path())
        };
        let BackendKind::Store(options) = given.resolve().unwrap().backend else {
            panic!()
        };
        assert_eq!(options.user, Some((login.0.to_owned(), login.1.to_owned())));
    }
}

#[test]
fn the_file_of_the_fork_is_read() {
    let home = tempfile::tempdir().unwrap();
    let file = "backend = \"etcd\"\nfailure_mode = \"fail-fast\"\nsync_only = true\nkeep_stage_file = true\nlog_level = \"debug\"\n\
                log-format = \"json\"\ndebounce = \"2s\"\nbatch_interval = \"5s\"\nmetrics_addr = \"127.0.0.1:9100\"\n\
                check_cmd_timeout = \"3s\"\npreflight_timeout = \"7s\"\ntemplate_cache = false\nstat_cache_ttl = \"1s\"\n\
                dial_timeout = \"5s\"\nretry_max_attempts = 3\n[backends.base]\nbackend = \"env\"\nread_timeout = \"1s\"\n";
    std::fs::write(home.path().join("confd.toml"), file).unwrap();
    let config = args(home.path()).resolve().unwrap();
    assert!(config.fail_fast && config.sync_only && config.keep_stage_file);
    assert_eq!(
        (config.log_level.as_str(), config.log_json),
        ("debug", Some(true))
    );
    assert_eq!(config.listen, "127.0.0.1:9100".parse().ok());
    let seconds = Duration::from_secs;
    assert_eq!(
        (
            config.defaults.quiet_min,
            config.defaults.quiet_max,
            config.defaults.check_cmd_timeout,
            config.startup_timeout
        ),
        (seconds(2), Some(seconds(5)), seconds(3), seconds(7))
    );
    let without: Vec<&str> = config
        .notes
        .iter()
        .filter_map(|note| note.split_once(": ")?.1.split_once(" has no effect: "))
        .map(|(key, _)| key)
        .collect();
    assert_eq!(
        without,
        [
            "dial_timeout",
            "retry_max_attempts",
            "stat_cache_ttl",
            "template_cache",
            "read_timeout"
        ]
    );
    // Settings without a name in the original are read as the original reads them; muster's own name takes precedence.
    let file = "OneTime = true\nKeepStageFile = true\ndebounce = \"2s\"\nquiet_min = \"1s\"\n";
    std::fs::write(home.path().join("confd.toml"), file).unwrap();
    let config = args(home.path()).resolve().unwrap();
    assert!(config.onetime && config.keep_stage_file && config.notes.is_empty());
    assert_eq!(config.defaults.quiet_min, seconds(1));
}

#[test]
fn errors_have_a_location_and_a_hint() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("confd.toml");
    for (file, message, hint) in [
        (
            "log_format = \"xml\"\n",
            "--log-format \"xml\" is not known",
            Some("text or json"),
        ),
        ("a = 1\nb = \"\n", "not TOML", None),
        ("prefix = 3\n", "prefix is not a string", None),
        ("nodes = [1]\n", "nodes is not a list of strings", None),
        (
            "interval = \"soon\"\n",
            "--interval \"soon\" is not a duration",
            Some("write a duration like"),
        ),
        (
            "backend = \"ftp\"\n",
            "backend ftp: is not known",
            Some("known: store"),
        ),
        (
            "listen = \"9190\"\n",
            "--listen \"9190\" is not a valid address",
            Some("write it like"),
        ),
        (
            "endpoints = \"ftp://a\"\n",
            "read endpoint",
            Some("write it as"),
        ),
    ] {
        std::fs::write(&path, file).unwrap();
        let error = args(home.path()).resolve().unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
        assert_eq!(error.hint().is_some(), hint.is_some(), "{error}");
        assert!(
            hint.is_none_or(|hint| error.hint().unwrap().starts_with(hint)),
            "{:?}",
            error.hint()
        );
    }
    let missing = Args {
        config_file: Some("/nonexistent.yaml".into()),
        ..args(home.path())
    };
    assert!(matches!(
        missing.resolve(),
        Err(ConfigError::Unreadable { .. })
    ));
}

#[test]
fn config_keys_that_the_original_ignores_produce_a_note() {
    let home = tempfile::tempdir().unwrap();
    let notes = |name: &str, text: &str| {
        let path = home.path().join(name);
        std::fs::write(&path, text).unwrap();
        let config_file = Some(path);
        let args = Args {
            config_file,
            ..args(home.path())
        };
        args.resolve().map(|config| config.notes)
    };
    for (text, count) in [
        ("debug = true\nverbose = true\nquiet = false\n", 3),
        ("[confd]\nbackend = \"consul\"\n", 1),
        (
            "[template]\nsrc = \"a.tmpl\"\ndest = \"/a\"\nkeys = [\"/a\"]\n",
            1,
        ),
        ("\u{feff}backend = \"env\"\n", 0),
    ] {
        let notes = notes("confd.toml", text).unwrap();
        assert_eq!(notes.len(), count, "{notes:?}");
    }
    let near = notes("confd.toml", "bakcend = \"etcd\"\n").unwrap();
    assert!(near[0].ends_with("did you mean \"backend\"?"), "{near:?}");
    let strict = notes("confd.yaml", "bakcend: etcd\n").unwrap_err();
    assert!(strict.to_string().contains("unknown key"), "{strict}");
    let missing = Args {
        config_file: Some(home.path().join("none.toml")),
        ..args(home.path())
    };
    let notes = missing.resolve().unwrap().notes;
    assert!(notes[0].ends_with("none.toml does not exist"), "{notes:?}");
}

#[test]
fn the_environment_of_both_confds_counts() {
    let home = tempfile::tempdir().unwrap();
    let with = |change: fn(&mut Args)| {
        let mut args = args(home.path());
        change(&mut args);
        args.resolve().unwrap()
    };
    let peers = |args: &mut Args| args.access.etcdctl_peers = Some("http://a:1,b:2".to_owned());
    assert_eq!(endpoints(&with(peers)), ["http://a:1", "http://b:2"]);
    let mut args = args(home.path());
    peers(&mut args);
    for (backend, node, first) in [
        ("etcd", None, "http://a:1"),
        ("etcd", Some("c:3"), "http://c:3"),
        ("etcdv3", None, ENDPOINTS_DEFAULT),
    ] {
        args.backend = Some(backend.to_owned());
        args.connection.endpoints = node.map(str::to_owned).into_iter().collect();
        assert_eq!(endpoints(&args.resolve().unwrap())[0], first, "{backend}");
    }
    let config = with(|args| args.access.metrics_addr = Some(":9100".to_owned()));
    assert_eq!(config.listen, "0.0.0.0:9100".parse().ok());
    let config = with(|args| args.access.metrics_addr = Some(String::new()));
    assert_eq!(config.listen, None);
    for (text, on) in [
        ("1", Ok(true)),
        ("true", Ok(true)),
        ("0", Ok(false)),
        ("", Ok(false)),
    ] {
        assert_eq!(boolean(text), on, "{text:?}");
    }
    assert!(boolean("maybe").is_err());
}

#[test]
fn the_command_line_is_sound() {
    use clap::{Args as _, Command};
    Args::augment_args(Command::new("confd")).debug_assert();
}
