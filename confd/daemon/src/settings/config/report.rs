//! Observability settings: the status address, the readiness limit and the log format.

use std::net::SocketAddr;
use std::time::Duration;

use super::{Args, ConfigError, File, duration, flag_or_file};

impl Args {
    pub(super) fn listen(&self, file: &File) -> Result<Option<SocketAddr>, ConfigError> {
        let given = flag_or_file(&self.listen, self.access.metrics_addr.clone());
        let Some(text) = flag_or_file(&given, file.text("listen")?).filter(|text| !text.is_empty())
        else {
            return Ok(None);
        };
        // As in Go, `:port` listens on all interfaces.
        let address = match text.starts_with(':') {
            true => format!("0.0.0.0{text}").parse(),
            false => text.parse(),
        };
        address.map(Some).map_err(|_| ConfigError::Value {
            option: "--listen",
            value: text,
            problem: "is not a valid address",
        })
    }

    pub(super) fn stale_max(&self, file: &File) -> Result<Option<Duration>, ConfigError> {
        let given = flag_or_file(&self.stale_max, file.duration("stale_max")?);
        let given = given.filter(|text| !text.is_empty());
        given
            .map(|given| duration("--stale-max", Some(given), Duration::ZERO))
            .transpose()
    }

    pub(super) fn log_json(&self, file: &File) -> Result<Option<bool>, ConfigError> {
        match flag_or_file(&self.log_format, file.text("log_format")?).as_deref() {
            None | Some("") => Ok(None),
            Some("text") => Ok(Some(false)),
            Some("json") => Ok(Some(true)),
            Some(other) => Err(ConfigError::Value {
                option: "--log-format",
                value: other.to_owned(),
                problem: "is not known",
            }),
        }
    }
}
