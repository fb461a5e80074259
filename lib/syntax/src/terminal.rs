//! [pure] Makes the text of a label or another program safe to print.
//! Every command and the status display use this one rule.

/// Returns one line, without characters that control a terminal or reorder text.
#[must_use]
pub fn printable(text: &str) -> String {
    let replace = |char: char| match char {
        '\n' | '\r' | '\t' => ' ',
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            '?'
        }
        _ if char.is_control() => '?',
        _ => char,
    };
    text.chars().map(replace).collect()
}
