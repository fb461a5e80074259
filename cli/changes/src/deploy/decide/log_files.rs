//! [pure] Which files are logs, whose changes do not prevent a rollback. Growth alone says nothing, because a database's
//! write-ahead log grows too. Such a file is binary, or lies beside the data.

use std::path::Path;

/// The start of a file that decides whether it is text. A binary log has a header or padding within its first pages.
pub(crate) const SAMPLE_BYTES: u64 = 8192;

/// Whether this folder of a container is named `log` or `logs`, or lies in such a folder.
pub(crate) fn is_log_folder(folder: &Path) -> bool {
    (folder.iter())
        .any(|name| name.eq_ignore_ascii_case("log") || name.eq_ignore_ascii_case("logs"))
}

/// Text in any encoding that extends ASCII, with a terminal's colours.
pub(crate) fn is_text(sample: &[u8]) -> bool {
    (sample.iter()).all(|byte| *byte >= b' ' || b"\t\n\r\x08\x0c\x1b".contains(byte))
}
