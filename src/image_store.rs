//! Keeps the store in muster's image from silently dropping what the replaced image did: a password, TLS settings, a restore
//! or a volume. A store that has data starts with a warning, unless it would lose a protection. A new store is refused.
//!
//! etcd's own image reads only etcd's variables, which the store honours or refuses itself. Bitnami's scripts add the others.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use agent::Failure;
use agent::process::MountInfo;
use store_server::config::sources::{ParsedSettings, Source};

pub(crate) type Environment = std::collections::BTreeMap<String, String>;

const PAGE: &str = "docs/migrate/from-etcd.md#in-a-compose-file";
/// Where the images of etcd and Bitnami, and published examples, have the data. `/data` and `/etcd` are missing because they
/// may hold snapshots or certificates instead.
const DATA_FOLDERS: [&str; 16] = [
    "/bitnami",
    "/bitnami/etcd",
    "/bitnami/etcd/data",
    "/data.etcd",
    "/data/etcd",
    "/default.etcd",
    "/etcd-data",
    "/etcd/data",
    "/etcd_data",
    "/etcddata",
    "/opt/bitnami/etcd/data",
    "/var/etcd",
    "/var/etcd/data",
    "/var/lib/etcd",
    "/var/lib/etcd-data",
    "/var/lib/etcd/data",
];
/// Bitnami's image passes this file to etcd if it exists. The second name is that of its earlier versions.
const CONFIG_FILES: [&str; 2] = [
    "/opt/bitnami/etcd/conf/etcd.yaml",
    "/opt/bitnami/etcd/conf/etcd.conf.yml",
];
/// Parts of the names of etcd's settings that restrict access.
const PROTECTIONS: [&str; 10] = [
    "ALLOWED",
    "AUTH",
    "CA_FILE",
    "CERT",
    "CIPHER",
    "CORS",
    "CRL",
    "KEY_FILE",
    "TLS",
    "WHITELIST",
];
/// Bitnami's image reads each of these from the file that `NAME_FILE` names.
const FROM_FILES: [&str; 6] = [
    "ETCD_AUTO_TLS",
    "ETCD_CERT_FILE",
    "ETCD_CLIENT_CERT_AUTH",
    "ETCD_KEY_FILE",
    "ETCD_PEER_AUTO_TLS",
    "ETCD_TRUSTED_CA_FILE",
];
/// With these, Bitnami's image fills a new store from a snapshot.
const RESTORES: [&str; 2] = ["ETCD_DISASTER_RECOVERY", "ETCD_START_FROM_SNAPSHOT"];

/// A setting that the store would ignore.
struct Dropped {
    failure: Failure,
    /// Whether the store is less protected without it.
    is_unprotected: bool,
}

/// Refuses the store, or prints warnings. `flags` are the store's; it reports invalid ones itself.
pub(crate) fn check(flags: &[OsString], environment: &Environment) -> Result<(), Failure> {
    let Ok(settings) = ParsedSettings::read(flags.iter().cloned(), std::env::vars_os()) else {
        return Ok(());
    };
    let (active, args) = (protections(&settings), settings.args);
    if args.version || args.print_config {
        return Ok(());
    }
    let data_dir = args.data_dir.filter(|path| !path.as_os_str().is_empty());
    let data_dir = data_dir.unwrap_or_else(|| PathBuf::from(format!("{}.etcd", args.name)));
    let data_dir = (fs::canonicalize(&data_dir).or_else(|_| std::path::absolute(&data_dir)))
        .unwrap_or(data_dir);
    let mounts = agent::process::mounts();
    let mut entries = fs::read_dir(&data_dir).into_iter().flatten().flatten();
    let has_data = entries.any(|entry| entry.file_name() != "lost+found");
    let mut found = Vec::new();
    if let Some(failure) = dropped_password(environment) {
        let is_unprotected = !has_data || !has_authentication(&data_dir, &args.wal_dir)?;
        found.push(Dropped {
            failure,
            is_unprotected,
        });
    }
    found.extend(dropped_variables(environment, &active));
    if args.config_file.is_none() {
        let file = CONFIG_FILES.iter().find(|file| Path::new(file).exists());
        found.extend(file.map(|file| dropped_file(file, &active)));
    }
    found.extend(
        unused_volume(&mounts, &data_dir, has_data).map(|failure| Dropped {
            failure,
            is_unprotected: false,
        }),
    );
    for Dropped {
        failure,
        is_unprotected,
    } in found
    {
        if is_unprotected || !has_data {
            return Err(failure);
        }
        eprintln!(
            "warning: {}\nhint: {}",
            failure.message,
            failure.hint.unwrap_or_default()
        );
    }
    Ok(())
}

