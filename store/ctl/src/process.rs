//! What a lock, an election or a recipe prints and passes to its command, and how it names itself in the store.
//! `holding.rs` runs the command.

use crate::failure::Failure;
use crate::format::{Format, Printer};

/// Passes the fencing token, the create revision of the held key, to a child command.
pub const TOKEN: &str = "MUSTER_FENCING_TOKEN";

/// Returns whether to print JSON. Fails for formats other than `simple` and `json`.
pub fn as_json(printer: &Printer) -> Result<bool, Failure> {
    match printer.format {
        Format::Simple => Ok(false),
        Format::Json => Ok(true),
        _ => Err(
            Failure::bad_feature("this command prints text and JSON only")
                .hint("omit -w, or use -w json"),
        ),
    }
}

/// Writes a line to stdout and flushes.
pub fn print_line(line: impl std::fmt::Display) -> Result<(), Failure> {
    use std::io::Write as _;
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}")
        .and_then(|()| out.flush())
        .map_err(|cause| Failure::io(format!("write to stdout: {cause}")))
}

/// The name of this machine.
pub fn host() -> String {
    let name = rustix::system::uname();
    name.nodename().to_string_lossy().into_owned()
}

/// Identifies this process as `host:pid`.
pub fn client_id() -> String {
    format!("{}:{}", host(), std::process::id())
}

pub fn validate_ttl(ttl_seconds: i64) -> Result<(), Failure> {
    if ttl_seconds < 1 {
        let line = format!("invalid --ttl {ttl_seconds}: expected a number of seconds above 0");
        return Err(Failure::bad_arguments(line));
    }
    Ok(())
}
