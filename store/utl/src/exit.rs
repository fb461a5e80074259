//! The exit statuses of `ctl` (both API versions) and `utl`. They match etcdctl and etcdutl, so existing scripts keep
//! working. They are defined only here; a test compares them with `docs/reference/cli.md`.

use agent::Failure;

/// An exit status. See [`Exit::meanings`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    Done = 0,
    Error = 1,
    BadConnection = 2,
    InvalidInput = 3,
    BadFeature = 4,
    Interrupted = 5,
    Io = 6,
    BadArguments = 128,
}

impl Exit {
    pub const ALL: [Self; 8] = [
        Self::Done,
        Self::Error,
        Self::BadConnection,
        Self::InvalidInput,
        Self::BadFeature,
        Self::Interrupted,
        Self::Io,
        Self::BadArguments,
    ];

    #[must_use]
    pub const fn status(self) -> u8 {
        self as u8
    }

    /// A failure that ends with this status.
    pub fn failure(self, message: impl Into<String>) -> Failure {
        Failure::new(message).with_status(self.status())
    }

    /// The meaning for `ctl`, for `utl`, and for `ctl` with `ETCDCTL_API=2`. Empty if that tool never uses the status.
    #[must_use]
    pub const fn meanings(self) -> [&'static str; 3] {
        match self {
            Self::Done => [
                "done",
                "done",
                "done, or printed the help of a command family",
            ],
            Self::Error => [
                "request refused or timed out, condition not met, or unknown command or flag",
                "input missing or damaged, output already exists, or unknown command or flag",
                "invalid arguments or flags; a user, role or member request was refused; `get` of a directory",
            ],
            Self::BadConnection => [
                "broken stream, unknown lease, or failed login",
                "",
                "no member responds",
            ],
            Self::InvalidInput => [
                "invalid input to `txn` or `watch -i`; the prefix of `check` already has keys",
                "",
                "unknown command",
            ],
            Self::BadFeature => [
                "unsupported output format or flag value",
                "unsupported output format",
                "key request refused or timed out; no member responds to `cluster-health` or a command with `--no-sync`",
            ],
            Self::Interrupted => [
                "the server ended a watch; `snapshot save` was interrupted",
                "",
                "`cluster-health`: a member is unhealthy",
            ],
            Self::Io => [
                "a file, stdin or stdout could not be read or written",
                "",
                "",
            ],
            Self::BadArguments => ["invalid arguments", "invalid arguments", ""],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Exit;

    #[test]
    fn the_documented_exit_statuses_match_the_code() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
        let text = std::fs::read_to_string(path).expect("docs/reference/cli.md");
        let (_, table) = text
            .split_once("## Exit statuses")
            .expect("the section on exit statuses");
        let rows: Vec<&str> = table
            .lines()
            .skip_while(|line| !line.starts_with("|---"))
            .skip(1)
            .take_while(|line| line.starts_with('|'))
            .collect();
        let wanted = Exit::ALL.map(|exit| {
            let [ctl, utl, v2] = exit.meanings().map(|text| match text {
                "" => "—",
                text => text,
            });
            format!("| {} | {ctl} | {utl} | {v2} |", exit.status())
        });
        assert_eq!(
            rows,
            wanted,
            "write into docs/reference/cli.md:\n{}",
            wanted.join("\n")
        );
    }
}
