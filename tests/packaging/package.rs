//! The Debian package comes, is replaced by a newer one and goes, in a root of its own: dpkg is the real one, its calls to systemd
//! are recorded.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use end_to_end::programs;

use crate::packaging::{MUSTER, output_of, shipped};

const UNITS: [&str; 10] = [
    "muster.service",
    "muster-backup.service",
    "muster-backup.timer",
    "muster-watch.service",
    "muster-watch.timer",
    "muster-boot.service",
    "muster-confd.service",
    "muster-dns.service",
    "muster-registrator.service",
    "muster-store.service",
];

/// A machine's root folder, with nothing installed, on which systemd seems to run.
struct Root {
    folder: tempfile::TempDir,
}

impl Root {
    fn new() -> Self {
        let root = Self {
            folder: tempfile::tempdir().unwrap(),
        };
        for made in [
            "fake",
            "run/systemd/system",
            "var/lib/dpkg/info",
            "var/lib/dpkg/updates",
            "var/log",
        ] {
            std::fs::create_dir_all(root.at(made)).unwrap();
        }
        std::fs::write(root.at("var/lib/dpkg/status"), "").unwrap();
        for name in ["systemctl", "systemd-sysusers", "deb-systemd-invoke"] {
            let log = root.at("fake/log").display().to_string();
            let text = format!("#!/bin/sh\necho {name} \"$@\" >>{log}\n");
            let file = root.at(&format!("fake/{name}"));
            std::fs::write(&file, text).unwrap();
            std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).unwrap();
        }
        root
    }

    fn at(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    fn dpkg(&self, words: &[&str]) {
        let _ = std::fs::remove_file(self.at("fake/log"));
        let path = std::env::var("PATH").unwrap();
        let fake = self.at("fake").display().to_string();
        let output = programs::as_root("env")
            .arg(format!("PATH={fake}:{path}:/usr/sbin:/sbin"))
            .arg("dpkg")
            .arg(format!("--root={}", self.folder.path().display()))
            // That root has no shell: the scripts run outside it and are given its path.
            .args([
                "--force-script-chrootless",
                "--force-confold",
                "--force-depends",
            ])
            .args(words)
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "dpkg {words:?}: {stderr}");
    }

    /// The systemd calls recorded during the last of these commands.
    fn systemd_calls(&self) -> String {
        std::fs::read_to_string(self.at("fake/log")).unwrap_or_default()
    }

    /// Every file, but those of dpkg and of the test.
    fn files(&self) -> BTreeSet<String> {
        let mut files = BTreeSet::new();
        let mut folders = vec![self.folder.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap().flatten() {
                let path = entry.path();
                let name = path.strip_prefix(self.folder.path()).unwrap();
                let name = name.display().to_string();
                if ["fake", "var/lib/dpkg", "var/log"].contains(&&*name) {
                    continue;
                }
                match entry.file_type().unwrap().is_dir() {
                    true => folders.push(path),
                    false => drop(files.insert(name)),
                }
            }
        }
        files
    }
}

/// The package as the script makes it for distribution.
pub(crate) fn build(out: &Path) -> PathBuf {
    let output = Command::new(shipped("../dev/scripts/package.sh"))
        .args(["--binary", MUSTER, "--fast", "--out"])
        .arg(out)
        .env_remove("DEBEMAIL")
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "dev/scripts/package.sh: {stderr}");
    PathBuf::from(String::from_utf8_lossy(&output.stdout).trim())
}

/// The package that an earlier commit's own script makes from its own files and from `program`.
pub(crate) fn build_earlier(commit: &str, program: &str, work: &Path) -> PathBuf {
    let script = r#"git archive $0 | tar -x -C "$1"; cd "$1"
        if [ -d dev/scripts ]; then scripts=dev/scripts; else scripts=scripts; fi
        $scripts/package.sh --binary "$2" --fast --out ."#;
    let mut shell = Command::new("sh");
    shell.args(["-ec", script, commit]).arg(work).arg(program);
    work.join(output_of(shell.current_dir(programs::source())))
}

