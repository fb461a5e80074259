//! The versions that the server reports.
//! The etcd versions are defined in `store_proto::release`.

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
