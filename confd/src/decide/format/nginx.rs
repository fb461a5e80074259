//! Pure: Checks the structure of an nginx configuration: directives are terminated, blocks and quotes are closed, and
//! upstreams have servers. Arguments are left to `nginx -t`. The rules follow nginx's tokenizer and its errors for
//! `upstream` blocks.

use std::iter::Peekable;
use std::str::Chars;

use super::Fault;

enum Token {
    Word(String),
    /// `;`
    End,
    /// `{`
    Open,
    /// `}`
    Close,
}

struct Reader<'a> {
    chars: Peekable<Chars<'a>>,
    line: usize,
}

struct Block {
    words: Vec<String>,
    line: usize,
    /// The block contains a server, or a directive that may add servers.
    has_servers: bool,
}

pub(super) fn check(text: &str) -> Result<(), Fault> {
    let mut reader = Reader {
        chars: text.chars().peekable(),
        line: 1,
    };
    let mut open: Vec<Block> = Vec::new();
    let (mut words, mut start_line) = (Vec::new(), 1);
    let unterminated =
        |words: &[String], line| (line, format!("{:?} does not end in ;", words.join(" ")));
    while let Some(token) = reader.token()? {
        let line = reader.line;
        match token {
            Token::Word(word) => {
                if words.is_empty() {
                    start_line = line;
                }
                words.push(word);
            }
            Token::End | Token::Open if words.is_empty() => {
                return Err((line, "missing directive before ; or {".to_owned()));
            }
            Token::End => {
                if let Some(block) = open.last_mut() {
                    directive(&words, block).map_err(|cause| (start_line, cause))?;
                }
                words.clear();
            }
            Token::Open if words[0].ends_with("_by_lua_block") => {
                reader.skip_block()?;
                words.clear();
            }
            Token::Open => open.push(Block {
                words: std::mem::take(&mut words),
                line: start_line,
                has_servers: false,
            }),
            Token::Close if !words.is_empty() => return Err(unterminated(&words, start_line)),
            Token::Close => match open.pop() {
                None => return Err((line, "unmatched }".to_owned())),
                Some(block) if block.words[0] == "upstream" && !block.has_servers => {
                    return Err((
                        block.line,
                        format!("{} has no server", block.words.join(" ")),
                    ));
                }
                Some(_) => {}
            },
        }
    }
    match open.pop() {
        _ if !words.is_empty() => Err(unterminated(&words, start_line)),
        Some(block) => Err((
            block.line,
            format!("{} is not closed", block.words.join(" ")),
        )),
        None => Ok(()),
    }
}

fn directive(words: &[String], block: &mut Block) -> Result<(), String> {
    let is_upstream = block.words[0] == "upstream";
    match words {
        [server] if is_upstream && server == "server" => {
            Err("a server without an address".to_owned())
        }
        // Included files may contain servers.
        [name, ..] => {
            block.has_servers |= matches!(name.as_str(), "server" | "include" | "state");
            Ok(())
        }
        [] => Ok(()),
    }
}

impl Reader<'_> {
    fn char(&mut self) -> Option<char> {
        let char = self.chars.next()?;
        self.line += usize::from(char == '\n');
        Some(char)
    }

    fn token(&mut self) -> Result<Option<Token>, Fault> {
        loop {
            match self.chars.peek() {
                None => return Ok(None),
                Some(char) if char.is_ascii_whitespace() => _ = self.char(),
                Some('#') => while self.chars.next_if(|char| *char != '\n').is_some() {},
                Some(_) => break,
            }
        }
        let mark = |char: &char| matches!(char, ';' | '{' | '}' | '"' | '\'');
        Ok(Some(match self.chars.next_if(mark) {
            Some(';') => Token::End,
            Some('{') => Token::Open,
            Some('}') => Token::Close,
            Some(quote) => Token::Word(self.quoted(quote)?),
            None => Token::Word(self.as_str()),
        }))
    }

    fn as_str(&mut self) -> String {
        let mut word = String::new();
        loop {
            let is_variable = word.ends_with('$');
            let is_delimiter = |char: &char| {
                char.is_ascii_whitespace() || *char == ';' || *char == '{' && !is_variable
            };
            match self.chars.peek() {
                Some(char) if !is_delimiter(char) => {}
                _ => return word,
            }
            let char = self.char();
            word.extend(char);
            if char == Some('\\') {
                word.extend(self.char());
            }
        }
    }

    /// Reads a quoted string; the opening quote is already consumed.
    fn quoted(&mut self, quote: char) -> Result<String, Fault> {
        let (start_line, mut word) = (self.line, String::new());
        loop {
            match self.char() {
                None => return Err((start_line, "a quote is not closed".to_owned())),
                Some(char) if char == quote => break,
                Some('\\') => word.extend(self.char()),
                Some(char) => word.push(char),
            }
        }
        match self.chars.peek() {
            Some(next) if !next.is_ascii_whitespace() && !matches!(next, ';' | '{' | ')') => Err((
                self.line,
                format!("unexpected {next:?} after a closing quote"),
            )),
            _ => Ok(word),
        }
    }

    /// Skips a Lua block; the opening brace is already consumed.
    fn skip_block(&mut self) -> Result<(), Fault> {
        let (start_line, mut depth) = (self.line, 1);
        while depth > 0 {
            match self.char() {
                None => return Err((start_line, "a block is not closed".to_owned())),
                Some('{') => depth += 1,
                Some('}') => depth -= 1,
                Some(_) => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_validates_structure_but_not_semantics() {
        let good = r#"
# a { comment
events {}
http {
    log_format main '$remote_addr "$request" {x}' ; # one ' more
    map $host $name { ~^(?<sub>.+)\.x$ "${sub}"; default ''; }
    upstream shop { server 10.0.0.1:80; }
    upstream all { zone z 64k; include servers/*.conf; }
    server {
        if ($http_user_agent ~ "a{3}") { return 403; }
        location / { proxy_pass http://${name}shop; set $a\;b c; }
        content_by_lua_block { local t = {}; ngx.say("x") }
    }
}
"#;
        assert_eq!(check(good), Ok(()));
        for (text, line, part) in [
            ("events {\n", 1, "events is not closed"),
            ("a 1;\n}\n", 2, "unmatched }"),
            ("a 1\n", 1, "\"a 1\" does not end in ;"),
            ("http {\n  a 1\n}\n", 2, "does not end in ;"),
            ("a 1;;\n", 1, "missing directive"),
            ("\n{ }\n", 2, "missing directive"),
            ("a 'b;\n", 1, "a quote is not closed"),
            ("a \"b\"c;\n", 1, "after a closing quote"),
            ("\nupstream shop {\n}\n", 2, "upstream shop has no server"),
            ("upstream shop {\n  server ;\n}\n", 2, "without an address"),
            ("a_by_lua_block {\n {}\n", 1, "a block is not closed"),
        ] {
            let (found, cause) = check(text).unwrap_err();
            assert!(
                found == line && cause.contains(part),
                "{text:?}: {found}: {cause}"
            );
        }
    }
}
