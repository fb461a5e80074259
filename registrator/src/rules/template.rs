//! [pure] Tera templates in labels, and container filters. Both see the same variables: `container`, `labels`, `image`,
//! `networks`, `compose`, `swarm`, `node`. An undefined variable is an error for the service that uses it; it never
//! renders as an empty string.

use std::collections::BTreeMap;

use serde::Serialize;
use template_runtime::limits::{self, Limits};
use tera::{Context, Tera};

use crate::rules::container::Container;

/// For templates in both languages. They make a name or a few tags, and run on the agent's only thread. Steps are limited
/// instead of time, so that a container has the same record on every host.
pub(crate) const LIMITS: Limits = Limits {
    steps_max: 10_000,
    bytes_max: 1 << 20,
};

/// The variables available to a template.
#[derive(Debug, Serialize)]
struct Variables<'a> {
    container: ContainerVariables<'a>,
    name: &'a str,
    image: &'a str,
    labels: &'a BTreeMap<String, String>,
    env: BTreeMap<&'a str, &'a str>,
    networks: Vec<&'a str>,
    /// Absent labels are omitted, so that using one is an error.
    compose: BTreeMap<&'static str, &'a str>,
    swarm: BTreeMap<&'static str, &'a str>,
    node: &'a str,
}

#[derive(Debug, Serialize)]
struct ContainerVariables<'a> {
    id: &'a str,
    short_id: &'a str,
    name: &'a str,
    image: &'a str,
}

/// Template names of the labels that Compose sets.
pub(crate) const COMPOSE: [(&str, &str); 3] = [
    ("project", "com.docker.compose.project"),
    ("service", "com.docker.compose.service"),
    ("number", "com.docker.compose.container-number"),
];
/// Template names of the labels that Swarm sets on task containers.
pub(crate) const SWARM: [(&str, &str); 4] = [
    ("service", "com.docker.swarm.service.name"),
    ("task", "com.docker.swarm.task.name"),
    ("task_id", "com.docker.swarm.task.id"),
    ("node_id", "com.docker.swarm.node.id"),
];

/// A container as templates see it.
#[derive(Clone, Debug)]
pub struct TemplateContext(Context);

impl TemplateContext {
    #[must_use]
    pub fn new(container: &Container, node: &str) -> Self {
        let known = |table: &[(&'static str, &str)]| {
            let found = table.iter().filter_map(|(name, label)| {
                let value = container.labels.get(*label)?;
                Some((*name, value.as_str()))
            });
            found.collect()
        };
        let env = container.env.iter().filter_map(|pair| pair.split_once('='));
        let variables = Variables {
            container: ContainerVariables {
                id: &container.id,
                short_id: container.short_id(),
                name: &container.name,
                image: &container.image,
            },
            name: &container.name,
            image: &container.image,
            labels: &container.labels,
            env: env.collect(),
            networks: container.networks.iter().map(|n| n.name.as_str()).collect(),
            compose: known(&COMPOSE),
            swarm: known(&SWARM),
            node,
        };
        // Serializing string maps and string lists cannot fail.
        Self(Context::from_serialize(&variables).unwrap_or_default())
    }

    /// Renders `text` as a template. Errors are one line.
    pub fn render(&self, text: &str) -> Result<String, String> {
        if !text.contains("{{") && !text.contains("{%") {
            return Ok(text.to_owned());
        }
        render(text, &self.0)
    }
}

/// Checks the syntax of a template. Variables are checked only when it is rendered.
pub fn parse(text: &str) -> Result<(), String> {
    compile(text).map(drop)
}

fn compile(text: &str) -> Result<Tera, String> {
    template_runtime::check_nesting(text).map_err(|(_, message)| message)?;
    let mut tera = Tera::new();
    template_runtime::compile(&mut tera, &[("text", text)]).map_err(|error| error_line(&error))?;
    Ok(tera)
}

/// Renders a template under [`LIMITS`]. Errors are one line.
pub(crate) fn render(text: &str, context: &Context) -> Result<String, String> {
    let tera = compile(text)?;
    match limits::run(LIMITS, None, || {
        template_runtime::render(&tera, "text", context)
    }) {
        (Ok(bytes), _) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        (Err(_), Some(exceeded)) => Err(exceeded.to_string()),
        (Err(error), None) => Err(error_line(&error)),
    }
}

/// An expression that selects the containers to register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    text: String,
    template: String,
}