/// The same package with changes to its files.
fn changed(package: &Path, name: &str, change: impl Fn(&Path)) -> PathBuf {
    let work = package.parent().unwrap();
    let (tree, file) = (work.join(name), work.join(format!("{name}.deb")));
    let run = |words: &[&std::ffi::OsStr]| {
        let status = Command::new("dpkg-deb").args(words).status().unwrap();
        assert!(status.success(), "dpkg-deb {words:?}");
    };
    run(&["-R".as_ref(), package.as_ref(), tree.as_ref()]);
    change(&tree);
    run(&[
        "-Zgzip".as_ref(),
        "-z1".as_ref(),
        "--root-owner-group".as_ref(),
        "-b".as_ref(),
        tree.as_ref(),
        file.as_ref(),
    ]);
    file
}

/// Asks Debian's own judge of packages.
fn lintian(options: &[&str], package: &Path) -> (bool, String) {
    let output = Command::new(programs::system("lintian"))
        .args(["--allow-root", "--fail-on", "error,warning"])
        .args(options)
        .arg(package)
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.success(), stdout)
}

#[test]
fn lintian_accepts_the_package() {
    let work = tempfile::tempdir().unwrap();
    let first = build(work.path());
    // Checked with a release build: static, and without debug information.
    let small = |tree: &Path| {
        let status = Command::new("strip")
            .arg(programs::static_program())
            .arg("-o")
            .arg(tree.join("usr/bin/muster"))
            .status();
        assert!(status.unwrap().success(), "strip");
    };
    let (passed, output) = lintian(&[], &changed(&first, "small", small));
    assert!(passed, "{output}");
    let (passed, output) = lintian(
        &["--tags", "no-copyright-file"],
        &changed(&first, "spoilt", |tree| {
            small(tree);
            std::fs::remove_file(tree.join("usr/share/doc/muster/copyright")).unwrap();
        }),
    );
    assert!(!passed && output.contains("no-copyright-file"), "{output}");
}

#[test]
fn the_package_installs_upgrades_and_uninstalls() {
    let work = tempfile::tempdir().unwrap();
    let first = build(work.path());
    let again = work.path().join("again");
    let bytes = |file: &Path| std::fs::read(file).unwrap();
    assert!(
        bytes(&first) == bytes(&build(&again)),
        "a second package of the same program has other bytes"
    );
    let root = Root::new();

    root.dpkg(&["--install", &first.display().to_string()]);
    for file in [
        "usr/bin/muster",
        "usr/lib/sysusers.d/muster.conf",
        "usr/share/man/man1/muster-store.1.gz",
        "usr/share/bash-completion/completions/muster",
        "usr/share/zsh/vendor-completions/_muster",
        "usr/share/fish/vendor_completions.d/muster.fish",
        "usr/share/muster/templates/nginx/nginx.conf.tera",
        "usr/share/muster/templates/nginx/nginx.d/http.tera",
        "usr/share/muster/templates/nginx-minimal/nginx-minimal.conf.tera",
        "usr/share/muster/templates/haproxy-minimal/haproxy-minimal.cfg.tera",
        "usr/share/doc/muster/THIRD-PARTY-NOTICES",
        "usr/share/doc/muster/SECURITY.md",
        "usr/share/doc/muster/CHANGELOG.md",
        "usr/share/doc/muster/deploy/own-proxy/nginx-routes.tera",
        "usr/share/doc/muster/deploy/sidecar/nginx.Dockerfile",
        "usr/share/doc/muster/docs/start/quickstart.md",
        "usr/share/doc/muster/templates/README.md",
    ] {
        assert!(root.at(file).is_file(), "{file}: {:?}", root.files());
    }
    for unit in UNITS {
        let there = std::fs::read(root.at(&format!("usr/lib/systemd/system/{unit}"))).unwrap();
        let own = std::fs::read(shipped(&format!("systemd/{unit}"))).unwrap();
        assert_eq!(there, own, "{unit}");
    }
    let version = Command::new(root.at("usr/bin/muster"))
        .arg("version")
        .output();
    assert!(version.unwrap().status.success());
    // No unit is enabled automatically.
    let links = |root: &Root| {
        let files = root.files();
        let links = files
            .into_iter()
            .filter(|file| file.starts_with("etc/systemd"));
        links.collect::<Vec<_>>()
    };
    assert_eq!(links(&root), Vec::<String>::new());
    assert_eq!(
        root.systemd_calls(),
        "systemd-sysusers muster.conf\nsystemctl --system daemon-reload\n"
    );

    // Edited settings and stored data survive an upgrade.
    let settings = root.at("etc/muster/store.yml");
    let mut text = std::fs::read_to_string(&settings).unwrap();
    text.push_str("# mine\n");
    std::fs::write(&settings, &text).unwrap();
    let stored = [
        "var/lib/muster-store/data",
        "var/lib/muster/confd/sealing.key",
    ];
    for kept in stored.into_iter().chain(["var/lib/muster/confd/state"]) {
        let file = root.at(kept);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "kept").unwrap();
    }
    let second = changed(&first, "later", |tree| {
        let control = tree.join("DEBIAN/control");
        let text = std::fs::read_to_string(&control).unwrap();
        std::fs::write(control, text.replace("Version: ", "Version: 9.")).unwrap();
    });
    root.dpkg(&["--install", &second.display().to_string()]);
    assert_eq!(std::fs::read_to_string(&settings).unwrap(), text);
    let output = root.systemd_calls();
    assert!(
        output.contains("deb-systemd-invoke try-restart muster-store.service"),
        "{output}"
    );
    assert!(!output.contains("invoke stop"), "{output}");

    root.dpkg(&["--remove", "muster"]);
    assert!(!root.at("usr/bin/muster").exists());
    assert!(settings.exists() && root.at("var/lib/muster/confd/state").exists());
    let output = root.systemd_calls();
    assert!(output.contains("deb-systemd-invoke stop"), "{output}");

    root.dpkg(&["--purge", "muster"]);
    assert_eq!(root.files(), BTreeSet::from(stored.map(str::to_owned)));
}

