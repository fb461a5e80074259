//! etcd flags that this version does not implement.
//!
//! Flags without a visible effect accept any value. The others accept only their default or an empty value, because
//! silently ignoring them could make the store less safe than requested.

#[derive(Clone, Copy, Debug)]
pub(super) struct Later {
    pub(super) name: &'static str,
    /// A boolean flag, which may appear without a value.
    pub(super) switch: bool,
    /// The accepted value, besides the empty one.
    pub(super) default: &'static str,
    /// The flag has no visible effect, so any value is accepted.
    pub(super) moot: bool,
    /// The hint shown when a value is rejected.
    pub(super) instead: &'static str,
}

impl Later {
    /// The flag's help text.
    pub(super) const fn said(&self) -> &'static str {
        if self.moot {
            "Accepted for compatibility with etcd; has no effect"
        } else {
            "Not supported by this version; only etcd's default is accepted"
        }
    }
}

const fn value(name: &'static str, default: &'static str, instead: &'static str) -> Later {
    Later {
        name,
        switch: false,
        default,
        moot: false,
        instead,
    }
}

/// A flag that tunes bbolt, Go or etcd's logger.
const fn moot(name: &'static str) -> Later {
    Later {
        name,
        switch: false,
        default: "",
        moot: true,
        instead: "",
    }
}

const fn moot_switch(name: &'static str) -> Later {
    Later {
        name,
        switch: true,
        default: "",
        moot: true,
        instead: "",
    }
}

pub(super) const LATER: &[Later] = &[
    // Storage
    moot_switch("memory-mlock"),
    moot("backend-bbolt-freelist-type"),
    moot("backend-batch-interval"),
    moot("backend-batch-limit"),
    moot("bootstrap-defrag-threshold-megabytes"),
    moot("compaction-batch-limit"),
    moot("compaction-sleep-interval"),
    moot_switch("txn-mode-write-with-shared-buffer"),
    // Clients
    value(
        "enable-v2v3",
        "",
        "remove the flag: the v2 API already uses the v3 keys (--enable-v2)",
    ),
    // Peers and discovery
    moot("raft-read-timeout"),
    moot("raft-write-timeout"),
    moot("downgrade-check-time"),
    moot("wait-cluster-ready-timeout"),
    // etcd's v2 proxy, removed in 3.6
    value(
        "proxy",
        "off",
        "remove the flag and run a separate proxy: muster gateway forwards connections, muster grpc-proxy \
         forwards requests",
    ),
    moot("proxy-failure-wait"),
    moot("proxy-refresh-interval"),
    moot("proxy-dial-timeout"),
    moot("proxy-write-timeout"),
    moot("proxy-read-timeout"),
    moot("discovery-fallback"),
    value(
        "discovery-proxy",
        "",
        "remove the flag: the --discovery URL must be reachable without a proxy",
    ),
    // There is no separate v2 store to deprecate.
    moot("v2-deprecation"),
    // Security
    // etcd's gateway presents these to its own port. This gateway runs in-process.
    moot("client-cert-file"),
    moot("client-key-file"),
    // Operations
    moot_switch("stop-grpc-service-on-defrag"),
    moot_switch("enable-lease-checkpoint"),
    moot_switch("enable-lease-checkpoint-persist"),
];

/// etcd 3.4 flags that newer flags have replaced.
pub(crate) const FORMER: &[&str] = &[DEBUG, "log-package-levels"];

/// The only boolean in [`FORMER`].
pub(super) const DEBUG: &str = "debug";

/// Warns about an etcd 3.4 flag and returns the equivalent current flag and value, if any.
pub(super) fn former(
    name: &str,
    value: &str,
    warnings: &mut Vec<String>,
) -> Option<(&'static str, &'static str)> {
    if name == DEBUG {
        warnings.push("--debug is a deprecated etcd 3.4 flag: use --log-level=debug".into());
        return matches!(value, "" | "1" | "t" | "T" | "true" | "TRUE" | "True")
            .then_some(("log-level", "debug"));
    }
    warnings.push(format!(
        "--{name} is a deprecated etcd 3.4 flag and is ignored: use --log-level"
    ));
    None
}

pub(super) fn find(name: &str) -> Option<&'static Later> {
    LATER.iter().find(|later| later.name == name)
}

impl Later {
    /// Whether ignoring this value is harmless.
    pub(super) fn accepts(&self, value: &str) -> bool {
        self.moot || value.is_empty() || value == self.default
    }
}
