//! Sets up the log: outputs, format and level.
//!
//! `json.rs` implements the JSON format, `rotation.rs` file rotation, and `throttle.rs` the rate limit for lines that
//! clients can trigger.

mod json;
mod rotation;
pub(crate) mod throttle;

use std::io::{self, IsTerminal as _, Write};
use std::path::PathBuf;
use std::sync::Mutex;

use agent::output::Stream;
use tracing_subscriber::EnvFilter;

use self::rotation::RotatingFile;
pub use self::rotation::Rotation;

/// Libraries log only warnings and errors, unless the level lists modules explicitly.
const LIBRARIES: &str =
    "h2=warn,hyper=warn,hyper_util=warn,tower=warn,tonic=warn,rustls=warn,tokio_rustls=warn";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Stderr,
    Stdout,
    /// Append to this file.
    File(PathBuf),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logging {
    /// Never empty.
    pub outputs: Vec<Output>,
    /// Write JSON instead of human-readable lines.
    pub json: bool,
    /// A level, or pairs such as `info,raft=debug`.
    pub level: String,
    /// `None` disables rotation.
    pub rotation: Option<Rotation>,
}

impl Logging {
    /// Installs the global subscriber, unless the embedding program already has one.
    ///
    /// # Errors
    /// A log file cannot be opened. The error includes its path.
    pub fn start(&self) -> io::Result<()> {
        let directives = if self.level.contains('=') {
            self.level.clone()
        } else {
            format!("{},{LIBRARIES}", self.level)
        };
        let sinks = self.outputs.iter().map(|output| self.sink(output));
        let sinks = Sinks(sinks.collect::<io::Result<_>>()?);
        let is_terminal = self.outputs == [Output::Stderr] && io::stderr().is_terminal();
        let colours =
            is_terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let lines = tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::new(directives))
            .with_writer(Mutex::new(sinks));
        // This fails only if a subscriber is already installed.
        let _ = if self.json {
            lines.event_format(json::EtcdFormat).try_init()
        } else {
            lines.with_target(false).with_ansi(colours).try_init()
        };
        Ok(())
    }

    fn sink(&self, output: &Output) -> io::Result<Box<dyn Write + Send>> {
        Ok(match output {
            Output::Stderr => Box::new(Stream::Stderr),
            Output::Stdout => Box::new(Stream::Stdout),
            Output::File(path) => {
                let opened = RotatingFile::open(path, self.rotation.clone());
                Box::new(opened.map_err(|error| {
                    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
                })?)
            }
        })
    }
}

/// Writes to every output. Redacts credentials.
struct Sinks(Vec<Box<dyn Write + Send>>);

impl Write for Sinks {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let shown = syntax::secret::hide_credentials(&String::from_utf8_lossy(line));
        for sink in &mut self.0 {
            // A failing output must not affect the others.
            let _ = sink.write_all(shown.as_bytes());
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.iter_mut().try_for_each(Write::flush)
    }
}
