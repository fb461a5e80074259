//! The step of `explain` for the files of `--proxy-include` that apply to a route, and the comparison of those files between
//! front ends.

use std::collections::{BTreeMap, BTreeSet};

use super::Trace;
use catalog::agent::{Addition, FrontEnd, RESOURCES_MAX};
use catalog::route::{Route, covers};

/// What to do about [`differences`].
pub const DIFFERENCE_HINT: &str = "each proxy reads its own folder; copy the file to all of them";

impl Trace {
    pub(super) fn additions(&mut self, front_end: &FrontEnd, route: &Route) -> Option<()> {
        let (name, mut used) = (&front_end.name, Vec::new());
        let all = front_end.proxy.additions.iter();
        for (file, one) in all.filter(|(_, one)| covers(&one.host, &route.host)) {
            match (one.message(file), &one.content) {
                (None, _) => used.push(file.as_str()),
                (Some(text), Some(_)) => self.note("additions", format!("{name}: {text}")),
                (Some(text), None) => {
                    return self.fail("additions", format!("{name}: {text}"), Addition::HINT);
                }
            }
            for text in &one.refused {
                self.note("additions", format!("{name}: {text}"));
            }
        }
        if !used.is_empty() {
            self.pass("additions", format!("{name} adds {}", used.join(", ")));
        }
        Some(())
    }

    /// Reports the additions of a route that differ between front ends. That may be intended, so it is only a note.
    pub fn different_additions(&mut self, front_ends: &[FrontEnd], route: &Route) {
        for text in differences(front_ends, Some(&route.host)) {
            self.note("additions", format!("{text}; {DIFFERENCE_HINT}"));
        }
    }
}

/// One line for each addition that the built-in proxies do not all have alike. `host` selects those that apply to it.
#[must_use]
pub fn differences(all: &[FrontEnd], host: Option<&str>) -> Vec<String> {
    let applies = |one: &Addition| host.is_none_or(|host| covers(&one.host, host));
    // Only a built-in proxy reports its program and additions. A failing one may not have reported its files yet.
    let known = Vec::from_iter(all.iter().filter(|one| {
        let proxy = &one.proxy;
        proxy.program.is_some() && one.failure.is_none() && proxy.additions.len() < RESOURCES_MAX
    }));
    let files = known.iter().flat_map(|one| &one.proxy.additions);
    let files = BTreeSet::from_iter(files.filter(|(_, one)| applies(one)).map(|(file, _)| file));
    let compare = |file: &String| {
        let mut groups = BTreeMap::<_, Vec<&str>>::new();
        for FrontEnd { name, proxy, .. } in &known {
            let program = proxy.program.as_deref()?.split(' ').next()?;
            let content = proxy
                .additions
                .get(file)
                .and_then(|one| one.content.as_deref());
            // The files of nginx and haproxy may say the same under other names.
            if file.starts_with(program) || !proxy.additions.values().any(applies) {
                groups.entry(content).or_default().push(name);
            }
        }
        let group = |(content, names): (&Option<&str>, &Vec<&str>)| match content {
            Some(content) => format!("version {content:.6} on {}", names.join(", ")),
            None => format!("not in use on {}", names.join(", ")),
        };
        let text = Vec::from_iter(groups.iter().map(group)).join("; ");
        (groups.len() > 1).then(|| format!("the addition {file} differs: {text}"))
    };
    files.into_iter().filter_map(compare).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The words are the name, the program or `-`, and then the file and content of an addition for a.test.
    fn front_end(text: &str) -> FrontEnd {
        let words = Vec::from_iter(text.split(' ').map(str::to_owned));
        let mut one = FrontEnd {
            name: words[0].clone(),
            ..FrontEnd::default()
        };
        one.proxy.program = (words[1] != "-").then(|| format!("{} 1.0", words[1]));
        if let [_, program, file, content] = &words[..] {
            let addition = Addition {
                host: "a.test".to_owned(),
                content: Some(content.clone()),
                ..Addition::default()
            };
            one.proxy
                .additions
                .insert(format!("{program}/{file}"), addition);
        }
        one
    }

    #[test]
    fn front_ends_whose_additions_differ_are_named() {
        for (others, host, expected) in [
            ("h2 nginx f a", None, ""),
            ("h2 -", None, ""),
            ("h2 haproxy g b", None, ""),
            ("h2 nginx", Some("b.test"), ""),
            (
                "h2 haproxy",
                Some("a.test"),
                "not in use on h2; version a on h1",
            ),
            (
                "h2 nginx f a,h3 nginx f b,h4 nginx",
                None,
                "not in use on h4; version a on h1, h2; version b on h3",
            ),
        ] {
            let all = Vec::from_iter(format!("h1 nginx f a,{others}").split(',').map(front_end));
            let found = differences(&all, host).concat();
            let found = found.trim_start_matches("the addition nginx/f differs: ");
            assert_eq!(found, expected, "{others}");
        }
    }
}
