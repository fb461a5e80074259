//! Pure: Selects the template engine for a TOML resource that names none.
//!
//! The original confd reads every template as Go, whatever its name, but a TOML resource may also have a Tera template. Go
//! accepts Tera's tags as plain text, so a wrong choice would write a template's source into a live file. The content
//! decides:
//!
//! | Tera tags or comments | actions (`{{ … }}`) | language |
//! |---|---|---|
//! | no | none, or valid in Go | Go |
//! | yes | valid only in Go | Go, unless the whole template is valid Tera too |
//! | yes | none | Tera, if it is valid |
//! | either | valid only in Tera | Tera, if it is valid |
//! | yes | valid in both | ambiguous: an error |

use confd_decide::resource::Resource;
use confd_templates::render::engine::{self, CompileOptions, EngineName, Sources, TemplateError};

/// Tags that are recognised without a space after `{%`. Other words there are text, such as rsyslog's `{%msg%}`.
const TAGS: &[&str] = &[
    "block",
    "component",
    "extends",
    "filter",
    "for",
    "if",
    "include",
    "raw",
    "set",
    "set_global",
];

const ENGINE_HINT: &str = "set engine = \"tera\" or engine = \"gotmpl\" in the resource";

/// Sets the engine of a resource and its files where the content has to decide, and adds a warning for each Tera template.
pub(super) fn select(resource: &mut Resource, sources: &Sources) -> Result<(), TemplateError> {
    for part in &mut resource.files {
        select(part, sources)?;
        for warning in &part.warnings {
            if !resource.warnings.contains(warning) {
                resource.warnings.push(warning.clone());
            }
        }
    }
    let src = &resource.src;
    if let Some(first) = resource.files.first() {
        // A set has the template of its first file.
        resource.engine = first.engine;
    } else if resource.lenient
        && resource.engine.is_none()
        && !src.ends_with(".tera")
        && !src.ends_with(".tmpl")
    {
        let engine = detect(src, sources).map_err(engine::with_ctmpl_hint)?;
        if engine == EngineName::Tera {
            resource.warnings.push(format!(
                "template {src} is rendered as Tera because of its content; set engine = \"tera\" in the resource"
            ));
        }
        resource.engine = Some(engine);
    }
    Ok(())
}

/// Included templates have the language of the template that includes them.
fn detect(name: &str, sources: &Sources) -> Result<EngineName, TemplateError> {
    // Compiling reports a missing template.
    let Some(bytes) = sources.get(name) else {
        return Ok(EngineName::GoTemplates);
    };
    let text = syntax::textfile::decode(bytes)
        .unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned());
    let (actions, rest) = split_actions(&text);
    let has_markup = has_tag(&rest) || has_comment(&rest);
    let go = compile(EngineName::GoTemplates, name, sources);
    if go.is_ok() && !has_markup {
        return Ok(EngineName::GoTemplates);
    }
    match (go, compile(EngineName::Tera, name, sources)) {
        (Ok(()), Ok(())) if actions.is_empty() => Ok(EngineName::Tera),
        (Ok(()), Ok(())) => Err(TemplateError::in_file(
            name,
            "is valid as a Go template and as Tera, with different results",
        )
        .with_hint(ENGINE_HINT)),
        (Ok(()), Err(_)) if !are_tera(&actions) => Ok(EngineName::GoTemplates),
        (Ok(()), Err(tera)) => Err(with_engine_hint(
            tera,
            "it has Tera's tags; to write them as text, set engine = \"gotmpl\" in the resource",
        )),
        // Without tags, a bare name cannot be a Tera variable. It is a misspelt Go function.
        (Err(_), Ok(())) if has_markup || !actions.iter().any(|action| is_bare_name(action)) => {
            Ok(EngineName::Tera)
        }
        (Err(go), Err(tera)) if has_markup || actions.iter().any(|action| has_call(action)) => {
            Err(TemplateError {
                message: format!(
                    "is neither Tera ({}) nor a Go template ({}: {})",
                    tera.message, go.location, go.message
                ),
                hint: Some(ENGINE_HINT.to_owned()),
                location: tera.location,
            })
        }
        (Err(go), _) => Err(with_engine_hint(
            go,
            "it is read as a Go template; for Tera, set engine = \"tera\" in the resource",
        )),
    }
}

fn compile(engine: EngineName, name: &str, sources: &Sources) -> Result<(), TemplateError> {
    let options = CompileOptions { trim_blocks: false };
    let compiled = engine::for_file(name, Some(engine)).compile(name, sources, &options);
    compiled.map(drop)
}

fn with_engine_hint(error: TemplateError, advice: &str) -> TemplateError {
    let hint = match &error.hint {
        Some(own) => format!("{own} ({advice})"),
        None => advice.to_owned(),
    };
    error.with_hint(hint)
}

