//! [pure] Tags in Go's template language, as in gliderlabs registrator's `-tags`. Templates read the engine's inspect
//! response (`{{.Config.Hostname}}`, `{{strSlice .ID 0 12}}`). Functions that fetch data (`httpGet`) are not supported.
//! Tera templates are in `template.rs`.

mod inspection;

use std::fmt;
use std::sync::Arc;

use gotemplate::{Failure, Function, Functions, Template, Type, Value};
use regex::Regex;
use serde_json::Value as Json;
use template_runtime::limits::{self, GoMeter};

use crate::rules::container::Container;
use crate::rules::labels::split_tags;
use crate::rules::template::LIMITS;

/// A template that renders to comma-separated tags.
#[derive(Clone)]
pub struct GoTags {
    text: String,
    template: Template,
}

impl GoTags {
    pub fn parse(text: &str) -> Result<Self, String> {
        let template = Template::parse("tags", text.as_bytes(), Arc::new(functions()));
        Ok(Self {
            text: text.to_owned(),
            template: template.map_err(|fault| fault.to_string())?,
        })
    }

    /// Renders the tags from an inspect response. Returns an error too if tags are missing: all after a failure, or those
    /// that refer to a missing field.
    pub fn render(&self, inspected: &Json) -> (Vec<String>, Option<String>) {
        let data = inspection::value(inspected);
        let text = match limits::run(LIMITS, None, || {
            self.template.render_metered(data, &GoMeter)
        })
        .0
        {
            Ok(text) => text,
            Err(fault) => return (Vec::new(), Some(fault.to_string())),
        };
        let text = String::from_utf8_lossy(&text);
        let mut tags = split_tags(&text);
        tags.retain(|tag| !tag.contains(NO_VALUE));
        let fault = || {
            format!(
                "{:?} refers to a field that the container does not have",
                self.text
            )
        };
        (tags, text.contains(NO_VALUE).then(fault))
    }
}

/// Renders the templates in `SERVICE_TAGS` and `SERVICE_<port>_TAGS` in place, as a fork of gliderlabs registrator
/// does. A failing template yields no tags. Returns the errors.
pub(crate) fn render_tags(container: &mut Container, inspected: &Json) -> Vec<String> {
    let mut faults = Vec::new();
    let mut fill = |name: &str, text: &str| {
        let (tags, fault) = match GoTags::parse(text) {
            Ok(template) => template.render(inspected),
            Err(reason) => (Vec::new(), Some(reason)),
        };
        faults.extend(fault.map(|reason| format!("{name}: {reason}")));
        let quoted: Vec<String> = tags.iter().map(|tag| tag.replace(',', "\\,")).collect();
        quoted.join(",")
    };
    for (name, text) in &mut container.labels {
        if is_template(name, text) {
            *text = fill(name, text);
        }
    }
    for pair in &mut container.env {
        if let Some((name, text)) = pair.split_once('=')
            && is_template(name, text)
        {
            *pair = format!("{name}={}", fill(name, text));
        }
    }
    faults
}

/// Whether these labels or this environment have tags that are templates.
pub(crate) fn has_templates<'a>(
    labels: impl IntoIterator<Item = (&'a String, &'a String)>,
    env: &[String],
) -> bool {
    let mut env = env.iter().filter_map(|pair| pair.split_once('='));
    env.any(|(name, text)| is_template(name, text))
        || labels
            .into_iter()
            .any(|(name, text)| is_template(name, text))
}

fn is_template(name: &str, text: &str) -> bool {
    name.starts_with("SERVICE_") && name.ends_with("TAGS") && text.contains("{{")
}

impl fmt::Debug for GoTags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GoTags({:?})", self.text)
    }
}

/// Go's output for a missing map key.
const NO_VALUE: &str = "<no value>";

