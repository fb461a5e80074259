//! Pure: Default prefix, delays and timeouts for all resources.
//! They come from the command line; a resource file can set its own values.

use std::time::Duration;

/// How the global prefix combines with a resource's prefix.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PrefixRule {
    /// The global prefix replaces it, as in confd.
    #[default]
    Replace,
    /// The global prefix is prepended, as in confd's fork since 0.32.
    Join,
}

/// The kind of backend, which affects how a resource's `keys` are interpreted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyOrigin {
    #[default]
    Store,
    /// Environment variables. Their keys are lowercase and contain no underscores.
    Environment,
    Files,
}

impl KeyOrigin {
    pub fn from_backend(backend: &str) -> Self {
        match backend {
            "env" => Self::Environment,
            "file" => Self::Files,
            _ => Self::Store,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Defaults {
    pub origin: KeyOrigin,
    /// Prefix for all resources; empty for none.
    pub prefix: String,
    pub prefix_rule: PrefixRule,
    /// Delay of the first change after an idle period.
    pub quiet_first: Duration,
    /// Time to wait for more changes after each later change.
    pub quiet_min: Duration,
    /// Maximum delay while changes keep arriving; `None` means four times the minimum, and at least one second.
    pub quiet_max: Option<Duration>,
    /// Upper bound of an additional random delay.
    pub splay: Duration,
    pub check_cmd_timeout: Duration,
    /// Applies to `verify_cmd` too.
    pub reload_cmd_timeout: Duration,
    /// The URL of the engine for the driver `docker`.
    pub docker_host: String,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            origin: KeyOrigin::Store,
            prefix: String::new(),
            prefix_rule: PrefixRule::Replace,
            quiet_first: Duration::ZERO,
            // A deployment writes its keys a few milliseconds apart, and a delay of 50 ms is not noticeable.
            quiet_min: Duration::from_millis(50),
            quiet_max: None,
            splay: Duration::ZERO,
            // A check only parses a file; one that takes longer is stuck.
            check_cmd_timeout: Duration::from_secs(30),
            // A reload may start processes and wait for them, hence twice that.
            reload_cmd_timeout: Duration::from_secs(60),
            docker_host: engine_client::DOCKER_HOST_DEFAULT.to_owned(),
        }
    }
}

impl Defaults {
    /// The input for a resource's version hash. The state file stores that hash, and a different one makes confd retry
    /// content that was rolled back. So this text must not change, and a new field appears only when it is set.
    pub fn fingerprint(&self) -> String {
        let Self {
            origin,
            prefix,
            prefix_rule,
            quiet_first,
            quiet_min,
            quiet_max,
            splay,
            check_cmd_timeout,
            reload_cmd_timeout,
            // It says nothing about the content.
            docker_host: _,
        } = self;
        let rule = match prefix_rule {
            PrefixRule::Replace => "Replace",
            PrefixRule::Join => "Join",
        };
        let origin = match origin {
            KeyOrigin::Store => "",
            KeyOrigin::Environment => " env",
            KeyOrigin::Files => " file",
        };
        let first = match quiet_first.is_zero() {
            true => String::new(),
            false => format!(" {quiet_first:?}"),
        };
        format!(
            "Defaults {{ prefix: {prefix:?}, prefix_rule: {rule}, quiet_min: {quiet_min:?}, quiet_max: {quiet_max:?}, \
             splay: {splay:?}, check_cmd_timeout: {check_cmd_timeout:?}, reload_cmd_timeout: {reload_cmd_timeout:?} }}\
             {origin}{first}"
        )
    }

    /// Combines the global prefix with the resource's prefix.
    pub fn effective_prefix(&self, resource_prefix: &str) -> String {
        match (self.prefix.as_str(), self.prefix_rule) {
            ("", _) => resource_prefix.to_owned(),
            (all, PrefixRule::Replace) => all.to_owned(),
            (all, PrefixRule::Join) => {
                format!(
                    "{}/{}",
                    all.trim_end_matches('/'),
                    resource_prefix.trim_start_matches('/')
                )
            }
        }
    }

    /// The default `quiet_max` for a `quiet_min`. At least 1 s unless configured: nginx keeps old workers until their
    /// connections close, so it tolerates about one reload per second.
    pub fn quiet_max_for(&self, quiet_min: Duration) -> Duration {
        self.quiet_max
            .map_or(Duration::from_secs(1).max(quiet_min * 4), |max| {
                max.max(quiet_min)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fingerprint_is_that_of_the_first_release() {
        assert_eq!(
            Defaults::default().fingerprint(),
            "Defaults { prefix: \"\", prefix_rule: Replace, quiet_min: 50ms, quiet_max: None, splay: 0ns, \
             check_cmd_timeout: 30s, reload_cmd_timeout: 60s }"
        );
    }

    #[test]
    fn prefixes() {
        let table = [
            ("", PrefixRule::Replace, "/own", "/own"),
            ("/all", PrefixRule::Replace, "/own", "/all"),
            ("/all", PrefixRule::Replace, "", "/all"),
            ("/all", PrefixRule::Join, "/own", "/all/own"),
            ("/all/", PrefixRule::Join, "own", "/all/own"),
            ("", PrefixRule::Join, "/own", "/own"),
        ];
        for (all, prefix_rule, own, expected) in table {
            let defaults = Defaults {
                prefix: all.to_owned(),
                prefix_rule,
                ..Defaults::default()
            };
            assert_eq!(defaults.effective_prefix(own), expected);
        }
    }

    #[test]
    fn the_longest_wait_is_never_below_the_shortest() {
        let seconds = Duration::from_secs;
        let mut defaults = Defaults::default();
        assert_eq!(defaults.quiet_max_for(Duration::ZERO), seconds(1));
        assert_eq!(defaults.quiet_max_for(seconds(2)), seconds(8));
        defaults.quiet_max = Some(seconds(3));
        assert_eq!(defaults.quiet_max_for(seconds(1)), seconds(3));
        assert_eq!(defaults.quiet_max_for(seconds(5)), seconds(5));
    }
}
