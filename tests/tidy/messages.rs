//! Finds code that decides on a text for people: a search in a value that is named like a message, and any search for, or comparison
//! with, words in a literal. [`TABLE`] lists the functions that may do so. Two whole messages may be compared, as to log each once.

use crate::source::Source;

/// Each line is `PATH FUNCTION…: whose text it reads`. Without a function, the line covers the whole file.
pub(crate) const TABLE: &str = "tests/tidy/read_texts.txt";

/// The last words of the names of messages.
const MESSAGES: [&str; 11] = [
    "cause", "detail", "error", "failure", "fault", "hint", "message", "note", "problem", "reason",
    "warning",
];

/// Those of Rust, and then those of JavaScript.
const SEARCHES: [&str; 13] = [
    ".contains(",
    ".starts_with(",
    ".ends_with(",
    ".strip_prefix(",
    ".strip_suffix(",
    ".split(",
    ".split_once(",
    ".rsplit_once(",
    ".find(",
    ".rfind(",
    ".includes(",
    ".startsWith(",
    ".endsWith(",
];
const COMPARISONS: [&str; 4] = [" == ", " != ", " === ", " !== "];

/// A script of the web UI. Its comments and literals count as code.
pub(crate) fn script(path: &str, text: &str) -> Source {
    Source {
        path: path.to_owned(),
        code: text.to_owned(),
        text: text.to_owned(),
        test_only: false,
    }
}

/// The decisions that `table` does not allow, and its lines that are no longer needed.
pub(crate) fn faults(sources: &[Source], table: &str) -> Vec<String> {
    let mut allowed = Vec::new();
    for line in table.lines().filter(|line| !line.starts_with('#')) {
        let place = line.split_once(": ").map_or("", |(place, _)| place);
        match place.split_once(' ') {
            Some((path, functions)) => {
                allowed.extend(functions.split(' ').map(|function| (path, function)));
            }
            None if place.is_empty() => {}
            None => allowed.push((place, "")),
        }
    }
    let (mut faults, mut unused) = (Vec::new(), allowed.clone());
    for source in sources {
        for (line, function) in decisions(source) {
            let covers = |(path, name): &(&str, &str)| {
                *path == source.path && (name.is_empty() || *name == function)
            };
            unused.retain(|place| !covers(place));
            if !allowed.iter().any(covers) {
                faults.push(format!(
                    "{}:{line}: {function} decides on a text: give the reason a type, or list the function in {TABLE} if the text \
                     is another program's",
                    source.path
                ));
            }
        }
    }
    faults.extend(
        unused
            .iter()
            .map(|(path, function)| format!("{TABLE}: {path} {function} reads no text: remove it")),
    );
    faults
}

/// The line and the function of each decision.
fn decisions(source: &Source) -> Vec<(usize, String)> {
    // Both then have each character at the same offset.
    let [code, text] =
        [&source.code, &source.text].map(|text| text.replace(|char: char| !char.is_ascii(), "?"));
    let mut found = Vec::new();
    for operator in SEARCHES.into_iter().chain(COMPARISONS) {
        for (at, _) in code.match_indices(operator) {
            let (before, argument) = (&code[..at], argument(&text[at + operator.len()..]));
            let (rest, name) = last_name(before);
            let is_message = MESSAGES.contains(&name.rsplit('_').next().unwrap_or(name));
            let reads_message = if SEARCHES.contains(&operator) {
                let is_text = matches!(name, "one_line" | "to_string")
                    || (name == "text" && rest.ends_with('.'));
                (is_message || is_text) && !argument.starts_with('|')
            } else {
                is_message && (argument.starts_with('"') || is_constant(argument))
            };
            if reads_message || has_words(argument) {
                let function = before.rsplit_once("fn ").map_or("", |(_, rest)| rest);
                let function = function
                    .split(|char| !is_in_name(char))
                    .next()
                    .unwrap_or_default();
                found.push((before.matches('\n').count() + 1, function.to_owned()));
            }
        }
    }
    found
}