fn has_authentication(data_dir: &Path, wal_dir: &str) -> Result<bool, Failure> {
    let wal_dir = (!wal_dir.is_empty()).then(|| Path::new(wal_dir));
    let stored = store_server::replica::store::read(data_dir, wal_dir)
        .map_err(|error| Failure::from_error(&error).maybe_hint(error.hint()))?;
    Ok(stored.is_some_and(|(_, machine)| machine.auth().enabled()))
}

fn is_off(value: &str) -> bool {
    matches!(&*value.to_lowercase(), "" | "0" | "false" | "no" | "*")
}

fn is_protection(setting: &str) -> bool {
    PROTECTIONS.iter().any(|part| setting.contains(part))
}

/// The protections that are turned on, named like their variables without `ETCD_`.
fn protections(settings: &ParsedSettings) -> BTreeSet<String> {
    let effective = settings.effective.iter();
    let given =
        effective.filter(|setting| setting.source != Source::Default && !is_off(&setting.value));
    let names = given.map(|setting| setting.name.to_uppercase().replace('-', "_"));
    names.filter(|name| is_protection(name)).collect()
}

/// A file that does not load may have any protection.
fn dropped_file(file: &str, active: &BTreeSet<String>) -> Dropped {
    let settings = ParsedSettings::read([format!("--config-file={file}").into()], []);
    Dropped {
        failure: Failure::usage(format!("only Bitnami's image reads {file} by default"))
            .hint(format!("set ETCD_CONFIG_FILE={file}")),
        is_unprotected: !settings.is_ok_and(|settings| protections(&settings).is_subset(active)),
    }
}

/// Bitnami's root password, which makes its image turn authentication on.
pub(crate) fn dropped_password(environment: &Environment) -> Option<Failure> {
    let name = ["ETCD_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD_FILE"]
        .into_iter()
        .find(|name| environment.get(*name).is_some_and(|text| !text.is_empty()))?;
    let message = format!("{name} belongs to Bitnami's image, and would not protect this store");
    Some(Failure::usage(message).hint(
        "remove the variable; after the start, run `etcdctl user add root` and `etcdctl auth enable` once, unless \
         authentication is already enabled",
    ))
}

/// `active` are the store's own protections.
fn dropped_variables(environment: &Environment, active: &BTreeSet<String>) -> Vec<Dropped> {
    let given = environment.iter().filter(|(_, value)| !is_off(value));
    let dropped = given.filter_map(|(name, _)| {
        let (setting, hint) = replacement(name)?;
        let message = format!("{name} belongs to Bitnami's image, and has no effect on this store");
        Some(Dropped {
            failure: Failure::usage(message).hint(hint),
            is_unprotected: is_protection(setting) && !active.contains(setting),
        })
    });
    dropped.collect()
}

