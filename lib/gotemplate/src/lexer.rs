//! Splits a template into tokens: literal text, and the contents of the actions between `{{` and `}}`.

use crate::characters::{is_printable, is_word};
use crate::quoted::{code_point, decode_char, quote};

const LEFT_DELIMITER: &[u8] = b"{{";
const RIGHT_DELIMITER: &[u8] = b"}}";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) kind: Kind,
    /// Byte offset of the first character.
    pub(crate) start: usize,
    /// Byte offset after the last character.
    pub(crate) end: usize,
    /// 1-based line of `start`.
    pub(crate) line: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    LeftDelimiter,
    RightDelimiter,
    Space,
    /// `true` or `false`.
    Bool,
    /// `'a'`.
    Character,
    /// `1+2i`.
    Complex,
    Number,
    /// `.name`.
    Field,
    /// `$name`.
    Variable,
    Identifier,
    /// In double quotes.
    Quoted,
    /// In back quotes.
    Raw,
    /// `=`.
    Assign,
    /// `:=`.
    Declare,
    Pipe,
    LeftParen,
    RightParen,
    /// Any other printable ASCII character, such as a comma.
    Punctuation,
    Dot,
    /// `if`, `nil` and such.
    Keyword,
    End,
    /// A lexing error. Always the last token.
    Fault(String),
}

const KEYWORDS: &[&[u8]] = &[
    b"block",
    b"break",
    b"continue",
    b"define",
    b"else",
    b"end",
    b"if",
    b"nil",
    b"range",
    b"template",
    b"with",
];

/// Tokenizes a template. The last token is `End` or `Fault`.
pub(crate) fn tokenize(text: &[u8]) -> Vec<Token> {
    let mut lexer = Lexer {
        text,
        position: 0,
        start: 0,
        line: 1,
        parentheses: 0,
        tokens: Vec::new(),
    };
    if let Err(message) = lexer.run() {
        lexer.push(Kind::Fault(message));
    }
    lexer.tokens
}

struct Lexer<'a> {
    text: &'a [u8],
    position: usize,
    /// Start offset of the current token.
    start: usize,
    /// Line of `start`.
    line: usize,
    parentheses: usize,
    tokens: Vec<Token>,
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

impl<'a> Lexer<'a> {
    fn run(&mut self) -> Result<(), String> {
        while self.text()? {
            while !self.action_token()? {}
        }
        self.push(Kind::End);
        Ok(())
    }

