//! Pure: Reads an nginx configuration into a tree of directives, and prints one. Words keep their quotes and escapes, and
//! comments are dropped, except a [`MARK`]. The rules follow nginx's tokenizer; it knows no directive's meaning.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;

/// Real files have five levels. The limit bounds the recursion of every walk over the tree.
const DEPTH_MAX: usize = 100;

/// A comment with this start tells the additions what the next directive is for.
const MARK: &str = "# Additions: ";

/// A line and what is wrong there.
pub type Fault = (usize, String);

#[derive(Debug, Clone, Default)]
pub struct Directive {
    /// The name, then the arguments. A block of Lua is one word.
    pub words: Vec<String>,
    pub block: Option<Vec<Self>>,
    pub line: usize,
    /// Its bytes in the parsed text, with the `;` or the block.
    pub span: Range<usize>,
    /// The file that it was copied from, which is printed in a comment with the line.
    pub file: Option<Arc<str>>,
    /// The rest of the [`MARK`] before it. Only a template sets one.
    pub mark: Option<Arc<str>>,
}

struct Reader<'a> {
    rest: &'a str,
    /// The bytes before `rest`.
    offset: usize,
    line: usize,
    file: Option<Arc<str>>,
    /// For the next directive.
    mark: Option<&'a str>,
}

impl Directive {
    pub fn new(text: &str) -> Self {
        let words = text.split(' ').map(str::to_owned).collect();
        Self {
            words,
            ..Self::default()
        }
    }

    pub fn with_block(self, block: Vec<Self>) -> Self {
        let block = Some(block);
        Self { block, ..self }
    }

    pub fn name(&self) -> &str {
        self.word(0)
    }

    /// A word without its quotes; empty if it is missing.
    pub fn word(&self, at: usize) -> &str {
        let word = self.words.get(at).map_or("", String::as_str);
        let inner = |quote| word.strip_prefix(quote)?.strip_suffix(quote);
        inner('"').or_else(|| inner('\'')).unwrap_or(word)
    }

    pub fn children(&self) -> &[Self] {
        self.block.as_deref().unwrap_or_default()
    }

    pub fn has_mark(&self, mark: &str) -> bool {
        self.mark.as_deref() == Some(mark)
    }

    /// For a message. One about an addition goes into the store, and its arguments may be secret.
    fn quote(&self) -> String {
        match self.file {
            Some(_) => self.name().to_owned(),
            None => self.words.join(" "),
        }
    }

    fn is_lua(&self) -> bool {
        self.name().ends_with("_by_lua_block")
    }
}

/// The first directive with this name.
pub fn find<'a>(block: &'a [Directive], name: &str) -> Option<&'a Directive> {
    block.iter().find(|one| one.name() == name)
}

pub fn parse(text: &str, file: Option<&str>) -> Result<Vec<Directive>, Fault> {
    let mut reader = Reader {
        rest: text,
        offset: 0,
        line: 1,
        file: file.map(Arc::from),
        mark: None,
    };
    reader.block(None, 0)
}

pub fn print(block: &[Directive], depth: usize, text: &mut String) {
    let indent = "    ".repeat(depth);
    for one in block {
        let end = match one.block {
            Some(_) => " {",
            None if one.is_lua() => "",
            None => ";",
        };
        // Writing to a string does not fail.
        let _ = write!(text, "{indent}{}{end}", one.words.join(" "));
        let _ = match &one.file {
            Some(file) => writeln!(text, " # {file}:{}", one.line),
            None => writeln!(text),
        };
        if let Some(inner) = &one.block {
            print(inner, depth + 1, text);
            let _ = writeln!(text, "{indent}}}");
        }
    }
}

