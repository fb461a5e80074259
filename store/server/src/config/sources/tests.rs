//! Command lines and environments as people write them for etcd.

use std::time::Duration;

use super::*;

fn read(flags: &[&str], environment: &[(&str, &str)]) -> Result<ParsedSettings, ArgsError> {
    ParsedSettings::read(
        flags.iter().map(OsString::from),
        environment
            .iter()
            .map(|(name, value)| (OsString::from(name), OsString::from(value))),
    )
}

#[test]
fn all_spellings_of_a_flag() {
    for flags in [
        &["--name", "n", "--data-dir=d", "--snapshot-count=7"][..],
        &["-name", "n", "-data-dir=d", "-snapshot-count", "7"],
        &["-name=n", "--data-dir", "d", "--snapshot-count", "7"],
        &[
            "--name=first",
            "--name=n",
            "--data-dir=d",
            "--snapshot-count=7",
        ],
    ] {
        let args = read(flags, &[]).unwrap().args;
        assert_eq!(args.name, "n", "{flags:?}");
        assert_eq!(args.data_dir.as_deref(), Some("d".as_ref()), "{flags:?}");
        assert_eq!(args.snapshot_count, 7, "{flags:?}");
    }
}

#[test]
fn switches_are_read_as_go_reads_them() {
    for (flag, wanted) in [
        ("--unsafe-no-fsync", true),
        ("-unsafe-no-fsync", true),
        ("--unsafe-no-fsync=true", true),
        ("--unsafe-no-fsync=1", true),
        ("--unsafe-no-fsync=F", false),
    ] {
        let parsed = read(&[flag, "--name", "n"], &[]).unwrap();
        assert_eq!(parsed.args.unsafe_no_fsync, wanted, "{flag}");
        assert_eq!(parsed.args.name, "n", "{flag} swallowed the next argument");
    }
    assert!(read(&["--unsafe-no-fsync=maybe"], &[]).is_err());
}

#[test]
fn a_flag_wins_over_the_environment_with_a_warning() {
    let environment = [("ETCD_NAME", "from-env"), ("ETCD_MAX_TXN_OPS", "9")];
    let parsed = read(&["--name=from-flag"], &environment).unwrap();
    assert_eq!(parsed.args.name, "from-flag");
    assert_eq!(parsed.args.max_txn_ops, 9);
    assert_eq!(
        parsed.warnings,
        ["ETCD_NAME is overridden by the flag --name and not used"]
    );
}

#[test]
fn variables_that_are_not_flags() {
    let parsed = read(
        &[],
        &[
            ("ETCD_NAME", ""),
            ("ETCD_UNSUPPORTED_ARCH", "riscv64"),
            ("ETCD_NONSENSE", "x"),
            ("ETCDCTL_API", "3"),
            ("HOME", "/"),
        ],
    )
    .unwrap();
    assert_eq!(parsed.args.name, "default");
    assert_eq!(parsed.warnings, ["ETCD_NONSENSE is unknown and ignored"]);
}

#[test]
fn experimental_spellings_are_taken_with_a_warning() {
    let parsed = read(&["--experimental-watch-progress-notify-interval=5s"], &[]).unwrap();
    assert_eq!(
        parsed.args.watch_progress_notify_interval,
        Duration::from_secs(5)
    );
    assert_eq!(
        parsed.warnings,
        [
            "--experimental-watch-progress-notify-interval is now called --watch-progress-notify-interval"
        ]
    );
}

#[test]
fn unsupported_flags_are_accepted_with_neutral_values() {
    let parsed = read(
        &[
            "--cert-file=",
            "--client-cert-auth=false",
            "--proxy",
            "off",
            "--auth-token=simple",
            "--logger=zap",
            "-enable-grpc-gateway",
            "--name",
            "n",
        ],
        &[
            ("ETCD_PEER_AUTO_TLS", "false"),
            ("ETCD_ENABLE_PPROF", "false"),
        ],
    )
    .unwrap();
    assert_eq!(parsed.args.name, "n");
    assert!(parsed.warnings.is_empty());
}

#[test]
fn unsupported_flags_are_refused_with_other_values() {
    for (flags, environment, setting) in [
        (&["--proxy", "on"][..], &[][..], "--proxy=on"),
        (&["--proxy=on"], &[], "--proxy=on"),
        (&["-proxy", "on"], &[], "--proxy=on"),
        (
            &["--experimental-enable-v2v3=/v2"],
            &[],
            "--enable-v2v3=/v2",
        ),
        (
            &[],
            &[("ETCD_DISCOVERY_PROXY", "k")],
            "ETCD_DISCOVERY_PROXY=k",
        ),
    ] {
        match read(flags, environment) {
            Err(ArgsError::Config(error @ ConfigError::Unsupported { .. })) => {
                assert!(error.to_string().starts_with(setting), "{error}");
                let hint = error.hint().unwrap();
                assert!(hint.starts_with("remove the flag"), "{hint}");
            }
            other => panic!("{flags:?}: {other:?}"),
        }
    }
}

