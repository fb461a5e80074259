//! [pure] A user-defined layout: a key template and a value template, rendered from the record. Only instances that are
//! up are written. Values are not validated; a key that is malformed or outside its root is rejected.

use catalog::layout::LayoutEntry;
use catalog::record::{Record, State};
use tera::Context;

/// This layout's name in the label `muster.layout`.
pub const NAME: &str = "template";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CustomLayout {
    key: String,
    value: String,
    root: String,
}

impl CustomLayout {
    /// Reads `<key> = <value>`, such as `/vulcand/backends/{{ name }}/servers/{{ instance }} = {"URL":"http://{{ address }}:{{ port }}"}`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (key, value) = text
            .split_once(" = ")
            .ok_or("there is no \" = \" between key and value")?;
        let (key, value) = (key.trim(), value.trim());
        let fixed = key
            .find("{{")
            .into_iter()
            .chain(key.find("{%"))
            .min()
            .unwrap_or(key.len());
        let root = key[..fixed].rfind('/').map_or("", |slash| &key[..=slash]);
        if root.trim_matches('/').is_empty() {
            return Err("the key must begin with a fixed folder, such as /mine/".to_owned());
        }
        for (name, template) in [("key", key), ("value", value)] {
            super::template::parse(template).map_err(|reason| format!("{name}: {reason}"))?;
        }
        Ok(Self {
            key: key.to_owned(),
            value: value.to_owned(),
            root: root.to_owned(),
        })
    }

    /// The fixed prefix of all keys, ending in a slash.
    #[must_use]
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Renders the entry of `record`; `None` unless it is up. Fails on a template error or an invalid key.
    pub fn entry(&self, record: &Record) -> Result<Option<LayoutEntry>, String> {
        if record.state != State::Up {
            return Ok(None);
        }
        // Cannot fail: a record serializes to a map with string keys.
        let context = Context::from_serialize(record).unwrap_or_default();
        let fill = |what: &str, template: &str| {
            super::template::render(template, &context)
                .map_err(|reason| format!("{what}: {reason}"))
        };
        let key = fill("key", &self.key)?;
        let names = key.strip_prefix(&self.root).unwrap_or_default();
        let invalid = |char: char| char.is_control() || char.is_whitespace();
        if names.is_empty()
            || key.chars().any(invalid)
            || names.split('/').any(|name| name.is_empty() || name == "..")
        {
            return Err(format!(
                "key: {key:?} is invalid; it must stay under its fixed folder, without whitespace or empty segments"
            ));
        }
        Ok(Some(LayoutEntry {
            key,
            value: fill("value", &self.value)?,
        }))
    }
}

#[cfg(test)]
mod tests {
    use catalog::layout::{Kind, Layout};

    use super::*;
    use crate::decide::agent::tests::web;
    use crate::rules::desired::{Outcome, Rules, evaluate};

    #[test]
    fn a_custom_layout_renders_keys_and_values() {
        let mut rules = Rules::new("n", vec![Layout::new(Kind::Native, "s")]);
        rules.internal = true;
        let text = "/vulcand/backends/{{ name }}/servers/{{ instance }} = {\"URL\":\"http://{{ address }}:{{ port }}\"}";
        rules.custom_layouts = vec![CustomLayout::parse(text).unwrap()];
        let container = web("a", 0);
        let wanted = evaluate(&container, &rules, State::Up, "now").wanted;
        assert_eq!(
            wanted["/vulcand/backends/web/servers/n-a-80"],
            "{\"URL\":\"http://10.0.0.97:80\"}"
        );
        assert_eq!(
            evaluate(&container, &rules, State::Down, "now")
                .wanted
                .len(),
            1
        );
        // Names of addresses for CoreDNS, as the manual has it.
        let text = "/skydns/arpa/in-addr/{{ address | replace(from='.', to='/') }} = {\"host\":\"{{ instance }}.{{ name }}.shop.local\"}";
        rules.custom_layouts = vec![CustomLayout::parse(text).unwrap()];
        let wanted = evaluate(&container, &rules, State::Up, "now").wanted;
        assert_eq!(
            wanted["/skydns/arpa/in-addr/10/0/0/97"],
            "{\"host\":\"n-a-80.web.shop.local\"}"
        );
        // A template that cannot be filled in leaves the other layouts alone.
        rules.custom_layouts =
            vec![CustomLayout::parse("/x/{{ name }} = {{ meta.region }}").unwrap()];
        let evaluation = evaluate(&container, &rules, State::Up, "now");
        assert_eq!(evaluation.wanted.len(), 1);
        assert!(
            evaluation.verdicts[0].warnings[0].starts_with("not written under /x/: value: "),
            "{evaluation:?}"
        );
        assert!(matches!(
            evaluation.verdicts[0].outcome,
            Outcome::Registered(_)
        ));
    }

    #[test]
    fn an_invalid_layout_is_refused() {
        for (text, part) in [
            ("/x/{{ name }}", "no \" = \""),
            ("{{ name }}/x = y", "fixed folder"),
            ("/{{ name }} = y", "fixed folder"),
            ("/x/{{ name = y", "key: "),
            ("/x/{{ name }} = {{ y", "value: "),
        ] {
            let why = CustomLayout::parse(text).unwrap_err();
            assert!(why.contains(part), "{text}: {why}");
        }
        let layout = CustomLayout::parse("/x/{{ meta.to }} = y").unwrap();
        let mut container = web("a", 0);
        let mut rules = Rules::new("n", vec![Layout::new(Kind::Native, "s")]);
        rules.internal = true;
        for (to, good) in [
            ("a", true),
            ("a/b", true),
            ("", false),
            ("../services/x", false),
            ("a b", false),
            ("a//b", false),
        ] {
            container.labels.insert("SERVICE_TO".into(), to.into());
            let evaluation = evaluate(&container, &rules, State::Up, "now");
            let Outcome::Registered(record) = &evaluation.verdicts[0].outcome else {
                panic!("{evaluation:?}");
            };
            assert_eq!(layout.entry(record).is_ok(), good, "{to:?}");
        }
    }
}
