//! The versions that the server reports.
//! The etcd versions are defined in `store_proto::release`.

use std::sync::OnceLock;

use store_proto::release;

/// The etcd version that this server is compatible with.
pub const ETCD_VERSION: &str = release::VERSION;

/// The cluster version, whose patch level is always 0.
pub const CLUSTER_VERSION: &str = release::CLUSTER_VERSION;

/// Major and minor version of the API.
pub const API_VERSION: &str = release::API_VERSION;

/// The storage version reported to clients.
pub const STORAGE_VERSION: &str = release::CLUSTER_VERSION;

/// The version of muster.
pub const PRODUCT_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Set at run time, so that this crate is not compiled again for every change in another one.
static BUILD: OnceLock<&str> = OnceLock::new();

/// Records the program's build name. Only the first call counts.
pub fn set_build(name: &'static str) {
    BUILD.get_or_init(|| name);
}

/// The name that tells builds of one version apart.
#[must_use]
pub fn build() -> &'static str {
    BUILD.get().copied().unwrap_or("unknown")
}

/// The output of `etcd --version`, whose first line scripts parse. The commit and Go lines identify muster instead.
#[must_use]
pub fn as_etcd() -> String {
    let os = std::env::consts::OS;
    // Go's names.
    let machine = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: muster-{PRODUCT_VERSION}\nGo Version: none (Rust)\n\
         Go OS/Arch: {os}/{machine}\n"
    )
}
