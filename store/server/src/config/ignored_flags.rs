//! etcd flags that this version does not implement.
//!
//! Flags without a visible effect accept any value. The others accept only their default or an empty value, because
//! silently ignoring them could make the store less safe than requested.

#[derive(Clone, Copy, Debug)]
pub(super) struct IgnoredFlag {
    pub(super) name: &'static str,
    /// A boolean flag, which may appear without a value.
    pub(super) switch: bool,
    /// The accepted value, besides the empty one.
    pub(super) default: &'static str,
    /// The flag has no visible effect, so any value is accepted.
    pub(super) no_effect: bool,
    /// The hint shown when a value is rejected.
    pub(super) alternative: &'static str,
}

impl IgnoredFlag {
    /// The flag's help text.
    pub(super) const fn help(&self) -> &'static str {
        if self.no_effect {
            "Accepted for compatibility with etcd; has no effect"
        } else {
            "Not supported by this version; only etcd's default is accepted"
        }
    }
}

const fn value(
    name: &'static str,
    default: &'static str,
    alternative: &'static str,
) -> IgnoredFlag {
    IgnoredFlag {
        name,
        switch: false,
        default,
        no_effect: false,
        alternative,
    }
}

/// A flag that tunes bbolt, Go or etcd's logger.
const fn no_effect(name: &'static str) -> IgnoredFlag {
    IgnoredFlag {
        name,
        switch: false,
        default: "",
        no_effect: true,
        alternative: "",
    }
}

const fn no_effect_switch(name: &'static str) -> IgnoredFlag {
    IgnoredFlag {
        name,
        switch: true,
        default: "",
        no_effect: true,
        alternative: "",
    }
}

pub(super) const IGNORED: &[IgnoredFlag] = &[
    // Storage
    no_effect_switch("memory-mlock"),
    no_effect("backend-bbolt-freelist-type"),
    no_effect("backend-batch-interval"),
    no_effect("backend-batch-limit"),
    no_effect("bootstrap-defrag-threshold-megabytes"),
    no_effect("compaction-batch-limit"),
    no_effect("compaction-sleep-interval"),
    no_effect_switch("txn-mode-write-with-shared-buffer"),
    // Clients
    value(
        "enable-v2v3",
        "",
        "remove the flag: the v2 API already uses the v3 keys (--enable-v2)",
    ),
    // Peers and discovery
    no_effect("raft-read-timeout"),
    no_effect("raft-write-timeout"),
    no_effect("downgrade-check-time"),
    no_effect("wait-cluster-ready-timeout"),
    // etcd's v2 proxy, removed in 3.6
    value(
        "proxy",
        "off",
        "remove the flag and run a separate proxy: muster gateway forwards connections, muster grpc-proxy \
         forwards requests",
    ),
    no_effect("proxy-failure-wait"),
    no_effect("proxy-refresh-interval"),
    no_effect("proxy-dial-timeout"),
    no_effect("proxy-write-timeout"),
    no_effect("proxy-read-timeout"),
    no_effect("discovery-fallback"),
    value(
        "discovery-proxy",
        "",
        "remove the flag: the --discovery URL must be reachable without a proxy",
    ),
    // There is no separate v2 store to deprecate.
    no_effect("v2-deprecation"),
    // Security
    // etcd's gateway presents these to its own port. This gateway runs in-process.
    no_effect("client-cert-file"),
    no_effect("client-key-file"),
    // Operations
    no_effect_switch("stop-grpc-service-on-defrag"),
    no_effect_switch("enable-lease-checkpoint"),
    no_effect_switch("enable-lease-checkpoint-persist"),
];

/// etcd 3.4 flags that newer flags have replaced.
pub(crate) const DEPRECATED: &[&str] = &[DEBUG, "log-package-levels"];

/// The only boolean in [`DEPRECATED`].
pub(super) const DEBUG: &str = "debug";

/// Warns about an etcd 3.4 flag and returns the equivalent current flag and value, if any.
pub(super) fn translate_deprecated(
    name: &str,
    value: &str,
    warnings: &mut Vec<String>,
) -> Option<(&'static str, &'static str)> {
    if name == DEBUG {
        warnings.push("--debug is a deprecated etcd 3.4 flag: use --log-level=debug".into());
        return (value.is_empty() || syntax::flags::boolean(value).unwrap_or(false))
            .then_some(("log-level", "debug"));
    }
    warnings.push(format!(
        "--{name} is a deprecated etcd 3.4 flag and is ignored: use --log-level"
    ));
    None
}

pub(super) fn find(name: &str) -> Option<&'static IgnoredFlag> {
    IGNORED.iter().find(|ignored| ignored.name == name)
}

impl IgnoredFlag {
    /// Whether ignoring this value is harmless.
    pub(super) fn accepts(&self, value: &str) -> bool {
        self.no_effect || value.is_empty() || value == self.default
    }
}
