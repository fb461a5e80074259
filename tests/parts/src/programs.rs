//! The locations of the programs that tests and demo run, with a hint when one is missing. Builds the demo's web server where needed.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// etcd's series used as peer; `dev/scripts/deps.sh` fetches exactly this one.
const ETCD_VERSION: &str = "3.5.1";

/// Names a folder with the `etcd`, `etcdctl` and `etcdutl` of another release, to compare with that one.
const ETCD_VARIABLE: &str = "MUSTER_TEST_ETCD";

/// A program of the official etcd 3.5 distribution, `etcd`, `etcdctl` or `etcdutl`; of another release where
/// `MUSTER_TEST_ETCD` names its folder.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn etcd_3_5(program: &str) -> PathBuf {
    if let Some(given) = given_etcd(program) {
        return given;
    }
    present(cache().join(format!("etcd-{ETCD_VERSION}")).join(program))
}

/// The same of the release that is to be compared with, if one is named.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn given_etcd(program: &str) -> Option<PathBuf> {
    let folder = std::env::var_os(ETCD_VARIABLE)?;
    Some(present(PathBuf::from(folder).join(program)))
}

/// A program that `dev/scripts/peers.sh` has fetched.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn peer(path: &str) -> PathBuf {
    let program = cache().join("peers").join(path);
    assert!(
        program.is_file(),
        "{} is missing\nhint: `dev/scripts/peers.sh` installs it",
        program.display()
    );
    program
}

/// The nginx of a Debian release, `bookworm` or `trixie`, which `dev/scripts/deps.sh` unpacks with its libraries.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn nginx_of_debian(suite: &str) -> PathBuf {
    present(cache().join("nginx").join(suite).join("nginx"))
}

/// The haproxy of Debian's testing release, 3.2 or later, which `dev/scripts/deps.sh` unpacks with its libraries.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn current_haproxy() -> PathBuf {
    present(cache().join("haproxy-current/haproxy"))
}

/// systemd-resolved, which `dev/scripts/deps.sh` unpacks without installing it.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn systemd_resolved() -> PathBuf {
    let program = cache().join("resolved/lib/systemd/systemd-resolved");
    assert!(
        program.is_file(),
        "{} is missing\nhint: `make deps` installs it",
        program.display()
    );
    program
}

/// Packages that `dev/scripts/deps.sh` has fetched for a client of another language.
///
/// # Panics
/// When they are not there.
#[must_use]
pub fn client_packages(name: &str) -> PathBuf {
    let folder = cache().join("clients").join(name);
    assert!(
        folder.is_dir(),
        "{} is missing\nhint: `make deps` installs it",
        folder.display()
    );
    folder
}

/// Where `dev/scripts/deps.sh` puts programs that the distribution does not package.
fn cache() -> PathBuf {
    std::env::var_os("MUSTER_CACHE")
        .map(PathBuf::from)
        .or_else(|| {
            std::env::var_os("XDG_CACHE_HOME").map(|cache| PathBuf::from(cache).join("muster"))
        })
        .or_else(|| std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache/muster")))
        .unwrap_or_default()
}

/// The Consul that Debian 11 carried, which `dev/scripts/deps.sh` fetches: the last one with a free licence in a
/// distribution.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn consul() -> PathBuf {
    present(cache().join("consul-1.8.7/consul"))
}

/// The Vault of conda-forge, which `dev/scripts/deps.sh` fetches.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn vault() -> PathBuf {
    present(cache().join("vault/bin/vault"))
}

/// A current Compose, which `dev/scripts/deps.sh` fetches, or the `docker-compose` that `MUSTER_TEST_COMPOSE` names.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn compose() -> PathBuf {
    let given = std::env::var_os("MUSTER_TEST_COMPOSE").map(PathBuf::from);
    present(given.unwrap_or_else(|| cache().join("compose/docker-compose")))
}

/// Debian's or Ubuntu's ZooKeeper (3.8 in Debian 12), a Java archive that lists its own dependencies.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn zookeeper() -> PathBuf {
    present(PathBuf::from("/usr/share/java/zookeeper.jar"))
}

/// Debian's or Ubuntu's `etcdctl` (3.4 in Debian 12).
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn etcdctl_of_distribution() -> PathBuf {
    present(PathBuf::from("/usr/bin/etcdctl"))
}

/// Debian's or Ubuntu's `etcd` (3.4 in Debian 12).
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn etcd_of_distribution() -> PathBuf {
    present(PathBuf::from("/usr/bin/etcd"))
}

/// The version of that `etcd` and its `etcdctl`, such as `3.4.23`.
///
/// # Panics
/// When it does not run.
#[must_use]
pub fn etcd_version_of_distribution() -> String {
    let output = Command::new(etcd_of_distribution())
        .arg("--version")
        .output();
    let text = String::from_utf8(output.expect("etcd runs").stdout).expect("text");
    text.split_whitespace()
        .nth(2)
        .expect("etcd Version: NUMBER")
        .to_owned()
}