/// The archive has the expected files with valid checksums, and holds the same bytes when it is made again.
#[test]
fn the_archive_is_whole_and_always_the_same() {
    let work = tempfile::tempdir().unwrap();
    // A stub with the program's output, which is quick to pack.
    let program = work.path().join("program");
    std::fs::write(&program, format!("#!/bin/sh\nexec {MUSTER} \"$@\"\n")).unwrap();
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
    let made = ["first", "second"].map(|name| {
        let out = work.path().join(name);
        let output = Command::new(shipped("../dev/scripts/release.sh"))
            .arg("--binary")
            .arg(&program)
            .arg("--out")
            .arg(&out)
            .output()
            .unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "dev/scripts/release.sh: {stderr}");
        out
    });
    let sums = made
        .clone()
        .map(|out| std::fs::read_to_string(out.join("SHA256SUMS")));
    let [first, second] = sums.map(Result::unwrap);
    assert_eq!(first, second);
    let checked = Command::new("sha256sum")
        .args(["--check", "--strict", "SHA256SUMS"])
        .current_dir(&made[0])
        .output()
        .unwrap();
    assert!(checked.status.success(), "{checked:?}");
    let archive = first.split_whitespace().nth(1).unwrap();
    let listed = Command::new("tar")
        .args(["--list", "--file", archive])
        .current_dir(&made[0])
        .output()
        .unwrap();
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    for file in [
        "/muster",
        "/CHANGELOG.md",
        "/SECURITY.md",
        "/THIRD-PARTY-NOTICES",
        "/deploy/systemd/muster.env",
        "/man/muster-store.1",
        "/man/etcdctl-get.1",
        "/completions/etcdctl.zsh",
        "/deploy/compose/docker-compose.yml",
        "/deploy/systemd/muster-store.service",
        "/templates/nginx/nginx.conf.tera",
    ] {
        let there = listed.lines().any(|line| line.ends_with(file));
        assert!(there, "{file} of {archive}: {listed}");
    }
}