fn functions() -> Functions {
    const TEXT: Type = Type::String;
    const STRINGS: Type = Type::List(&Type::String);
    let all = [
        (
            "strSlice",
            Function::new(&[TEXT, Type::Int], |args| Ok(slice(&args[0], &args[1..]))).variadic(),
        ),
        (
            "sIndex",
            Function::new(&[Type::Int, STRINGS], |args| {
                element(number(&args[0]), &strings(&args[1]))
            }),
        ),
        (
            "mIndex",
            Function::new(&[TEXT, Type::Map(&Type::String)], |args| {
                let Value::Map(map) = &args[1] else {
                    return Ok("".into());
                };
                let found = map.entries().get(text(&args[0]).as_bytes());
                Ok(found.cloned().unwrap_or_else(|| "".into()))
            }),
        ),
        (
            "toUpper",
            Function::new(&[TEXT], |args| Ok(text(&args[0]).to_uppercase().into())),
        ),
        (
            "toLower",
            Function::new(&[TEXT], |args| Ok(text(&args[0]).to_lowercase().into())),
        ),
        (
            "replace",
            Function::new(&[Type::Int, TEXT, TEXT, TEXT], |args| {
                let (old, new, input) = (text(&args[1]), text(&args[2]), text(&args[3]));
                let count = usize::try_from(number(&args[0])).unwrap_or(usize::MAX);
                limits::reserve_replace(input, old, new, count)?;
                Ok(input.replacen(old, new, count).into())
            }),
        ),
        (
            "join",
            Function::new(&[TEXT, STRINGS], |args| {
                let (separator, all) = (text(&args[0]), strings(&args[1]));
                limits::reserve_repeated(0, all.len(), separator.len())?;
                Ok(all.join(separator).into())
            }),
        ),
        (
            "split",
            Function::new(&[TEXT, TEXT], |args| {
                Ok(Value::strings(split(&args[0], &args[1])))
            }),
        ),
        (
            "splitIndex",
            Function::new(&[Type::Int, TEXT, TEXT], |args| {
                element(number(&args[0]), &split(&args[1], &args[2]))
            }),
        ),
        (
            "matchFirstElement",
            Function::new(&[TEXT, STRINGS], |args| {
                Ok(matching(&args[0], &args[1])?
                    .first()
                    .copied()
                    .unwrap_or_default()
                    .into())
            }),
        ),
        (
            "matchAllElements",
            Function::new(&[TEXT, STRINGS], |args| {
                Ok(Value::strings(matching(&args[0], &args[1])?))
            }),
        ),
    ];
    all.into_iter()
        .map(|(name, function)| (name.to_owned(), function))
        .collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn number(value: &Value) -> i64 {
    match value {
        Value::Int(number) => *number,
        _ => 0,
    }
}

fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::List(list) => list.items().iter().map(text).collect(),
        _ => Vec::new(),
    }
}

fn split<'a>(separator: &Value, input: &'a Value) -> Vec<&'a str> {
    match text(separator) {
        "" => vec![text(input)],
        separator => text(input).split(separator).collect(),
    }
}

/// Returns the substring for one or two byte offsets, or the whole string if an offset is out of range or inside a
/// character.
fn slice(input: &Value, offsets: &[Value]) -> Value {
    let input = text(input);
    let offsets: Vec<usize> = offsets
        .iter()
        .filter_map(|index| usize::try_from(number(index)).ok())
        .collect();
    let part = match offsets[..] {
        [from] => input.get(from..),
        [from, to] if to < from && to <= input.len() => input.get(from..),
        [from, to] => input.get(from..to),
        _ => None,
    };
    part.unwrap_or(input).into()
}

/// Returns the element at an index, clamped to the list. A negative index counts from the end.
fn element(index: i64, all: &[&str]) -> Result<Value, Failure> {
    let Some(last) = all.len().checked_sub(1) else {
        return Err(Failure::new("the list is empty"));
    };
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    let at = if index < 0 {
        all.len().saturating_sub(distance)
    } else {
        distance.min(last)
    };
    Ok(all[at].into())
}