/// The setting that a variable stands for, and what to do. `None` if the store loses neither protection nor data by ignoring it.
fn replacement(name: &str) -> Option<(&str, String)> {
    let plain = name.strip_suffix("_FILE");
    if let Some(setting) = name.strip_prefix("ETCD_CFG_") {
        // Bitnami puts `CLIENT_` before the clients' TLS settings, where etcd has no prefix.
        let short = setting.strip_prefix("CLIENT_");
        let setting = short.filter(|rest| *rest != "CERT_AUTH").unwrap_or(setting);
        let setting = match setting {
            "CA_FILE" => "TRUSTED_CA_FILE",
            "PEER_CA_FILE" => "PEER_TRUSTED_CA_FILE",
            other => other,
        };
        (is_protection(setting) || setting.contains("_DIR"))
            .then(|| (setting, format!("rename the variable to ETCD_{setting}")))
    } else if RESTORES.contains(&plain.unwrap_or(name)) {
        let hint = "remove the variable; `etcdutl snapshot restore` fills a new data folder from a snapshot";
        Some((name, hint.to_owned()))
    } else {
        let plain = plain.filter(|plain| FROM_FILES.contains(plain))?;
        let hint = format!("remove the variable, and set {plain} itself");
        Some((plain.strip_prefix("ETCD_")?, hint))
    }
}

