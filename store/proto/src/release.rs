//! The single definition of the etcd release that muster is compatible with. It is independent of muster's version.
//!
//! Servers report it and command-line clients print it. Kubernetes uses it to decide which features are available.

/// The full semantic version.
pub const VERSION: &str = "3.7.1";

/// The cluster version, whose patch level is always 0.
pub const CLUSTER_VERSION: &str = "3.7.0";

/// Major and minor version of the API.
pub const API_VERSION: &str = "3.7";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_version_constants_belong_to_one_release() {
        assert!(VERSION.starts_with(&format!("{API_VERSION}.")));
        assert_eq!(CLUSTER_VERSION, format!("{API_VERSION}.0"));
    }
}