#[test]
fn flags_of_etcd_3_4_map_to_their_current_equivalents() {
    let folder = tempfile::tempdir().unwrap();
    let file = |text: &str| {
        let path = folder.path().join(text.len().to_string());
        std::fs::write(&path, text).unwrap();
        format!("--config-file={}", path.display())
    };
    let (debug, packages) = (file("debug: true\n"), file("log-package-levels: a=B\n"));
    for (flags, environment, level, warnings) in [
        (&["--debug"][..], &[][..], "debug", 1),
        (&["--debug=true", "--log-level=warn"], &[], "debug", 1),
        (&["--debug=false", "--log-level=warn"], &[], "warn", 1),
        (
            &["--log-package-levels", "etcdserver=DEBUG"],
            &[],
            "info",
            1,
        ),
        (&["--log-package-levels=a=B"], &[], "info", 1),
        (&[], &[("ETCD_DEBUG", "true")], "debug", 1),
        (
            &["--log-level=error"],
            &[("ETCD_DEBUG", "true")],
            "error",
            1,
        ),
        (&[], &[("ETCD_LOG_PACKAGE_LEVELS", "a=B")], "info", 1),
        (&[&debug], &[], "debug", 1),
        (&[&debug, "--log-level=warn"], &[], "warn", 1),
        (&[&packages], &[], "info", 1),
    ] {
        let parsed = read(flags, environment).unwrap();
        let of = parsed.effective.iter().find(|of| of.name == "log-level");
        assert_eq!(of.unwrap().value, level, "{flags:?} {environment:?}");
        assert_eq!(parsed.warnings.len(), warnings, "{:?}", parsed.warnings);
        assert!(parsed.warnings[0].contains("3.4"), "{:?}", parsed.warnings);
    }
}

#[test]
fn mistakes_are_clap_errors_with_a_suggestion() {
    let error = read(&["--data-dri", "x"], &[]).unwrap_err().to_string();
    assert!(error.contains("--data-dir"), "{error}");
    for flags in [
        &["--snapshot-count=x"][..],
        &["--max-txn-ops"],
        &["stray"],
        &["--grpc-keepalive-timeout=5"],
    ] {
        assert!(
            matches!(read(flags, &[]), Err(ArgsError::Clap(_))),
            "{flags:?}"
        );
    }
}

#[test]
fn no_flag_is_in_both_lists() {
    for arg in Args::command().get_arguments() {
        if let Some(long) = arg.get_long() {
            assert!(ignored_flags::find(long).is_none(), "--{long}");
        }
    }
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("etcd.yaml");
    let text = "name: of-file\nmax-txn-ops: 7\nsnapshot-count: 8\nexperimental-watch-progress-notify-interval: \
                5000000000\ndatadir: x\nlogger: zap\n";
    std::fs::write(&path, text).unwrap();
    let path = path.to_str().unwrap();
    let environment = [("ETCD_MAX_TXN_OPS", "9"), ("ETCD_SNAPSHOT_COUNT", "10")];
    for (flags, more) in [
        (vec!["--config-file", path, "--snapshot-count=11"], None),
        (
            vec!["--snapshot-count=11"],
            Some(("ETCD_CONFIG_FILE", path)),
        ),
    ] {
        let environment: Vec<_> = environment.into_iter().chain(more).collect();
        let parsed = read(&flags, &environment).unwrap();
        assert_eq!(parsed.args.name, "of-file");
        assert_eq!(parsed.args.max_txn_ops, 9);
        assert_eq!(parsed.args.snapshot_count, 11);
        let progress = parsed.args.watch_progress_notify_interval;
        assert_eq!(progress, Duration::from_secs(5));
        let near = parsed
            .warnings
            .iter()
            .any(|line| line.contains("did you mean data-dir?"));
        assert!(near, "{:?}", parsed.warnings);
        let lines: Vec<String> = parsed.effective.iter().map(Effective::to_string).collect();
        for line in [
            "name: \"of-file\"  # configuration file",
            "max-txn-ops: \"9\"  # ETCD_MAX_TXN_OPS",
            "snapshot-count: \"11\"  # flag",
            "max-wals: \"5\"  # default",
        ] {
            assert!(
                lines.iter().any(|known| known == line),
                "{line}: {lines:#?}"
            );
        }
        // The printed configuration can be read back.
        let printed = folder.path().join("printed.yaml");
        std::fs::write(&printed, lines.join("\n")).unwrap();
        let again = read(&["--config-file", printed.to_str().unwrap()], &[]).unwrap();
        assert_eq!(again.args.snapshot_count, 11);
        assert_eq!(again.args.name, "of-file");
    }
    assert!(matches!(
        read(&["--config-file=/nowhere/c.yaml"], &[]),
        Err(ArgsError::Config(ConfigError::File { .. }))
    ));
}