/// Returns the actions with their braces, and the text around them.
fn split_actions(mut text: &str) -> (Vec<&str>, String) {
    let (mut actions, mut rest) = (Vec::new(), String::new());
    while let Some(start) = text.find("{{") {
        let end = text[start..]
            .find("}}")
            .map_or(text.len(), |length| start + length + 2);
        rest.push_str(&text[..start]);
        rest.push(' ');
        actions.push(&text[start..end]);
        text = &text[end..];
    }
    rest.push_str(text);
    (actions, rest)
}

/// Whether the text has `{% word`. Apache's `%{%Y-%m-%d}t` is no tag.
fn has_tag(text: &str) -> bool {
    text.split("{%").skip(1).any(|after| {
        let after = after.strip_prefix('-').unwrap_or(after);
        let mut words = after.trim_start().split(|char| !is_word_char(char));
        let word = words.next().unwrap_or_default();
        TAGS.contains(&word) || (!word.is_empty() && after.starts_with(char::is_whitespace))
    })
}

/// Whether the text has `{# … #}`. The shell's `${#list[@]}` opens no comment.
fn has_comment(text: &str) -> bool {
    text.match_indices("{#")
        .any(|(at, _)| !text[..at].ends_with('$') && text[at + 2..].contains("#}"))
}

/// Whether Tera accepts all these actions.
fn are_tera(actions: &[&str]) -> bool {
    let sources = Sources::from([(String::new(), actions.concat().into_bytes())]);
    compile(EngineName::Tera, "", &sources).is_ok()
}

/// Whether the action is only a name, other than Tera's global `vars`.
fn is_bare_name(action: &str) -> bool {
    let body = action.trim_matches(|char: char| "{}-".contains(char) || char.is_whitespace());
    body != "vars" && body.starts_with(char::is_alphabetic) && body.chars().all(is_word_char)
}

/// Whether the action has a call in Tera's form, `name(`.
fn has_call(action: &str) -> bool {
    let mut outside_strings = action.split(['"', '`']).step_by(2);
    outside_strings.any(|code| {
        code.match_indices('(')
            .any(|(at, _)| code[..at].ends_with(is_word_char))
    })
}

fn is_word_char(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detected(text: &str) -> Result<EngineName, TemplateError> {
        let files = [("x", text), ("tera", "{{ 1 + 1 }}"), ("go", "{{ . }}")];
        let sources = files.map(|(name, text)| (name.to_owned(), text.as_bytes().to_vec()));
        detect("x", &Sources::from(sources))
    }

    #[test]
    fn plain_tera_is_detected() {
        for text in [
            "{% if exists(key=\"/a\") %}on{% endif %}",
            "{%if true%}on{%endif%}",
            "{%- set a = 1 -%}",
            "\u{feff}{% if true %}\r\non\r\n{% endif %}\r\n",
            "{# a comment #}\nstatic",
            "{% include \"tera\" %}",
            "{% for s in services(name=\"web\") %}{{ s.hostport }}{% endfor %}",
            "{% for name in ls(path=\"/\") %}{{ name }}{% endfor %}",
            "{{ getv(key=\"/a\") }}",
            "{{ vars.name }}",
        ] {
            assert_eq!(detected(text), Ok(EngineName::Tera), "{text}");
        }
    }

    #[test]
    fn go_templates_are_detected_despite_tera_like_text() {
        for text in [
            "",
            "static",
            "{{ hostname }}",
            "{{ include \"go\" . }}",
            "LogFormat \"%{%Y-%m-%d}t %{%d/%b/%Y %T}t\"",
            "$template json,\"{%msg%}\"",
            "echo ${#list[@]} ${name%#}",
            "discovery[{#NAME}]",
            "{% if user %}{{ getv \"/a\" }}{% endif %}",
            "{# note #}{{ range gets \"/*\" }}{{ .Key }}{{ end }}",
            "{{ \"{% if a %}\" }}",
            "{% if a %}{{ \"{{\" }} a {{ \"}}\" }}{{ getenv \"A\" }}{% endif %}",
        ] {
            assert_eq!(detected(text), Ok(EngineName::GoTemplates), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_language_is_an_error_whose_hint_names_engine() {
        for (text, message) in [
            ("{% if true %}{{ hostname }}{% endif %}", "is valid as a Go"),
            ("{% raw %}{{ getv \"/a\" }}{% endraw %}", "is valid as a Go"),
            ("{# {{ getv \"/a\" }} #}", "is valid as a Go"),
            ("{% if true %}on", "end of input"),
            ("{% for dir in [1] %}{{ dir }}", "end of input"),
            ("{% inclde \"tera\" %}", "tag"),
            ("{% include \"gone\" %}", "does not exist"),
            ("{% if true %}{{ s.a | nope }}{% endif %}", "is neither"),
            ("{{ getv(key=\"/a\" }}", "is neither"),
            ("{{ datetme }}", "function \"datetme\" not defined"),
            ("{{ getz \"a(\" }}", "function \"getz\" not defined"),
        ] {
            let error = detected(text).unwrap_err();
            assert!(error.message.contains(message), "{text}: {error}");
            assert!(error.hint.unwrap().contains("engine = "), "{text}");
        }
    }
}
