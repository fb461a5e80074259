//! Pure: Replaces parts of a file with template code, in the file's own layout. Everything else stays text.

use std::ops::Range;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Edit {
    pub(super) span: Range<usize>,
    /// Template code.
    pub(super) code: String,
}

/// Template code that prints this text, whatever follows it.
pub(super) fn escape(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        if char == '{' && chars.peek().is_none_or(|next| "{%#".contains(*next)) {
            code.push_str("{{ \"{\" }}");
        } else {
            code.push(char);
        }
    }
    code
}

pub(super) fn apply(text: &str, edits: &[Edit]) -> String {
    let mut edits: Vec<&Edit> = edits.iter().collect();
    edits.sort_by_key(|edit| (edit.span.start, edit.span.end));
    let (mut template, mut end) = (String::new(), 0);
    for edit in edits {
        // A file that is included twice has its edits twice.
        if let Some(kept) = text.get(end..edit.span.start) {
            template.extend([&escape(kept), &edit.code].map(String::as_str));
            end = edit.span.end;
        }
    }
    template + &escape(&text[end..])
}

/// The indentation before an offset; `None` if other text is there.
pub(super) fn indent(text: &str, at: usize) -> Option<&str> {
    let before = text[..at].rsplit('\n').next()?;
    before.trim().is_empty().then_some(before)
}

fn newline(text: &str) -> &'static str {
    if text.contains("\r\n") { "\r\n" } else { "\n" }
}

/// Puts lines in the place of a directive. A comment after it stays, on a line of its own.
pub(super) fn replace(text: &str, span: Range<usize>, lines: &[String]) -> Edit {
    let after = text[span.end..]
        .split_inclusive('\n')
        .next()
        .unwrap_or_default();
    let comment = after.trim();
    let is_last = comment.is_empty() || comment.starts_with('#');
    let Some(indent) = indent(text, span.start).filter(|_| is_last) else {
        let code = lines.join(" ");
        return Edit { span, code };
    };
    let comment = (!comment.is_empty()).then(|| escape(comment));
    let lines = comment.iter().chain(lines);
    Edit {
        span: span.start - indent.len()..span.end + after.len(),
        code: lines
            .flat_map(|line| [indent, line, newline(text)])
            .collect(),
    }
}

/// Puts lines before a directive, and before the comment lines above it.
pub(super) fn insert(text: &str, at: usize, lines: &[String]) -> Edit {
    let Some(indent) = indent(text, at) else {
        let code = lines.iter().flat_map(|line| [line.trim(), " "]).collect();
        return Edit { span: at..at, code };
    };
    let above = text[..at - indent.len()].split_inclusive('\n').rev();
    let comments = above.take_while(|line| line.trim_start().starts_with('#'));
    let at = at - indent.len() - comments.map(str::len).sum::<usize>();
    let line = |line: &String| {
        format!(
            "{}{line}{}",
            if line.is_empty() { "" } else { indent },
            newline(text)
        )
    };
    Edit {
        span: at..at,
        code: lines.iter().map(line).collect(),
    }
}
