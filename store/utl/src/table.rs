//! Prints one result row in etcdutl's output formats.
//! `store-ctl` shares the table and size formatting.

use std::io::Write as _;

use agent::Failure;

use crate::exit::Exit;

/// A result, prepared for each format.
pub(crate) struct Row<'a> {
    /// Column headers for `table`.
    pub(crate) names: &'a [&'a str],
    /// Field names for `fields`.
    pub(crate) fields: &'a [&'a str],
    /// Human-readable values for `simple` and `table`.
    pub(crate) cells: &'a [String],
    /// Raw values for `fields`.
    pub(crate) values: &'a [String],
    pub(crate) json: serde_json::Value,
}

pub(crate) fn print(format: &str, row: &Row<'_>) -> Result<(), Failure> {
    let text = match format {
        "simple" => row.cells.join(", ") + "\n",
        "json" => row.json.to_string() + "\n",
        "fields" => {
            let lines = row.fields.iter().zip(row.values);
            lines
                .map(|(name, value)| format!("\"{name}\" : {value}\n"))
                .collect()
        }
        "table" => {
            let names: Vec<String> = row.names.iter().map(|name| name.to_uppercase()).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            render_table(&names, &[row.cells.to_vec()])
        }
        "protobuf" => {
            return Err(Exit::BadFeature.failure("protobuf not supported as output format"));
        }
        _ => return Err(Exit::BadFeature.failure("unsupported output format")),
    };
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .map_err(|cause| Failure::during("write to stdout", &cause))
}

/// Renders a table with borders and a header row.
#[must_use]
pub fn render_table(head: &[&str], rows: &[Vec<String>]) -> String {
    let widths: Vec<usize> = head
        .iter()
        .enumerate()
        .map(|(column, name)| {
            let cells = rows.iter().filter_map(|row| row.get(column));
            cells
                .map(|cell| cell.chars().count())
                .fold(name.len(), usize::max)
        })
        .collect();
    let rule = |left: char, between: &str, right: char| {
        let lines: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", lines.join(between))
    };
    let mut out = rule('┌', "┬", '┐');
    out.push('│');
    for (name, width) in head.iter().zip(&widths) {
        out.push_str(&format!(" {name:^width$} │"));
    }
    out.push('\n');
    out.push_str(&rule('├', "┼", '┤'));
    for row in rows {
        out.push('│');
        for (cell, width) in row.iter().zip(&widths) {
            out.push_str(&format!(" {cell:>width$} │"));
        }
        out.push('\n');
    }
    out.push_str(&rule('└', "┴", '┘'));
    out
}

/// `1.5 MB`: powers of 1000, one decimal below ten.
#[allow(
    clippy::cast_precision_loss,
    reason = "it is rounded to two digits anyway"
)]
#[must_use]
pub fn size(bytes: i64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let mut value = bytes as f64;
    let mut units = ["B", "kB", "MB", "GB", "TB", "PB", "EB"].into_iter();
    let mut unit = units.next().unwrap_or_default();
    while value >= 1000.0 {
        let Some(larger) = units.next() else { break };
        value /= 1000.0;
        unit = larger;
    }
    let value = (value * 10.0 + 0.5).floor() / 10.0;
    if value < 10.0 {
        format!("{value:.1} {unit}")
    } else {
        format!("{value:.0} {unit}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_rounded_as_etcdctl_rounds_them() {
        for (bytes, text) in [
            (0, "0 B"),
            (9, "9 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (20_480, "20 kB"),
            (24_576, "25 kB"),
            (1_550_000, "1.6 MB"),
            (2_147_483_648, "2.1 GB"),
        ] {
            assert_eq!(size(bytes), text);
        }
    }
}