impl Filter {
    /// Reads an expression such as `compose.project == "shop" and image is starting_with(pat="web")`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let template = format!("{{% if {text} %}}yes{{% endif %}}");
        parse(&template)?;
        Ok(Self {
            text: text.to_owned(),
            template,
        })
    }

    /// Whether `subject` matches. Fails if the expression needs a value that the container lacks.
    pub fn matches(&self, subject: &TemplateContext) -> Result<bool, String> {
        render(&self.template, &subject.0).map(|text| text == "yes")
    }

    /// The source text of the expression.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }
}

/// Formats a Tera error and its causes on one line, without the source excerpt.
fn error_line(error: &tera::Error) -> String {
    let first_line = |text: String| text.lines().next().unwrap_or_default().trim().to_owned();
    let causes = agent::causes(error).map(|cause| first_line(cause.to_string()));
    let line = agent::join(first_line(error.to_string()), causes);
    line.trim_start_matches("error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::agent::tests::web;

    fn subject() -> TemplateContext {
        let mut container = web("abcdefabcdef0123", 0);
        container.name = "shop-web-1".into();
        for (name, value) in [
            ("com.docker.compose.project", "shop"),
            ("com.docker.compose.service", "web"),
            ("tier", "front"),
        ] {
            container.labels.insert(name.into(), value.into());
        }
        container.env.push("COLOUR=blue".into());
        TemplateContext::new(&container, "n1")
    }

    #[test]
    fn texts_are_filled_in() {
        for (text, want) in [
            ("plain", "plain"),
            ("{{ compose.service }}-{{ env.COLOUR }}", "web-blue"),
            ("{{ container.short_id }}.{{ node }}", "abcdefabcdef.n1"),
            ("{{ labels.tier | upper }}", "FRONT"),
            ("{{ networks[0] }}", "bridge"),
        ] {
            assert_eq!(subject().render(text).unwrap(), want, "{text}");
        }
    }

    #[test]
    fn undefined_variables_and_syntax_errors_are_one_line_errors() {
        for text in [
            "{{ labels.none }}",
            "{{ swarm.service }}",
            "{{ nobody }}",
            "{{ 1 +",
            "{% if %}",
        ] {
            let why = subject().render(text).unwrap_err();
            assert!(!why.is_empty() && !why.contains('\n'), "{text}: {why:?}");
        }
    }

    #[test]
    fn filters_match_according_to_their_expression() {
        for (text, want) in [
            ("labels.tier == \"front\"", true),
            ("labels.tier == \"back\"", false),
            ("labels.none == \"front\"", false),
            ("labels.none", false),
            (
                "compose.project == \"shop\" and \"bridge\" in networks",
                true,
            ),
            ("name is starting_with(pat=\"shop-\")", true),
            ("not (image == \"web\")", false),
            ("swarm.service", false),
        ] {
            let filter = Filter::parse(text).unwrap_or_else(|why| panic!("{text}: {why}"));
            assert_eq!(filter.matches(&subject()), Ok(want), "{text}");
        }
        assert!(Filter::parse("labels.tier ==").is_err());
    }

    #[test]
    fn a_label_that_runs_away_is_an_error() {
        for text in [
            "{% for a in range(end=90000) %}{% for b in range(end=90000) %}{% endfor %}{% endfor %}".to_owned(),
            format!("{{% set x = name %}}{}", "{% set x = x ~ x %}".repeat(64)),
        ] {
            let why = subject().render(&text).unwrap_err();
            assert!(why.contains("exceed"), "{why}");
        }
        let branches = format!(
            "{{% if false %}}{}{{% endif %}}",
            "{% elif false %}".repeat(3_000)
        );
        assert!(
            subject()
                .render(&branches)
                .unwrap_err()
                .contains("branches")
        );
    }
}