    fn rest(&self) -> &'a [u8] {
        &self.text[self.position..]
    }

    /// The next character; U+FFFD for a byte that is not UTF-8.
    fn peek(&self) -> Option<char> {
        let rest = self.rest();
        let char = || decode_char(rest).0.unwrap_or(char::REPLACEMENT_CHARACTER);
        (!rest.is_empty()).then(char)
    }

    fn next(&mut self) -> Option<char> {
        let char = self.peek()?;
        self.position += decode_char(self.rest()).1;
        Some(char)
    }

    /// Discards the input consumed since the last token.
    fn skip(&mut self) {
        let passed = &self.text[self.start..self.position];
        self.line += passed.iter().filter(|byte| **byte == b'\n').count();
        self.start = self.position;
    }

    fn push(&mut self, kind: Kind) {
        self.tokens.push(Token {
            kind,
            start: self.start,
            end: self.position,
            line: self.line,
        });
        self.skip();
    }

    fn skip_spaces(&mut self) {
        let spaces = self.rest().iter().take_while(|byte| is_space(**byte));
        self.position += spaces.count();
        self.skip();
    }

    /// Lexes text up to the next action, skipping comments. Returns false at the end of the input.
    fn text(&mut self) -> Result<bool, String> {
        let rest = self.rest();
        let Some(length) = rest.windows(2).position(|pair| pair == LEFT_DELIMITER) else {
            self.position = self.text.len();
            if self.position > self.start {
                self.push(Kind::Text);
            }
            return Ok(false);
        };
        let left = self.position + length;
        let suffix = &self.text[left + LEFT_DELIMITER.len()..];
        let trims = matches!(suffix, [b'-', space, ..] if is_space(*space));
        let kept = match trims {
            true => rest[..length]
                .iter()
                .rposition(|byte| !is_space(*byte))
                .map_or(0, |last| last + 1),
            false => length,
        };
        self.position += kept;
        if kept > 0 {
            self.push(Kind::Text);
        }
        self.position = left;
        self.skip();
        let marker = if trims { 2 } else { 0 };
        if suffix[marker..].starts_with(b"/*") {
            self.position += LEFT_DELIMITER.len() + marker;
            self.skip();
            self.comment()?;
            return self.text();
        }
        self.position += LEFT_DELIMITER.len();
        self.push(Kind::LeftDelimiter);
        self.position += marker;
        self.skip();
        self.parentheses = 0;
        Ok(true)
    }

    fn comment(&mut self) -> Result<(), String> {
        let end = self.rest().windows(2).position(|pair| pair == b"*/");
        self.position += end.ok_or("unclosed comment")? + 2;
        match self.right_delimiter() {
            Some(trims) => {
                self.close(trims);
                self.skip();
                if trims {
                    self.skip_spaces();
                }
                Ok(())
            }
            None => Err("comment ends before closing delimiter".to_owned()),
        }
    }

    /// If the action ends here, returns whether its closing delimiter has a trim marker.
    fn right_delimiter(&self) -> Option<bool> {
        match self.rest() {
            [space, b'-', suffix @ ..]
                if is_space(*space) && suffix.starts_with(RIGHT_DELIMITER) =>
            {
                Some(true)
            }
            rest => rest.starts_with(RIGHT_DELIMITER).then_some(false),
        }
    }

    /// Advances past the closing delimiter.
    fn close(&mut self, trims: bool) {
        if trims {
            self.position += 2;
        }
        self.skip();
        self.position += RIGHT_DELIMITER.len();
    }

    /// Lexes one token inside an action. Returns true at the end of the action.
    fn action_token(&mut self) -> Result<bool, String> {
        if let Some(trims) = self.right_delimiter() {
            if self.parentheses > 0 {
                return Err("unclosed left paren".to_owned());
            }
            self.close(trims);
            self.push(Kind::RightDelimiter);
            if trims {
                self.skip_spaces();
            }
            return Ok(true);
        }
        let next = self.text.get(self.position + 1).copied();
        let Some(char) = self.next() else {
            return Err("unclosed action".to_owned());
        };
        let kind = match char {
            ' ' | '\t' | '\r' | '\n' => {
                while self.right_delimiter().is_none()
                    && self.rest().first().is_some_and(|b| is_space(*b))
                {
                    self.position += 1;
                }
                Kind::Space
            }
            '=' => Kind::Assign,
            ':' if next == Some(b'=') => {
                self.position += 1;
                Kind::Declare
            }
            ':' => return Err("expected :=".to_owned()),
            '|' => Kind::Pipe,
            '"' => self.quoted('"', "unterminated quoted string")?,
            '\'' => self.quoted('\'', "unterminated character constant")?,
            '`' => {
                let end = self.rest().iter().position(|byte| *byte == b'`');
                self.position += end.ok_or("unterminated raw quoted string")? + 1;
                Kind::Raw
            }
            '$' => self.name(Kind::Variable, Kind::Variable)?,
            '.' if next.is_some_and(|next| !next.is_ascii_digit()) => {
                self.name(Kind::Field, Kind::Dot)?
            }
            '.' | '+' | '-' | '0'..='9' => {
                self.position = self.start;
                self.number()?
            }
            char if is_word(char) => self.identifier()?,
            '(' => {
                self.parentheses += 1;
                Kind::LeftParen
            }
            ')' => {
                let left = self.parentheses.checked_sub(1);
                self.parentheses = left.ok_or("unexpected right paren")?;
                Kind::RightParen
            }
            char if char.is_ascii() && is_printable(char) => Kind::Punctuation,
            char => {
                let display_text = code_point(u64::from(u32::from(char)), 4, true);
                return Err(format!("unrecognized character in action: {display_text}"));
            }
        };
        self.push(kind);
        Ok(false)
    }

    /// Lexes up to the closing quote, which must be on the same line.
    fn quoted(&mut self, mark: char, unterminated: &str) -> Result<Kind, String> {
        loop {
            let char = match self.next() {
                Some('\\') => self.next().filter(|char| *char != '\n').map(|_| ' '),
                char => char.filter(|char| *char != '\n'),
            };
            match char {
                None => return Err(unterminated.to_owned()),
                Some(char) if char == mark && self.text[self.position - 1] == mark as u8 => break,
                Some(_) => {}
            }
        }
        Ok(match mark {
            '"' => Kind::Quoted,
            _ => Kind::Character,
        })
    }

    fn word(&mut self) {
        while self.peek().is_some_and(is_word) {
            self.next();
        }
    }

    /// Lexes a field or variable. `bare` is the kind of a bare `.` or `$`.
    fn name(&mut self, named: Kind, bare: Kind) -> Result<Kind, String> {
        if self.is_at_end_of_name() {
            return Ok(bare);
        }
        self.word();
        self.end_of_name().map(|()| named)
    }

    fn identifier(&mut self) -> Result<Kind, String> {
        self.word();
        self.end_of_name()?;
        Ok(match &self.text[self.start..self.position] {
            b"true" | b"false" => Kind::Bool,
            word if KEYWORDS.contains(&word) => Kind::Keyword,
            _ => Kind::Identifier,
        })
    }

    /// Whether the next character may terminate a name.
    fn is_at_end_of_name(&self) -> bool {
        let separates = |char| {
            matches!(
                char,
                ' ' | '\t' | '\r' | '\n' | '.' | ',' | '|' | ':' | ')' | '('
            )
        };
        self.peek().is_none_or(separates) || self.rest().starts_with(RIGHT_DELIMITER)
    }

    fn end_of_name(&self) -> Result<(), String> {
        match self.peek() {
            Some(char) if !self.is_at_end_of_name() => {
                let display_text = code_point(u64::from(u32::from(char)), 4, true);
                Err(format!("bad character {display_text}"))
            }
            _ => Ok(()),
        }
    }

    fn accept(&mut self, set: &[u8]) -> bool {
        let found = self.rest().first().is_some_and(|byte| set.contains(byte));
        self.position += usize::from(found);
        found
    }

    fn digits(&mut self, hexadecimal: bool) {
        let is_digit = |byte: &u8| match hexadecimal {
            true => byte.is_ascii_hexdigit() || *byte == b'_',
            false => byte.is_ascii_digit() || *byte == b'_',
        };
        self.position += self.rest().iter().take_while(|byte| is_digit(byte)).count();
    }

    fn number(&mut self) -> Result<Kind, String> {
        let is_valid = self.scan_number();
        let sign = self.rest().first().is_some_and(|byte| b"+-".contains(byte));
        let is_complex = is_valid && sign;
        if !is_valid
            || (is_complex && !(self.scan_number() && self.text[self.position - 1] == b'i'))
        {
            let text = quote(&self.text[self.start..self.position]);
            return Err(format!("bad number syntax: {text}"));
        }
        Ok(match is_complex {
            true => Kind::Complex,
            false => Kind::Number,
        })
    }

    /// Consumes anything that looks like a number. Returns false if a stray letter or digit follows.
    fn scan_number(&mut self) -> bool {
        self.accept(b"+-");
        let mut radix = 10;
        if self.accept(b"0") {
            radix = match () {
                () if self.accept(b"xX") => 16,
                () if self.accept(b"oO") => 8,
                () if self.accept(b"bB") => 2,
                () => 10,
            };
        }
        match radix {
            8 => while self.accept(b"01234567_") {},
            2 => while self.accept(b"01_") {},
            radix => self.digits(radix == 16),
        }
        if self.accept(b".") {
            match radix {
                8 => while self.accept(b"01234567_") {},
                2 => while self.accept(b"01_") {},
                radix => self.digits(radix == 16),
            }
        }
        if (radix == 10 && self.accept(b"eE")) || (radix == 16 && self.accept(b"pP")) {
            self.accept(b"+-");
            self.digits(false);
        }
        self.accept(b"i");
        if self.peek().is_some_and(is_word) {
            self.next();
            return false;
        }
        true
    }
}
