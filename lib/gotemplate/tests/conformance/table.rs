//! Tables of templates and their results in Go.
//!
//! A line holds a template; the one beneath it begins with `  = ` and the output, or with `  ! ` and the error. `␤` represents a
//! line break, `‹ff›` for a byte. Lines that begin with `# ` are comments. To add a template, write its line and let Go fill in the
//! rest: `cd tests/judge && go run . ../table/*.txt`.

use std::fmt::Write;
use std::path::Path;

use gotemplate::{Template, Value};

use super::functions;

/// Rows of a table: the template's line, and the line beneath it.
pub(super) fn rows(table: &str) -> Vec<(&str, &str)> {
    let mut rows = Vec::new();
    let mut template = None;
    for line in table.lines() {
        if line.starts_with("  = ") || line.starts_with("  ! ") {
            rows.push((template.take().unwrap(), line));
        } else if !line.is_empty() && !line.starts_with("# ") {
            assert_eq!(template, None, "no result beneath this template");
            template = Some(line);
        }
    }
    assert_eq!(template, None, "no result beneath this template");
    rows
}

fn decoded(line: &str) -> Vec<u8> {
    let line = line.replace('␤', "\n");
    let mut out = Vec::new();
    let mut rest = line.as_str();
    while let Some((before, byte)) = rest.split_once('‹') {
        let (digits, behind) = byte.split_once('›').unwrap();
        out.extend(before.as_bytes());
        out.push(u8::from_str_radix(digits, 16).unwrap());
        rest = behind;
    }
    out.extend(rest.as_bytes());
    out
}

fn encoded(text: &[u8]) -> String {
    let mut out = String::new();
    for chunk in text.utf8_chunks() {
        for char in chunk.valid().chars() {
            match char {
                '\n' => out.push('␤'),
                '\0'..' ' | '\u{7f}' | '␤' | '‹' | '›' => {
                    for byte in char.encode_utf8(&mut [0; 4]).bytes() {
                        write!(out, "‹{byte:02x}›").unwrap();
                    }
                }
                char => out.push(char),
            }
        }
        for byte in chunk.invalid() {
            write!(out, "‹{byte:02x}›").unwrap();
        }
    }
    out
}

/// Returns the result line that follows a template.
pub(super) fn outcome(line: &str) -> String {
    let template = Template::parse("t", &decoded(line), functions::all());
    match template.and_then(|template| template.render(Value::Nil)) {
        Ok(out) => format!("  = {}", encoded(&out)),
        Err(fault) => format!("  ! {}", encoded(fault.to_string().as_bytes())),
    }
}

#[test]
fn every_table_row_renders_as_in_go() {
    let tables = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/table");
    let (mut count, mut wrong) = (0, Vec::new());
    for table in std::fs::read_dir(tables).unwrap() {
        let table = std::fs::read_to_string(table.unwrap().path()).unwrap();
        for (template, wanted) in rows(&table) {
            count += 1;
            let outcome = outcome(template);
            if outcome != wanted {
                wrong.push(format!("{template}\n{wanted}\n{outcome}"));
            }
        }
    }
    assert!(count > 500, "only {count} rows");
    let total = wrong.len();
    assert!(wrong.is_empty(), "{}\n{total} of {count}", wrong.join("\n"));
}
