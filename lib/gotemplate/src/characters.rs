//! Character classes according to Go's Unicode version, which may differ from Rust's.

mod classes;

/// Whether Go prints the character without escaping it.
pub(crate) fn is_printable(char: char) -> bool {
    is_in(classes::PRINTABLE, char)
}

/// Whether the character is allowed in an identifier.
pub(crate) fn is_word(char: char) -> bool {
    char == '_' || is_in(classes::WORD, char)
}

/// `bounds` holds the start and the exclusive end of each range of the class, in ascending order.
fn is_in(bounds: &[u32], char: char) -> bool {
    bounds.partition_point(|bound| *bound <= u32::from(char)) % 2 == 1
}