/// A program of the distribution's PostgreSQL server, of the latest series that is there.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn postgres(program: &str) -> PathBuf {
    let all = Path::new("/usr/lib/postgresql");
    let series = std::fs::read_dir(all).into_iter().flatten().flatten();
    let series = series.filter_map(|folder| folder.file_name().to_str()?.parse::<u32>().ok());
    let latest = series.max().unwrap_or_default().to_string();
    present(all.join(latest).join("bin").join(program))
}

/// The static busybox, a shell for images made from scratch.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn busybox() -> PathBuf {
    present(PathBuf::from("/bin/busybox"))
}

/// A program looked up on `PATH` and in the folders for system programs.
///
/// # Panics
/// When it is not there.
#[must_use]
pub fn system(program: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path)
        .chain(["/usr/local/sbin", "/usr/sbin", "/sbin"].map(PathBuf::from));
    let found = folders
        .map(|folder| folder.join(program))
        .find(|candidate| candidate.is_file());
    present(found.unwrap_or_else(|| PathBuf::from(program)))
}

/// A command that needs root: run by root as it is, by other users through sudo, which must not ask.
///
/// # Panics
/// When the program, or a needed sudo, is not there.
#[must_use]
pub fn as_root(program: &str) -> Command {
    let program = system(program);
    if rustix::process::geteuid().is_root() {
        return Command::new(program);
    }
    let mut command = Command::new(system("sudo"));
    command.arg("--non-interactive").arg(program);
    command
}

#[track_caller]
fn present(program: PathBuf) -> PathBuf {
    assert!(
        program.is_file(),
        "{} is missing\nhint: `make deps` installs it",
        program.display()
    );
    program
}

/// The root of the source tree.
///
/// # Panics
/// Never: this package is in a folder of it.
#[must_use]
pub fn source() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the package is two folders below the root of the tree")
}

/// The demo's web server, built once per process (a no-op when it is up to date).
///
/// # Panics
/// When it does not build.
#[must_use]
pub fn demo_web() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(build_demo_web).clone()
}

fn build_demo_web() -> PathBuf {
    let binary = target_folder().join("debug/demo-web");
    if is_newer(&binary, &source().join("dev/demo/web")) {
        // Asking cargo would wait for any other running build.
        return binary;
    }
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // muster is named and not built: so the libraries have the features that they were compiled with for it.
    let words = "build --quiet --locked -p muster -p demo-web --bin demo-web";
    let output = Command::new(cargo)
        .args(words.split(' '))
        .current_dir(source())
        .output()
        .unwrap_or_else(|cause| panic!("run cargo to build demo-web: {cause}"));
    assert!(
        output.status.success(),
        "build demo-web:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    present(binary)
}

/// The demo's web server without any library: a small program that is made as those given away are.
///
/// # Panics
/// When it does not build.
#[must_use]
pub fn static_program() -> PathBuf {
    let target = host_target();
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    // An explicit target keeps the flag away from build scripts, and the artefacts in a folder of their own.
    let output = Command::new(cargo)
        .args([
            "build",
            "--quiet",
            "--release",
            "--locked",
            "-p",
            "demo-web",
        ])
        .args(["--target", &target])
        .env("RUSTFLAGS", "-C target-feature=+crt-static")
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .current_dir(source())
        .output()
        .unwrap_or_else(|cause| panic!("run cargo to build demo-web: {cause}"));
    assert!(
        output.status.success(),
        "build demo-web:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    present(target_folder().join(target).join("release/demo-web"))
}

/// Cargo's output folder.
fn target_folder() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| source().join("target"), PathBuf::from)
}

/// The default target triple of this machine.
fn host_target() -> String {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(rustc)
        .arg("-vV")
        .output()
        .unwrap_or_else(|cause| panic!("run rustc -vV: {cause}"));
    let text = String::from_utf8_lossy(&output.stdout);
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    host.unwrap_or_else(|| panic!("rustc -vV names no host: {text}"))
        .to_owned()
}

/// Was `built` made after every file below `sources` was changed last?
fn is_newer(built: &Path, sources: &Path) -> bool {
    let Ok(built) = std::fs::metadata(built).and_then(|metadata| metadata.modified()) else {
        return false;
    };
    let mut folders = vec![sources.to_owned()];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = std::fs::read_dir(&folder) else {
            return false;
        };
        for entry in entries.flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => folders.push(entry.path()),
                Ok(metadata) if metadata.modified().is_ok_and(|changed| changed < built) => {}
                _ => return false,
            }
        }
    }
    true
}
