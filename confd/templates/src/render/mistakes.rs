//! Pure: Recognises common mistakes in a template's source: the forms of another language, and unbalanced blocks.
//! It only explains; the engines decide what is valid.

use std::sync::LazyLock;

use regex::Regex;

use crate::render::engine::{EngineName, Sources, TemplateError};

const IS_GO: &str = "this is Go's syntax, but the file is read as Tera: name it *.tmpl or set `engine: gotmpl`. Tera \
    writes {{ getv(key=\"/a\") }}, {{ one.port }} and {% for one in … %}…{% endfor %}";
const IS_TERA: &str = "this is Tera's syntax, but the file is read as a Go template: name it *.tera or set `engine: \
    tera`. Go writes {{getv \"/a\"}} and {{range …}}…{{end}}";
const NO_DATA: &str = "`.` and `$` are empty here, because confd passes no data: call getv or services. To convert a \
    template of docker-gen, see docs/migrate/from-confd.md#docker-gen";
const TERA_TAG: &str = r"\{%-?\s*(for|if|set|include|extends)\s";

/// Patterns for the tag that Tera rejects, each with its hint. The first match wins.
const TERA_FORMS: &[(&str, &str)] = &[
    // haproxy's `{%[src]}`, `{%{+Q}r}` and `{%ci}`.
    (
        r"^\{%([\[{]|[A-Za-z]{1,2}[}:/|])",
        "{% starts a statement; to keep it as text, put the line between {% raw %} and {% endraw %}",
    ),
    (r"[“”‘’]", "replace the typographic quotes with \" or '"),
    (
        r"^\{\{-?\s*(for\s|endfor|endif)",
        "a statement needs percent signs: {% for one in … %}…{% endfor %}",
    ),
    (
        r#"^\{\{-?\s*([.$]|/\*|(range|with|if)\s|(end|else)\b|\w+\s+["`$.])"#,
        IS_GO,
    ),
    (
        r"^\{%-?\s*end(\s|-?%)",
        "end a block with its name, in one word: {% endfor %} or {% endif %}",
    ),
    (r"^\{%-?\s*(else\s*if|elsif)\b", "write {% elif … %}"),
    (
        r"^\{%-?\s*(macro|import)\b",
        "Tera 2 has no macros: use {% include \"FILE\" %} or a component",
    ),
    (
        r"^\{%-?\s*(range|foreach|each|for\s+\w+\s+(of|:))\s",
        "write {% for one in … %}…{% endfor %}",
    ),
    (
        r"^\{%-?\s*for\s.*\sif\s[^\]]*$",
        "filter with a list: {% for one in [s for s in … if …] %}",
    ),
    (r"^\{%-?\s*\w+\s*=", "write {% set name = … %}"),
    (
        r"^\{%-?\s*\w+[.(]",
        "print a value with {{ … }}; {% … %} is for statements",
    ),
    (r"^\{\{[^{}]*(\}[^}]|\}?$)", "close the tag with }}"),
    (r"^\{%[^{}]*([^%]\}|$)", "close the tag with %}"),
    (
        r"^\{.[^}]*\{\{",
        "tags do not nest: write the name alone, and join texts with ~",
    ),
    (
        r"&&|\|\||![^=]",
        "write and, or and not in place of &&, || and !",
    ),
    (r"^\{%-?\s*(el)?if\s+[\w.]+\s*=[^=]", "compare with =="),
    (
        r"\.\w+\(",
        "Tera has no methods: use a filter, as in text | upper, or {% for key, value in map %}",
    ),
    (
        r"\)(\[[^\]]*\])*\??\.[A-Za-z_]",
        "a field cannot follow a call; name the result first: {% set one = services(name=\"db\") | first %}{{ one.hostport }}",
    ),
    (
        r"\(\s*\w+\s*:|\|\s*\w+\s*:",
        "write arguments as (name=value)",
    ),
    (
        r"[(=]\s*/",
        "put the path in quotes, as in getv(key=\"/a\")",
    ),
    (r#""\s+\w+="#, "separate arguments with commas"),
];

/// Filters of Jinja and Ansible that Tera lacks, each with the way that works.
const JINJA_FILTERS: &[(&str, &str)] = &[
    ("map", "[one.hostport for one in list]"),
    (
        "selectattr rejectattr select reject",
        "[one for one in list if one.port == 80]",
    ),
    ("tojson to_json to_nice_json", "| json_encode"),
    ("from_json fromjson", "| parse_json"),
    ("to_yaml to_nice_yaml toyaml toYaml", "| yaml_encode"),
    ("urlencode urlencode_strict urlquery", "| url_encode"),
    ("b64encode", "| b64_encode"),
    ("b64decode", "| b64_decode"),
    ("bool", "| parse_bool"),
    ("string", "| str"),
    ("count", "| length"),
    ("d", "| default(value=…)"),
    ("list", "the value alone, or [one for one in …]"),
    ("items dictsort dict2items", "{% for key, value in map %}"),
    ("min", "| sort | first"),
    ("max", "| sort | last"),
    ("sum", "{% set_global total = total + one %} in a loop"),
    ("format", "\"a\" ~ value ~ \"b\""),
    ("ternary", "\"a\" if condition else \"b\""),
    ("regex_search", "| regex_find(pat=…)"),
    ("basename", "| base"),
    ("dirname", "| dir"),
    ("quote", "| shell_quote"),
];

/// The same as [`TERA_FORMS`] for Go.
const GO_FORMS: &[(&str, &str)] = &[
    (r"\w\(\s*\w+\s*=", IS_TERA),
    (
        r"\w\(",
        "Go takes arguments without brackets or commas: {{getv \"/a\" \"default\"}}",
    ),
    (
        r"^\{\{-?\s*(for\s|end\w)",
        "write {{range …}}…{{end}} and {{if …}}…{{end}}",
    ),
    (r"==|!=", "compare with eq or ne: {{if eq $a \"b\"}}"),
    (
        r"'|[“”]|\s/\w",
        "put text in double quotes: {{getv \"/a\"}}",
    ),
];

/// Patterns for the rest of the line, from the position at which a render has failed.
const EXPRESSIONS: &[(&str, &str)] = &[
    (
        r"^(services|service_names|routes|hostname|now)\b[^(]",
        "call a function with brackets, as in services(name=\"web\")",
    ),
    (
        r"^\w+\([^)]*=\s*[a-z][\w-]*\s*[,)]",
        "a word without quotes is a variable; text needs quotes, as in name=\"web\"",
    ),
    (
        r#"^(getv\([^)]*\)|"[^"]*")\s*[-+*<>]"#,
        "join texts with ~; to calculate with a key, write (getv(key=…) | int)",
    ),
];

/// Valid forms that rarely do what their author meant, each with its warning.
const MISLEADING_FORMS: [(&str, &str); 6] = [
    (
        r"server +(?:[\w-]+ +)?[a-z_]+\.hostport\b",
        "a name without braces is copied as text; write {{ … }}",
    ),
    // Not rsyslog's `<%pri%>`, or the `<%= ENV[…] %>` of a file for Rails.
    (
        r"<%(?:= *|-? +)[@a-z].*%>",
        "ERB's tags are copied as text; print a value with {{ … }}",
    ),
    (
        r#"(?:^|[^{])\{ *(?:getv(?:\(key| "/)|[a-z_]+\.hostport *\})"#,
        "single braces are copied as text; write {{ … }}",
    ),
    (
        r"\{ +% *(?:for|if) ",
        "a tag with a space after its brace is copied as text; write {% … %}",
    ),
    (
        r#"\{\{ *get(?:\(key=[^()]*\)| "[^"]*") *\}\}"#,
        "get prints the key with its value; getv gives the value alone",
    ),
    (
        // `usage.rs` finds the same in Tera. With another default, the template asks whether there is a value.
        r#"\{\{-? *(?:else )?if (?:not )?\(?(?:(?:getv|key) "[^"]*"|(?:getv|getenv|keyOrDefault) "[^"]*" "(?:true|false)")\)? *-?\}\}"#,
        "a value is text, so \"false\" counts as true; add `| parseBool`, or compare it",
    ),
];

/// The right form of the calls that are most often written without argument names.
const CALLS: &[&str] = &[
    "services(name=\"web\")",
    "getv(key=\"/a\", default=\"b\")",
    "get(key=\"/a\")",
    "exists(key=\"/a\")",
    "json(key=\"/a\")",
    "gets(pattern=\"/a/*\")",
    "getvs(pattern=\"/a/*\")",
    "ls(path=\"/a\")",
    "lsdir(path=\"/a\")",
    "tree(prefix=\"/a\")",
    "env(name=\"A\", default=\"b\")",
    "range(end=3)",
    "default(value=\"a\")",
    "join(sep=\",\")",
    "split(pat=\",\")",
    "replace(from=\"a\", to=\"b\")",
    "must_int(min=1, max=9)",
    "must_match(pat=\"a.*\")",
];

/// A `{{ … }}` or `{% … %}`.
struct Tag {
    /// Line and column, both from 1.
    position: (usize, usize),
    /// With its delimiters, and with every string literal emptied.
    text: String,
}

impl Tag {
    fn keyword(&self) -> &str {
        let mut words = self
            .text
            .split(|char: char| char.is_whitespace() || "{}%-(".contains(char));
        words.find(|word| !word.is_empty()).unwrap_or_default()
    }
}

/// Adds the right form to the error of a template that does not compile.
pub fn explain(mut error: TemplateError, engine: EngineName, sources: &Sources) -> TemplateError {
    let (Some(source), Some(position)) =
        (sources.get(&error.location.file), error.location.position)
    else {
        return error;
    };
    let text = String::from_utf8_lossy(source);
    let is_tera = engine == EngineName::Tera;
    let tags = tags(&text, is_tera);
    let tag = tags.iter().rfind(|tag| tag.position <= position);
    let tag = tag.map_or("", |tag| &tag.text);
    let form = |forms: &[(&str, &str)]| {
        let found = forms
            .iter()
            .find(|(pattern, _)| regex(pattern).is_match(tag));
        found.map(|(_, hint)| (*hint).to_owned())
    };
    let own = error.hint.take();
    error.hint = if tag.contains(['\u{a0}', '\u{202f}', '\u{200b}', '\u{3000}']) {
        syntax::textfile::lookalike(&text, position.0).or(own)
    } else if is_tera {
        (jinja_filter(tag).or(own))
            .or_else(|| form(TERA_FORMS))
            .or_else(|| unnamed_argument(tag))
            .or_else(|| unbalanced(&tags))
    } else if regex(TERA_TAG).is_match(&text) {
        Some(IS_TERA.to_owned())
    } else if data_read(&tags).is_some_and(|tag| tag.keyword() == "range" || own.is_none()) {
        Some(own.map_or_else(|| NO_DATA.to_owned(), |own| format!("{own} ({NO_DATA})")))
    } else {
        own.or_else(|| form(GO_FORMS))
    };
    error
}

/// Warnings for a template that compiles, but cannot do what it seems to. `named` is the resource's `engine`.
pub fn warnings(name: &str, named: Option<EngineName>, sources: &Sources) -> Vec<String> {
    let text = String::from_utf8_lossy(sources.get(name).map_or(&[], Vec::as_slice));
    let mut found = Vec::new();
    let mut warn = |line: usize, text: &str| found.push(format!("{name}:{line}: {text}"));
    let line_at = |offset: usize| text[..offset].matches('\n').count() + 1;
    if EngineName::select(name, named) != EngineName::Tera {
        if let Some(tag) = data_read(&tags(&text, false)) {
            warn(tag.position.0, NO_DATA);
        }
        if named.is_none()
            && text.contains("{%")
            && let Some(tag) = regex(TERA_TAG).find(&text)
        {
            warn(line_at(tag.start()), IS_TERA);
        }
    }
    static PATTERNS: LazyLock<[Regex; 6]> =
        LazyLock::new(|| MISLEADING_FORMS.map(|(pattern, _)| regex(pattern)));
    for (pattern, (_, warning)) in PATTERNS.iter().zip(MISLEADING_FORMS) {
        if let Some(form) = pattern.find(&text) {
            warn(line_at(form.end()), warning);
        }
    }
    found
}

/// The right form for the Tera expression at which a render has failed.
pub fn expression_hint(source: &str, (line, column): (usize, usize)) -> Option<&'static str> {
    let line = source.lines().nth(line.checked_sub(1)?)?;
    let rest = String::from_iter(line.chars().skip(column.checked_sub(1)?));
    let found = EXPRESSIONS
        .iter()
        .find(|(pattern, _)| regex(pattern).is_match(&rest));
    found.map(|(_, hint)| *hint)
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the patterns are constants")
}

