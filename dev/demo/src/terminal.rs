//! The look of the demo's output: headings, explanations, and commands as a user would type them.

use std::io::IsTerminal as _;
use std::path::Path;

const COLUMNS: usize = 80;
const BOLD: &str = "1";
const CYAN: &str = "36";

pub(crate) fn heading(number: usize, title: &str) {
    let start = format!("── {number}. {title} ");
    println!("\n{}", styled(BOLD, &format!("{start:─<COLUMNS$}")));
}

/// An explanation, set off from the commands before it.
pub(crate) fn say(text: &str) {
    println!("\n{}", styled(CYAN, text));
}

pub(crate) fn command(line: &str) {
    println!("{}", styled(BOLD, &format!("$ {line}")));
}

pub(crate) fn cat(folder: &Path, name: &str) -> Result<(), String> {
    command(&format!("cat {name}"));
    let text = std::fs::read_to_string(folder.join(name));
    print!("{}", text.map_err(|cause| format!("read {name}: {cause}"))?);
    Ok(())
}

fn styled(code: &str, text: &str) -> String {
    let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    match std::io::stdout().is_terminal() && !is_plain {
        true => format!("\x1b[{code}m{text}\x1b[0m"),
        false => text.to_owned(),
    }
}