/// Finds a volume that is meant for the data, while the data is on none.
fn unused_volume(mounts: &[MountInfo], data_dir: &Path, has_data: bool) -> Option<Failure> {
    let mut mounts = mounts.iter().filter_map(|mount| {
        // A folder of the host's tmpfs outlives the container, unlike a tmpfs of the container's own.
        let is_temporary = mount.root == "/" && mount.fs_type == "tmpfs";
        let point = mount.mount_point.to_string_lossy().replace(r"\040", " ");
        (point != "/" && mount.mount_options.contains_key("rw")).then_some((point, is_temporary))
    });
    if mounts.clone().any(|(point, _)| data_dir.starts_with(point)) {
        return None;
    }
    let (volume, _) = mounts
        .find(|(point, is_temporary)| !is_temporary && DATA_FOLDERS.contains(&point.as_str()))?;
    let message = format!(
        "the data folder {} is outside the volume at {volume}, so recreating the container loses all keys",
        data_dir.display()
    );
    let hint = if has_data {
        format!(
            "save a snapshot before you recreate the container, and restore it into a volume; see {PAGE}"
        )
    } else {
        format!(
            "mount a new volume at /var/lib/muster instead, and set neither --data-dir nor ETCD_DATA_DIR; see {PAGE}"
        )
    };
    Some(Failure::usage(message).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bitnami_s_protections_name_their_replacement() {
        for (variable, expected) in [
            ("ETCD_ROOT_PASSWORD_FILE=/p", Some("already enabled")),
            (
                "ETCD_CFG_CLIENT_CERT_AUTH=true",
                Some(" ETCD_CLIENT_CERT_AUTH"),
            ),
            ("ETCD_CFG_CLIENT_KEY_FILE=/k", Some(" ETCD_KEY_FILE")),
            ("ETCD_CFG_PEER_AUTO_TLS=true", Some(" ETCD_PEER_AUTO_TLS")),
            ("ETCD_CFG_DATA_DIR=/d", Some(" ETCD_DATA_DIR")),
            (
                "ETCD_CLIENT_CERT_AUTH_FILE=/a",
                Some("ETCD_CLIENT_CERT_AUTH itself"),
            ),
            ("ETCD_START_FROM_SNAPSHOT=yes", Some("from a snapshot")),
            ("ETCD_DISASTER_RECOVERY=no", None),
            ("ETCD_ROOT_PASSWORD=", None),
            ("ETCD_CFG_AUTO_TLS=false", None),
            ("ETCD_CFG_LOG_LEVEL=debug", None),
            ("ETCD_CERT_FILE=/c", None),
        ] {
            let (name, value) = variable.split_once('=').unwrap();
            let environment = Environment::from([(name.to_owned(), value.to_owned())]);
            let dropped = dropped_variables(&environment, &BTreeSet::new()).pop();
            let failure = dropped_password(&environment).or(dropped.map(|dropped| dropped.failure));
            let hint = failure.and_then(|failure| failure.hint);
            assert_eq!(hint.is_some(), expected.is_some(), "{variable}");
            let hint = hint.unwrap_or_default();
            assert!(hint.ends_with(expected.unwrap_or_default()), "{hint}");
        }
    }

    fn active(flags: &str) -> BTreeSet<String> {
        let flags = flags.split_whitespace().map(OsString::from);
        protections(&ParsedSettings::read(flags, []).unwrap())
    }

    #[test]
    fn a_store_is_unprotected_unless_its_own_setting_is_on() {
        for (variable, flags, is_unprotected) in [
            ("ETCD_CFG_CLIENT_CERT_AUTH", "", true),
            (
                "ETCD_CFG_CLIENT_CERT_AUTH",
                "--client-cert-auth=false",
                true,
            ),
            ("ETCD_CFG_CLIENT_CERT_AUTH", "--peer-client-cert-auth", true),
            ("ETCD_CFG_CLIENT_CERT_AUTH", "--client-cert-auth", false),
            ("ETCD_CFG_CLIENT_CERT_FILE", "--cert-file=c", false),
            ("ETCD_CFG_CORS", "--cors=*", true),
            ("ETCD_TRUSTED_CA_FILE_FILE", "", true),
            ("ETCD_TRUSTED_CA_FILE_FILE", "--trusted-ca-file=c", false),
            ("ETCD_CFG_DATA_DIR", "", false),
            ("ETCD_START_FROM_SNAPSHOT", "", false),
        ] {
            let environment = Environment::from([(variable.to_owned(), "true".to_owned())]);
            let dropped = dropped_variables(&environment, &active(flags));
            assert_eq!(
                dropped[0].is_unprotected, is_unprotected,
                "{variable} {flags}"
            );
        }
    }

    #[test]
    fn an_ignored_file_counts_with_its_protections() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let tls = "client-transport-security: {client-cert-auth: true}";
        for (text, flags, is_unprotected) in [
            ("name: a", "", false),
            (tls, "", true),
            (tls, "--client-cert-auth", false),
            ("{", "", true),
        ] {
            fs::write(&file, text).unwrap();
            let dropped = dropped_file(file.path().to_str().unwrap(), &active(flags));
            assert_eq!(dropped.is_unprotected, is_unprotected, "{text} {flags}");
        }
    }

    #[test]
    fn a_volume_for_the_data_must_hold_the_data() {
        let default = "/var/lib/muster/default.etcd";
        for (mounts, data_dir, is_unused) in [
            ("/bitnami/etcd rw", default, true),
            ("/var/lib/etcd rw,relatime", default, true),
            ("/var/lib/etcd rw", "/var/lib/etcd2", true),
            ("/var/lib/etcd rw", "/var/lib/etcd/data", false),
            ("/var/lib/etcd rw;/var/lib/muster rw", default, false),
            ("/var/lib/etcd rw;/my\\040data rw", "/my data", false),
            ("/var/lib/etcd ro", default, false),
            ("/var/lib/etcd/certs rw", default, false),
            ("/etc/hosts rw", default, false),
            ("/etcd_data rw", default, true),
            ("/var/etcd/data rw", default, true),
            ("/data rw", default, false),
        ] {
            let mounts = mounts.split(';').chain(["/ rw"]);
            let lines: Vec<MountInfo> = mounts
                .map(|mount| format!("2 1 8:1 /source {mount} - ext4 /dev/a rw"))
                .map(|line| MountInfo::from_line(&line).unwrap())
                .collect();
            let found = unused_volume(&lines, Path::new(data_dir), false);
            assert_eq!(found.is_some(), is_unused, "{lines:?} {data_dir}");
        }
    }

    #[test]
    fn the_manual_lists_every_data_folder() {
        let page = include_str!("../docs/migrate/from-etcd.md");
        for folder in DATA_FOLDERS {
            assert!(page.contains(&format!("`{folder}`")), "{folder}");
        }
    }

    #[test]
    fn a_tmpfs_is_no_volume_unless_it_is_the_host_s() {
        for (root, is_unused) in [("/", false), ("/etcd", true)] {
            let line = format!("2 1 0:9 {root} /var/lib/etcd rw shared:1 - tmpfs tmpfs rw");
            let found = unused_volume(
                &[MountInfo::from_line(&line).unwrap()],
                Path::new("/var/lib/muster/a.etcd"),
                false,
            );
            assert_eq!(found.is_some(), is_unused, "{line}");
        }
    }
}
