//! Parses a `printf` format string and passes each argument to the printer.

use crate::meter::FORMATTED_BYTES_MAX;
use crate::printer::{Flags, Printer, type_name};
use crate::quoted::decode_char;
use crate::value::Value;

/// Largest width and precision, as in Go.
const NUMBER_MAX: usize = 1_000_000;

/// Go's `fmt.Sprintf`.
pub(crate) fn sprintf(format: &[u8], values: &[Value]) -> Vec<u8> {
    let mut format = Format {
        text: format,
        position: 0,
        values,
        next: 0,
        is_reordered: false,
        is_index_valid: true,
        printer: Printer::default(),
    };
    format.run();
    format.printer.out
}

struct Format<'a> {
    text: &'a [u8],
    position: usize,
    values: &'a [Value],
    /// Index of the next argument.
    next: usize,
    /// The format has an explicit argument index, so unused arguments are not an error.
    is_reordered: bool,
    is_index_valid: bool,
    printer: Printer,
}

impl Format<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.get(self.position).copied()
    }

    fn run(&mut self) {
        while self.position < self.text.len() && self.printer.out.len() < FORMATTED_BYTES_MAX {
            let rest = &self.text[self.position..];
            let text = rest.iter().position(|byte| *byte == b'%');
            let text = &rest[..text.unwrap_or(rest.len())];
            self.printer.out.extend(text);
            self.position += text.len();
            if self.peek().is_some() {
                self.position += 1;
                self.directive();
            }
        }
        if !self.is_reordered && self.next < self.values.len() {
            self.print_extra();
        }
    }

    fn print_extra(&mut self) {
        self.printer.text("%!(EXTRA ");
        for (at, value) in self.values[self.next..].iter().enumerate() {
            self.printer.text(if at > 0 { ", " } else { "" });
            if let Value::Nil = value {
                self.printer.text("<nil>");
            } else {
                self.printer.text(&format!("{}=", type_name(value)));
                self.printer.argument(value, 'v', &Flags::default());
            }
        }
        self.printer.text(")");
    }

    /// Parses and prints the directive after a `%`.
    fn directive(&mut self) {
        self.is_index_valid = true;
        let mut flags = self.flags();
        let mut has_index = self.index();
        if self.peek() == Some(b'*') {
            self.position += 1;
            match self.star_argument() {
                Some(width) => {
                    flags.minus |= width < 0;
                    flags.width = usize::try_from(width.unsigned_abs()).ok();
                }
                None => self.printer.text("%!(BADWIDTH)"),
            }
            has_index = false;
        } else {
            flags.width = self.number();
            self.is_index_valid &= !(has_index && flags.width.is_some());
        }
        // A dot at the very end is treated as the verb.
        if self.peek() == Some(b'.') && self.position + 1 < self.text.len() {
            self.position += 1;
            self.is_index_valid &= !has_index;
            has_index = self.index();
            if self.peek() == Some(b'*') {
                self.position += 1;
                flags.precision = self
                    .star_argument()
                    .and_then(|precision| usize::try_from(precision).ok());
                if flags.precision.is_none() {
                    self.printer.text("%!(BADPREC)");
                }
                has_index = false;
            } else {
                flags.precision = Some(self.number().unwrap_or(0));
            }
        }
        if !has_index {
            self.index();
        }
        if self.position >= self.text.len() {
            self.printer.text("%!(NOVERB)");
            return;
        }
        let (verb, length) = decode_char(&self.text[self.position..]);
        self.position += length;
        self.print_next(verb.unwrap_or(char::REPLACEMENT_CHARACTER), flags);
    }

    fn print_next(&mut self, verb: char, mut flags: Flags) {
        if verb == '%' {
            self.printer.text("%");
            return;
        }
        if !self.is_index_valid {
            self.printer.text(&format!("%!{verb}(BADINDEX)"));
            return;
        }
        let Some(value) = self.values.get(self.next) else {
            self.printer.text(&format!("%!{verb}(MISSING)"));
            return;
        };
        self.next += 1;
        if verb == 'v' {
            flags.as_source = std::mem::take(&mut flags.sharp);
            flags.with_names = std::mem::take(&mut flags.plus);
        }
        self.printer.argument(value, verb, &flags);
    }

    fn flags(&mut self) -> Flags {
        let mut flags = Flags::default();
        while let Some(byte) = self.peek() {
            match byte {
                b'#' => flags.sharp = true,
                b'0' => flags.zero = true,
                b'+' => flags.plus = true,
                b'-' => flags.minus = true,
                b' ' => flags.space = true,
                _ => break,
            }
            self.position += 1;
        }
        flags
    }

    /// Reads a decimal number. `None` without digits, or when it is too large.
    fn number(&mut self) -> Option<usize> {
        let mut number = None;
        while let Some(digit) = self.peek().filter(u8::is_ascii_digit) {
            if number > Some(NUMBER_MAX) {
                self.position = self.text.len();
                return None;
            }
            number = Some(number.unwrap_or(0) * 10 + usize::from(digit - b'0'));
            self.position += 1;
        }
        number
    }

    /// Handles `*`: consumes the next argument as a width or precision.
    fn star_argument(&mut self) -> Option<i64> {
        let value = self.values.get(self.next)?;
        self.next += 1;
        let limit = i64::try_from(NUMBER_MAX).ok()?;
        let number = value.integer()?;
        (-limit..=limit).contains(&number).then_some(number)
    }

    /// Parses a 1-based argument index such as `[3]`. Returns true if a valid index was found.
    fn index(&mut self) -> bool {
        if self.peek() != Some(b'[') {
            return false;
        }
        self.is_reordered = true;
        let rest = &self.text[self.position..];
        let Some(close) = rest.iter().position(|byte| *byte == b']') else {
            self.position += 1;
            self.is_index_valid = false;
            return false;
        };
        self.position += close + 1;
        let digits = std::str::from_utf8(&rest[1..close]).ok();
        let number = digits
            .filter(|digits| !digits.starts_with('+'))
            .and_then(|digits| digits.parse::<usize>().ok());
        match number.and_then(|number| number.checked_sub(1)) {
            Some(index) if index < self.values.len() => {
                self.next = index;
                true
            }
            _ => {
                self.is_index_valid = false;
                false
            }
        }
    }
}