fn is_in_name(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}

/// Splits `code` before the name of the variable, field or method at its end.
fn last_name(code: &str) -> (&str, &str) {
    let code = code.trim_end();
    for conversion in [".as_str()", ".as_deref()", ".as_ref()"] {
        if let Some(rest) = code.strip_suffix(conversion) {
            return last_name(rest);
        }
    }
    let code = code.trim_end_matches(['(', ')']);
    code.split_at(code.trim_end_matches(is_in_name).len())
}

/// `text` from the literal or the name on with which its first expression begins.
fn argument(text: &str) -> &str {
    let text = text.trim_start_matches([' ', '\n', '&']);
    let inner = text.strip_prefix("format!(").or(text.strip_prefix("Some("));
    inner.map_or(text, argument)
}

/// Whether `text` begins with `NAME` or `module::NAME`. Longer paths lead to other crates' codes.
fn is_constant(text: &str) -> bool {
    let path = text
        .split(|char| !is_in_name(char) && char != ':')
        .next()
        .unwrap_or_default();
    let name = path.split_once("::").map_or(path, |(_, name)| name);
    name.len() > 1
        && name
            .chars()
            .all(|char| char.is_ascii_uppercase() || char == '_')
}

/// Whether `text` begins with a literal that has a space beside a letter. One that begins with punctuation is syntax.
fn has_words(text: &str) -> bool {
    let Some(rest) = text.strip_prefix(['"', '`']) else {
        return false;
    };
    let literal = rest.split(&text[..1]).next().unwrap_or_default();
    let is_edge = |pair: &[u8]| pair.contains(&b' ') && pair.iter().any(u8::is_ascii_alphabetic);
    literal
        .trim_start()
        .starts_with(|char: char| char.is_ascii_alphabetic() || "{$`".contains(char))
        && literal.as_bytes().windows(2).any(is_edge)
}

#[test]
fn a_decision_on_a_message_is_a_fault() {
    for (code, is_fault) in [
        ("reason.starts_with(spelling::UNKNOWN)", true),
        ("label.text.contains(&route.host)", true),
        (r#"self.name.starts_with("GET ")"#, true),
        ("last_error\n.as_str()\n.ends_with(hint)", true),
        (
            r#"/* ä */ text.contains(&format!("{name} closes the route"))"#,
            true,
        ),
        ("failure.one_line().starts_with(DEADLINE)", true),
        ("error.message == DEADLINE_EXCEEDED", true),
        (r#"state.as_deref() != Some("catching up")"#, true),
        ("reason.kind == ReasonKind::Label", false),
        ("error == rustix::io::Errno::NODEV", false),
        ("reason != last_reason", false),
        ("warnings.contains(&warning)", false),
        (r#"key.starts_with("muster.")"#, false),
        (r##"line.strip_prefix("# TYPE ")"##, false),
        ("// reason.contains(host)\n", false),
        ("#[cfg(test)] fn t() { reason.contains(host) }", false),
    ] {
        let source = Source::new("a.rs", &format!("fn decide() {{ {code} }}"), false);
        assert_eq!(faults(&[source], "").len(), usize::from(is_fault), "{code}");
    }
    let page = script("a.js", "text.includes(`${container} on `)");
    assert_eq!(faults(&[page], "").len(), 1);
}

#[test]
fn the_table_allows_only_its_functions_and_has_no_stale_line() {
    let code = "fn foreign() { error.contains(a) }\nfn own() { error.contains(b) }";
    let sources = [Source::new("a.rs", code, false)];
    let found = faults(
        &sources,
        "# Heading: text\n\na.rs foreign gone: nginx's errors\n",
    );
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].starts_with("a.rs:2: own decides"), "{found:?}");
    assert!(found[1].contains("a.rs gone reads no text"), "{found:?}");
    assert!(faults(&sources, "a.rs: nginx's errors").is_empty());
}
