//! Pure: Prepares the command line of `--exec`, so that the program takes the shell's place and gets confd's signals.
//! It knows only where words and commands end (POSIX, "Shell Command Language" 2.3 and 2.9), and leaves all else to the shell.

/// The first words of a command that `exec` cannot run: the ends of compound commands, and what only a shell does.
const SHELL_WORDS: [&str; 22] = [
    "fi", "done", "esac", "}", "!", "time", "exec", "eval", "command", ".", "source", ":", "cd",
    "exit", "return", "wait", "export", "set", "unset", "read", "ulimit", "umask",
];

/// A word or one character of an operator, with its offset.
type Token<'a> = (usize, &'a str);

/// Puts `exec` before the last command's program. The line stays as it is if the shell still has work after that command.
pub fn with_exec(line: &str) -> String {
    match last_program(&tokens(line)) {
        Some(at) => format!("{}exec {}", &line[..at], &line[at..]),
        None => line.to_owned(),
    }
}

/// Whether the line has several commands, or something to expand.
pub fn needs_shell(line: &str) -> bool {
    line.contains(['$', '`']) || (tokens(line.trim()).iter()).any(|(_, token)| is_operator(token))
}

/// The name and the value in a word such as `PORT=80`.
pub fn assignment(word: &str) -> Option<(&str, &str)> {
    word.split_once('=').filter(|(name, _)| is_variable(name))
}

/// Whether every shell passes on a variable of this name.
pub(crate) fn is_variable(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && (name.bytes()).all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn last_program(tokens: &[Token<'_>]) -> Option<usize> {
    // A trap, a function or a here-document.
    let keeps_shell =
        |token: &str| token == "trap" || token.ends_with("()") || token.contains("<<");
    if tokens.iter().any(|(_, token)| keeps_shell(token)) {
        return None;
    }
    let end = tokens
        .iter()
        .rposition(|(_, token)| !matches!(*token, ";" | "\n"))?;
    let mut commands = tokens[..=end].rsplit(|(_, token)| is_operator(token));
    let command = commands.next()?;
    let before = tokens[..=end].len() - command.len();
    let earlier = tokens[..before].iter().rev().map(|(_, token)| *token);
    let operator = earlier.take_while(|token| is_operator(token));
    if operator.filter(|token| *token == "|").count() == 1 {
        return None;
    }
    let (at, program) = command
        .iter()
        .find(|(_, word)| assignment(word).is_none())?;
    (!SHELL_WORDS.contains(program) && !program.starts_with('(')).then_some(*at)
}

fn is_operator(token: &str) -> bool {
    matches!(token, ";" | "&" | "|" | "\n")
}

/// Leaves out comments. Quotes, substitutions and subshells are parts of words.
fn tokens(line: &str) -> Vec<Token<'_>> {
    let (mut found, mut at) = (Vec::new(), 0);
    while at < line.len() {
        let rest = &line[at..];
        at += match rest.as_bytes() {
            [b' ' | b'\t', ..] => 1,
            [b'\\', b'\n', ..] => 2,
            [b'#', ..] => rest.find('\n').unwrap_or(rest.len()),
            bytes => {
                let length = word_length(bytes).max(1);
                found.push((at, &rest[..length]));
                length
            }
        };
    }
    found
}

fn word_length(text: &[u8]) -> usize {
    let (mut closers, mut at) = (Vec::new(), 0);
    while let Some(&byte) = text.get(at) {
        let (before, after) = (at.checked_sub(1).map(|at| text[at]), text.get(at + 1));
        match (closers.last().copied(), byte) {
            (Some(closer), _) if closer == byte => _ = closers.pop(),
            (Some(b'\''), _) => {}
            (_, b'\\') => at += 1,
            (_, b'`') => closers.push(byte),
            (_, b'(') if before == Some(b'$') => closers.push(b')'),
            (_, b'{') if before == Some(b'$') => closers.push(b'}'),
            (Some(b'"'), _) => {}
            (_, b'"' | b'\'') => closers.push(byte),
            (_, b'(') => closers.push(b')'),
            // Redirections such as `2>&1`.
            (None, b'&' | b'|') if matches!(before, Some(b'<' | b'>')) => {}
            (None, b'&') if after == Some(&b'>') => {}
            (None, b' ' | b'\t' | b'\n' | b';' | b'&' | b'|') => return at,
            _ => {}
        }
        at += 1;
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_program_replaces_the_shell_if_that_has_nothing_left_to_do() {
        // `@` marks the place of `exec`.
        for marked in [
            "@app --port=80 é",
            "@nginx -g 'daemon off;' 2>&1;",
            "PORT=80 A=\"b c\" @app D=e",
            "cd /srv && @app >|log &>log",
            "migrate || exit 1; cd /srv\n@app\n",
            "helper & @app # a; b",
            "a | b || \\\n A=1 @c",
            r#"@app "$(echo "a; b")" ${A:-;} `a;b` \; $((1 | 2))"#,
            "if a; then b; fi; @app",
            "exec app",
            "cd /srv && exec app",
            "app | tee log",
            "app |\n tee log",
            "app &",
            "a & b & wait",
            "(cd /srv; app)",
            "{ a; b; }",
            "while :; do app; done",
            "case $A in a) b;; esac",
            "trap clean EXIT; app",
            "run() { app; }; run",
            "app <<END\na\nEND",
            "A=1",
            "",
        ] {
            let line = marked.replace('@', "");
            assert_eq!(with_exec(&line), marked.replace('@', "exec "));
        }
    }
}