/// The tags outside comments. One that is not closed reaches to the end of the text.
fn tags(text: &str, is_tera: bool) -> Vec<Tag> {
    static TERA: LazyLock<Regex> =
        LazyLock::new(|| regex(r"(?s)\{#.*?#\}|(\{\{.*?(?:\}\}|$)|\{%.*?(?:%\}|$))"));
    static GO: LazyLock<Regex> =
        LazyLock::new(|| regex(r"(?s)\{\{-? */\*.*?\*/|(\{\{.*?(?:\}\}|$))"));
    static LITERAL: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"(")(?:[^"\\]|\\.)*"|(')[^']*'|(`)[^`]*`"#));
    let text = text.trim_start_matches('\u{feff}');
    let (mut position, mut offset) = ((1, 1), 0);
    let all = if is_tera { &TERA } else { &GO }.captures_iter(text);
    let all = all.filter_map(|found| found.get(1)).map(|tag| {
        for char in text[offset..tag.start()].chars() {
            position = match char {
                '\n' => (position.0 + 1, 1),
                _ => (position.0, position.1 + 1),
            };
        }
        offset = tag.start();
        let text = LITERAL
            .replace_all(tag.as_str(), "$1$1$2$2$3$3")
            .into_owned();
        Tag { position, text }
    });
    all.collect()
}

fn jinja_filter(tag: &str) -> Option<String> {
    regex(r"\|\s*(\w+)").captures_iter(tag).find_map(|filter| {
        let name = &filter[1];
        let (_, form) = JINJA_FILTERS
            .iter()
            .find(|(names, _)| names.split(' ').any(|known| known == name))?;
        Some(format!("Tera has no filter `{name}`: write {form}"))
    })
}

fn unnamed_argument(tag: &str) -> Option<String> {
    let call = regex(r#"(\w+\()(?:[^()\[]*,)?\s*(?:["'`\[\d]|[\w.]+\s*[,)~])"#).captures(tag)?;
    let start = &call[1];
    Some(match CALLS.iter().find(|form| form.starts_with(start)) {
        Some(form) => format!("every argument needs its name: {form}"),
        None => {
            format!(
                "every argument needs its name: {start}NAME=…); docs/reference/functions.md lists them"
            )
        }
    })
}

/// Names the innermost Tera block that is not closed, or an end without a block.
fn unbalanced(tags: &[Tag]) -> Option<String> {
    let blocks = ["for", "if", "block", "filter"];
    let mut open: Vec<&Tag> = Vec::new();
    for tag in tags.iter().filter(|tag| tag.text.starts_with("{%")) {
        let word = tag.keyword();
        let ended = word.strip_prefix("end");
        if blocks.contains(&word) {
            open.push(tag);
        } else if let Some(ended) = ended.filter(|name| blocks.contains(name)) {
            match open.last() {
                None => {
                    return Some(format!(
                        "the `{word}` in line {} ends no block",
                        tag.position.0
                    ));
                }
                Some(last) if last.keyword() != ended => break,
                Some(_) => open.truncate(open.len() - 1),
            }
        }
    }
    let (word, line) = open.last().map(|tag| (tag.keyword(), tag.position.0))?;
    Some(format!(
        "the `{word}` in line {line} needs {{% end{word} %}}"
    ))
}

/// The first Go action that reads the template's data. Passing the data on to another template is harmless.
fn data_read(tags: &[Tag]) -> Option<&Tag> {
    let mut open: Vec<&str> = Vec::new();
    tags.iter().find(|tag| {
        let word = tag.keyword();
        let mut operands = tag
            .text
            .split(|char: char| char.is_whitespace() || "{}(=|".contains(char));
        let is_data = |operand: &str| {
            let is_dot = operand.starts_with('.') && open.iter().all(|block| *block == "if");
            is_dot || operand.split(['.', ')']).next() == Some("$")
        };
        let is_read = !matches!(word, "template" | "block")
            && !tag.text.contains("include ")
            && !open
                .iter()
                .any(|block| matches!(*block, "define" | "block"))
            && operands.any(is_data);
        match word {
            "if" | "range" | "with" | "define" | "block" => open.push(word),
            "end" => open.truncate(open.len().saturating_sub(1)),
            _ => {}
        }
        is_read
    })
}