impl<'a> Reader<'a> {
    fn block(&mut self, parent: Option<&Directive>, depth: usize) -> Result<Vec<Directive>, Fault> {
        let (mut all, mut one) = (Vec::new(), Directive::default());
        loop {
            let token = self.token()?;
            let (line, is_empty) = (self.line, one.words.is_empty());
            match (token, parent) {
                ("" | "}", _) if !is_empty => {
                    return Err((one.line, format!("{:?} does not end in ;", one.quote())));
                }
                ("", None) | ("}", Some(_)) => return Ok(all),
                ("", Some(open)) => {
                    return Err((open.line, format!("{} is not closed", open.quote())));
                }
                ("}", None) => return Err((line, "unmatched }".to_owned())),
                (";" | "{", _) if is_empty => {
                    return Err((line, "missing directive before ; or {".to_owned()));
                }
                ("{", _) if depth == DEPTH_MAX => {
                    return Err((line, format!("more than {DEPTH_MAX} blocks are open")));
                }
                ("{", _) if one.is_lua() => one.words.push(format!("{{{}", self.lua()?)),
                ("{", _) => one.block = Some(self.block(Some(&one), depth + 1)?),
                (";", _) => {}
                (word, _) => {
                    if is_empty {
                        (one.line, one.file) = (line, self.file.clone());
                        one.span.start = self.offset - word.len();
                        one.mark = self.mark.take().map(Arc::from);
                    }
                    one.words.push(word.to_owned());
                    continue;
                }
            }
            one.span.end = self.offset;
            all.push(std::mem::take(&mut one));
        }
    }

    fn take(&mut self, bytes: usize) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(bytes);
        self.offset += bytes;
        self.line += taken.matches('\n').count();
        taken
    }

    /// A word or one of `;{}`; empty at the end.
    fn token(&mut self) -> Result<&'a str, Fault> {
        loop {
            self.take(self.rest.len() - self.rest.trim_ascii_start().len());
            let bytes = match self.rest.bytes().next() {
                None => 0,
                Some(b'#') => {
                    let comment = self.take(self.rest.find('\n').unwrap_or(self.rest.len()));
                    if let Some(mark) = comment.strip_prefix(MARK).filter(|_| self.file.is_none()) {
                        self.mark = Some(mark);
                    }
                    continue;
                }
                Some(b';' | b'{' | b'}') => 1,
                Some(quote @ (b'"' | b'\'')) => return self.quoted(quote),
                Some(_) => {
                    let ends = |before, byte: u8| {
                        byte.is_ascii_whitespace()
                            || byte == b';'
                            || (byte == b'{' && before != b'$')
                    };
                    self.position(ends).unwrap_or(self.rest.len())
                }
            };
            return Ok(self.take(bytes));
        }
    }

    /// The first byte after the next one that is not escaped and ends the word. `ends` also gets the byte before.
    fn position(&self, ends: impl Fn(u8, u8) -> bool) -> Option<usize> {
        let mut is_escaped = false;
        let found = self.rest.as_bytes().windows(2).position(|pair| {
            is_escaped = pair[0] == b'\\' && !is_escaped;
            !is_escaped && ends(pair[0], pair[1])
        });
        Some(found? + 1)
    }

    fn quoted(&mut self, quote: u8) -> Result<&'a str, Fault> {
        let end = self.position(|_, byte| byte == quote);
        let word =
            self.take(end.ok_or_else(|| (self.line, "a quote is not closed".to_owned()))? + 1);
        match self.rest.chars().next() {
            Some(next) if !next.is_ascii_whitespace() && !matches!(next, ';' | '{' | ')') => Err((
                self.line,
                format!("unexpected {next:?} after a closing quote"),
            )),
            _ => Ok(word),
        }
    }

    /// The rest of a block of Lua, with its closing brace. Braces in its quotes and line comments do not count.
    fn lua(&mut self) -> Result<&'a str, Fault> {
        let (mut depth, mut closer, mut before) = (1, None, b' ');
        let end = self.rest.bytes().position(|byte| {
            match (closer, before, byte) {
                (Some(b'"' | b'\''), b'\\', _) => {
                    before = b' ';
                    return false;
                }
                (Some(end), ..) if byte == end || byte == b'\n' => closer = None,
                (Some(_), ..) => {}
                (None, _, b'"' | b'\'') => closer = Some(byte),
                (None, b'-', b'-') => closer = Some(b'\n'),
                (None, ..) => depth += i32::from(byte == b'{') - i32::from(byte == b'}'),
            }
            before = byte;
            depth == 0
        });
        Ok(self.take(end.ok_or_else(|| (self.line, "a block is not closed".to_owned()))? + 1))
    }
}
