//! Log set-up: text or JSON on stderr, so that stdout stays free for command output.
//! `--log-format`, `--log-level` and `--log-file` are accepted anywhere on any command line.

pub mod terminal;

use std::ffi::OsString;
use std::fs::File;
use std::io::{IsTerminal as _, Write};
use std::path::PathBuf;
use std::sync::Arc;

use agent::Failure;
use agent::output::Stream;
use tracing_subscriber::EnvFilter;

const FORMAT: &str = "log-format";
const LEVEL: &str = "log-level";
const FILE: &str = "log-file";
/// Libraries log only warnings and errors unless a directive names them. `notify` warns of each watched folder that is
/// deleted, as at every update of a ConfigMap.
const LIBRARIES: &str = "h2=warn,hickory_net=warn,hickory_resolver=warn,hyper=warn,hyper_util=warn,tower=warn,tonic=warn,bollard=warn,raft=warn,tera=warn,notify=error";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logging {
    /// `None` if no format was set.
    json: Option<bool>,
    /// `None` if no level was set.
    directives: Option<String>,
    /// A file that receives a copy of the log.
    file: Option<PathBuf>,
    /// The log flags from the command line as the store spells them, because it sets up its own logging.
    pub args: Vec<OsString>,
}

impl Logging {
    /// Removes the log flags from the command line and parses them. Falls back to `MUSTER_LOG_FORMAT`,
    /// `MUSTER_LOG_LEVEL` and etcd's `ETCD_LOG_LEVEL`.
    pub fn extract(
        args: &mut Vec<OsString>,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, Failure> {
        let [format, level, file] = [FORMAT, LEVEL, FILE].map(|name| take_last(args, name));
        let level = level.filter(|level| !level.is_empty());
        let outputs = file.as_ref().map(|file| format!("stderr,{file}"));
        let given = [
            (FORMAT, &format),
            (LEVEL, &level),
            ("log-outputs", &outputs),
        ]
        .into_iter();
        let given = given.filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let taken = given.map(|(name, value)| OsString::from(format!("--{name}={value}")));
        let taken = taken.collect();
        let json = match format
            .or_else(|| environment("MUSTER_LOG_FORMAT"))
            .as_deref()
        {
            None => None,
            Some("text" | "console") => Some(false),
            Some("json") => Some(true),
            Some(other) => {
                return Err(
                    Failure::usage(format!("--{FORMAT} {other}: no such format"))
                        .hint("text or json"),
                );
            }
        };
        let level = level
            .or_else(|| environment("MUSTER_LOG_LEVEL"))
            .or_else(|| environment("ETCD_LOG_LEVEL"));
        Ok(Self {
            json,
            directives: level.as_deref().map(directives).transpose()?,
            file: file.map(PathBuf::from),
            args: taken,
        })
    }

    /// The flags that make another process of this program log in the same way.
    pub fn flags(&self) -> Vec<String> {
        let format = self.json.map(|json| if json { "json" } else { "text" });
        let values = [
            (FORMAT, format.map(str::to_owned)),
            (LEVEL, self.directives.clone()),
            (
                FILE,
                self.file.as_ref().map(|file| file.display().to_string()),
            ),
        ];
        let flag = |(name, value): (_, Option<_>)| Some(format!("--{name}={}", value?));
        values.into_iter().filter_map(flag).collect()
    }

    /// Uses a component's configured format if neither flag nor environment set one.
    pub fn or_json(&self, json: Option<bool>) -> Self {
        Self {
            json: self.json.or(json),
            ..self.clone()
        }
    }

    /// Installs the global subscriber. `level` is the default level.
    pub fn start(&self, level: &str) {
        let given = self.directives.clone();
        let directives = given
            .or_else(|| directives(level).ok())
            .unwrap_or_else(|| format!("info,{LIBRARIES}"));
        // The directives are valid: an invalid level from a configuration file was replaced above.
        let filter = EnvFilter::new(directives);
        let path = self.file.as_deref();
        let opened = path.map(|path| File::options().create(true).append(true).open(path));
        let (file, fault) = match opened.transpose() {
            Ok(file) => (file.map(Arc::new), None),
            Err(error) => (None, Some(error)),
        };
        let with_colours = file.is_none() && colours();
        let lines = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(move || LogWriter(file.clone()));
        if self.json == Some(true) {
            lines.json().flatten_event(true).init();
        } else {
            lines.with_target(false).with_ansi(with_colours).init();
        }
        if let (Some(path), Some(error)) = (path, fault) {
            tracing::warn!(
                "{}: {error}; logging to standard error only",
                path.display()
            );
        }
    }
}

/// Redacts credentials, and the characters of a label that move text. `tracing` has escaped the other control characters.
fn shown(line: &[u8]) -> String {
    let line = syntax::secret::hide_credentials(&String::from_utf8_lossy(line));
    line.replace(|char| char == '\r' || syntax::terminal::reorders(char), "?")
}

/// Writes to standard error and to the log file, if there is one.
struct LogWriter(Option<Arc<File>>);

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let shown = shown(line);
        if let Some(file) = &self.0 {
            // Keep writing to standard error when the disk is full.
            let _ = file.as_ref().write_all(shown.as_bytes());
        }
        terminal::write_above(Stream::Stderr, shown.as_bytes());
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Converts a level to filter directives. Libraries stay at `warn` except with `trace`. Explicit directives
/// (`info,raft=debug`) pass through.
fn directives(level: &str) -> Result<String, Failure> {
    let small = level.to_lowercase();
    let known = match small.as_str() {
        "panic" | "fatal" => "error", // etcd's levels
        "warning" => "warn",          // confd's spelling
        "off" | "error" | "warn" | "info" | "debug" | "trace" => &small,
        _ if level.contains('=') && EnvFilter::try_new(level).is_ok() => {
            return Ok(level.to_owned());
        }
        _ => {
            return Err(Failure::usage(format!("--{LEVEL} {level}: no such level"))
                .hint("one of error, warn, info, debug, trace; or pairs such as info,raft=debug"));
        }
    };
    Ok(if known == "trace" {
        known.to_owned()
    } else {
        format!("{known},{LIBRARIES}")
    })
}

/// Removes every occurrence of a flag and returns the last value.
fn take_last(args: &mut Vec<OsString>, name: &str) -> Option<String> {
    let mut last = None;
    while let Some(value) = take(args, name) {
        last = Some(value);
    }
    last
}

/// Removes the first `--name value` or `--name=value` before any `--`. A single dash works too.
fn take(args: &mut Vec<OsString>, name: &str) -> Option<String> {
    for at in 1..args.len() {
        let arg = args[at].to_str().unwrap_or_default().to_owned();
        if arg == "--" {
            return None;
        }
        let Some(rest) = arg.strip_prefix("--").or_else(|| arg.strip_prefix('-')) else {
            continue;
        };
        let Some(rest) = rest.strip_prefix(name) else {
            continue;
        };
        if let Some(value) = rest.strip_prefix('=') {
            args.remove(at);
            return Some(value.to_owned());
        }
        if rest.is_empty() {
            let value = args.get(at + 1)?.to_str()?.to_owned();
            args.drain(at..at + 2);
            return Some(value);
        }
    }
    None
}

/// Uses colours only on a terminal and without `NO_COLOR` (<https://no-color.org>).
fn colours() -> bool {
    std::io::stderr().is_terminal()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str, environment: &[(&str, &str)]) -> Result<(Logging, String), Failure> {
        let mut words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let looked_up = |name: &str| {
            environment
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, value)| (*value).to_owned())
        };
        let logging = Logging::extract(&mut words, looked_up)?;
        let left: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        Ok((logging, left.join(" ")))
    }

    #[test]
    fn log_flags_are_found_at_any_position() {
        let table = [
            ("muster up", false, None, "muster up"),
            ("muster --log-format json up", true, None, "muster up"),
            (
                "muster store --log-format=json --log-level debug",
                true,
                Some("debug"),
                "muster store",
            ),
            (
                "etcd store -log-level=fatal",
                false,
                Some("error"),
                "etcd store",
            ),
            (
                "muster confd -- --log-format json",
                false,
                None,
                "muster confd -- --log-format json",
            ),
        ];
        for (line, json, level, left) in table {
            let (logging, words) = read(line, &[]).unwrap();
            assert_eq!(logging.json == Some(true), json, "{line}");
            let directives = level.map(|level| format!("{level},{LIBRARIES}"));
            assert_eq!(logging.directives, directives, "{line}");
            let given = usize::from(level.is_some()) + usize::from(json);
            assert_eq!(logging.args.len(), given, "{line}");
            assert_eq!(words, left);
        }
    }

    #[test]
    fn the_file_watcher_logs_only_errors() {
        let filter = EnvFilter::new(directives("info").unwrap());
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).finish();
        tracing::subscriber::with_default(subscriber, || {
            assert!(!tracing::enabled!(target: "notify::inotify", tracing::Level::WARN));
            assert!(tracing::enabled!(target: "notify::inotify", tracing::Level::ERROR));
        });
    }

    #[test]
    fn a_flag_wins_over_the_environment() {
        let environment = [
            ("MUSTER_LOG_FORMAT", "json"),
            ("MUSTER_LOG_LEVEL", "info,raft=debug"),
        ];
        let (logging, _) = read("muster up", &environment).unwrap();
        assert!(logging.json == Some(true) && logging.args.is_empty());
        assert_eq!(logging.directives.as_deref(), Some("info,raft=debug"));
        let (logging, _) = read(
            "muster up --log-format text --log-level trace",
            &environment,
        )
        .unwrap();
        assert_eq!(logging.or_json(Some(true)).json, Some(false));
        assert_eq!(logging.directives.as_deref(), Some("trace"));
        assert_eq!(logging.args, ["--log-format=text", "--log-level=trace"]);
    }

    #[test]
    fn invalid_log_settings_are_refused() {
        assert!(read("muster up --log-format xml", &[]).is_err());
        assert!(read("muster up --log-level loud", &[]).is_err());
        assert!(read("muster up", &[("MUSTER_LOG_LEVEL", "a=b=c")]).is_err());
    }

    #[test]
    fn a_label_cannot_move_the_text_of_a_line() {
        assert_eq!(shown("a\u{202e}b\rc\n".as_bytes()), "a?b?c\n");
    }
}