fn matching<'a>(pattern: &Value, all: &'a Value) -> Result<Vec<&'a str>, Failure> {
    let pattern = Regex::new(text(pattern)).map_err(|error| Failure::new(error.to_string()))?;
    let all = strings(all).into_iter();
    Ok(all.filter(|one| pattern.is_match(one)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_in_a_container_s_own_tags() {
        let inspected = serde_json::json!({"Id": "e20f9c1a76565d62", "Config": {"Hostname": "h9"}});
        let mut container = crate::decide::agent::tests::web("a", 1);
        let labels = [
            ("SERVICE_TAGS", "a,{{.Config.Hostname}},b\\,c"),
            ("SERVICE_80_TAGS", "{{.Config.Nothing}}"),
            ("muster.tags", "{{ node }}"),
        ];
        let labels = labels.map(|(name, text)| (name.to_owned(), text.to_owned()));
        container.labels = labels.into();
        container.env = vec!["SERVICE_81_TAGS={{strSlice .ID 0 4}}".to_owned()];
        assert!(has_templates(&container.labels, &container.env));
        let faults = render_tags(&mut container, &inspected);
        assert_eq!(faults.len(), 1, "{faults:?}");
        assert!(faults[0].starts_with("SERVICE_80_TAGS: "), "{faults:?}");
        assert_eq!(container.labels["SERVICE_TAGS"], "a,h9,b\\,c");
        assert_eq!(container.labels["SERVICE_80_TAGS"], "");
        assert_eq!(container.labels["muster.tags"], "{{ node }}");
        assert_eq!(container.env, ["SERVICE_81_TAGS=e20f"]);
        assert!(!has_templates(&container.labels, &container.env));
    }

    #[test]
    fn tags_as_gliderlabs_registrator_makes_them() {
        let inspected = serde_json::json!({
            "Id": "e20f9c1a76565d62ae24a3bb877b17b8", "Name": "/web",
            "Config": {"Hostname": "h9", "Env": ["HOME=/root", "TIER=front"],
                "Labels": {"com.example/team": "shop"}},
        });
        for (text, want) in [
            ("plain,two", "plain|two"),
            ("{{.Config.Hostname}}", "h9"),
            ("a,{{strSlice .ID 0 12}}", "a|e20f9c1a7656"),
            (
                "{{mIndex \"com.example/team\" .Config.Labels | toUpper}}",
                "SHOP",
            ),
            ("{{sIndex -1 .Config.Env}}", "TIER=front"),
            ("{{sIndex 9 .Config.Env}}", "TIER=front"),
            (
                "{{splitIndex 1 \"=\" (matchFirstElement \"^TIER\" .Config.Env)}}",
                "front",
            ),
            (
                "{{join \",\" (matchAllElements \"=\" .Config.Env)}}",
                "HOME=/root|TIER=front",
            ),
            ("{{replace -1 \"/\" \"\" .Name}}", "web"),
        ] {
            let (tags, fault) = GoTags::parse(text).unwrap().render(&inspected);
            assert_eq!((tags.join("|").as_str(), fault), (want, None), "{text}");
        }
        let nothing = GoTags::parse("a,{{.Config.Nothing}}").unwrap();
        let (tags, fault) = nothing.render(&inspected);
        assert_eq!((tags, fault.is_some()), (vec!["a".to_owned()], true));
        assert!(
            GoTags::parse("{{httpGet \"http://x\"}}")
                .unwrap_err()
                .contains("httpGet")
        );
    }

    #[test]
    fn fields_have_the_names_types_and_zero_values_of_the_original() {
        let inspected = serde_json::json!({
            "Created": "2026-11-20T04:48:43.9Z", "State": {"StartedAt": "2026-11-21T00:00:01Z"},
            "Config": {"Labels": {"Id": "own"}, "Env": null}, "HostConfig": {"CpuShares": 2, "Dns": ["d"]},
            "NetworkSettings": {
                "Ports": {"80/tcp": [{"HostIp": "::", "HostPort": "1"}]},
                "Networks": {"bridge": {"IPAddress": "172.17.0.2", "Gateway": "172.17.0.1"}}
            },
        });
        let bare = serde_json::json!({"Config": {"Labels": null}});
        for (inspected, text, want) in [
            (
                &inspected,
                "{{.NetworkSettings.IPAddress}},{{.NetworkSettings.Gateway}}",
                "172.17.0.2|172.17.0.1",
            ),
            (
                &inspected,
                "{{.Created.Year}},{{.State.StartedAt.Format \"01-02\"}}",
                "2026|11-21",
            ),
            (
                &inspected,
                "a{{index .Config.Labels \"none\" | toUpper}},{{.Config.Labels.Id}}",
                "a|own",
            ),
            (
                &inspected,
                "{{(index .NetworkSettings.Ports \"80/tcp\" 0).HostIP}}",
                "::",
            ),
            (
                &inspected,
                "{{.HostConfig.CPUShares}},{{join \"\" .HostConfig.DNS}}",
                "2|d",
            ),
            (
                &inspected,
                "{{len .Config.Env}},a{{.State.Health.Status}}",
                "0|a",
            ),
            (
                &bare,
                "a{{index .Config.Labels \"none\"}}{{.NetworkSettings.IPAddress}}{{.Config.User}}",
                "a",
            ),
        ] {
            let (tags, fault) = GoTags::parse(text).unwrap().render(inspected);
            assert_eq!((tags.join("|").as_str(), fault), (want, None), "{text}");
        }
    }

    #[test]
    fn tags_that_run_away_are_an_error() {
        for text in [
            "{{range 900000}}{{range 900000}}{{end}}{{end}}",
            "{{$x := \"xx\"}}{{range 64}}{{$x = replace -1 \"x\" $x $x}}{{end}}",
        ] {
            let (_, fault) = GoTags::parse(text).unwrap().render(&Json::Null);
            assert!(fault.unwrap().contains("exceeds"), "{text}");
        }
    }
}
