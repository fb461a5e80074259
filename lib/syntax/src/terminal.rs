//! [pure] Makes the text of a label or another program safe to print.
//! Every command and the status display use this one rule.

/// Returns one line, without characters that control a terminal or reorder text.
#[must_use]
pub fn printable(text: &str) -> String {
    let replace = |char: char| match char {
        '\n' | '\r' | '\t' => ' ',
        _ if char.is_control() || reorders(char) => '?',
        _ => char,
    };
    text.chars().map(replace).collect()
}

/// Whether a character changes the direction of the text after it, or begins a new line in some viewers.
#[must_use]
pub const fn reorders(char: char) -> bool {
    matches!(char, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
