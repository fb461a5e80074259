//! Pure: Rejects a file in which a group loses too many servers at once. Such a loss nearly always means that a
//! registry, a network or a key prefix is briefly unavailable while the servers are still healthy.
//!
//! A group is an nginx `upstream`, or a haproxy `backend` or `listen`. Each of its `server` lines counts, unless it is
//! marked `down` (nginx) or `disabled` (haproxy).

use std::collections::BTreeMap;

use confd_templates::render::directives::{self, Directive};

use crate::reload::haproxy::{is_section, split_words};

/// How much a group may lose at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guard {
    /// Largest share of a group's servers that may be removed at once. With 100, only `keep_min` applies.
    pub lose_max_percent: u8,
    /// A shrinking group must keep this many servers. At least 1.
    pub keep_min: usize,
    /// Largest share of the groups that may be removed at once; removing all is never allowed. With `None`, a removed
    /// group counts as losing all its servers, which is rejected.
    pub gone_max_percent: Option<u8>,
}

impl Guard {
    /// Rejects only the loss of all servers of a group.
    pub const ALL: Self = Self {
        lose_max_percent: 100,
        keep_min: 1,
        gone_max_percent: None,
    };

    /// Whether `gone` out of `all` groups may be removed at once.
    pub fn allows_removal(&self, gone: usize, all: usize) -> bool {
        let share = self.gone_max_percent.map_or(0, usize::from);
        gone == 0 || gone < all && gone * 100 <= all * share
    }

    /// Returns the reason to reject the new text, if there is one.
    pub fn violation(&self, old: &str, new: &str) -> Option<String> {
        let (old_groups, new_groups) = (groups(old), groups(new));
        if self.gone_max_percent.is_some() {
            let (all, gone) = (
                old_groups.len(),
                old_groups
                    .keys()
                    .filter(|name| !new_groups.contains_key(*name))
                    .count(),
            );
            if !self.allows_removal(gone, all) {
                return Some(format!(
                    "{gone} of its {all} upstreams would be removed at once"
                ));
            }
        }
        old_groups.into_iter().find_map(|(group, before)| {
            let after = new_groups.get(&group).copied().unwrap_or_default();
            if after == 0 && self.gone_max_percent.is_some() {
                // Removed groups were checked above.
                return None;
            }
            let lost = before.saturating_sub(after);
            let too_many = lost * 100 > before * usize::from(self.lose_max_percent);
            let too_few = lost > 0 && after < self.keep_min;
            (too_many || too_few)
                .then(|| format!("{group} would lose {lost} of its {before} servers at once"))
        })
    }
}

/// The number of servers in each group of a file that has any.
fn groups(text: &str) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    match directives::parse(text, None) {
        Ok(block) => count_upstreams(&block, &mut found),
        // Its lines do not end in a semicolon.
        Err(_) => count_backends(text, &mut found),
    }
    found
}

fn count_upstreams(block: &[Directive], found: &mut BTreeMap<String, usize>) {
    for one in block {
        if one.name() != "upstream" {
            count_upstreams(one.children(), found);
            continue;
        }
        for server in one.children().iter().filter(|one| one.name() == "server") {
            if !server.words.iter().skip(2).any(|word| word == "down") {
                *found
                    .entry(format!("upstream {}", one.word(1)))
                    .or_default() += 1;
            }
        }
    }
}

fn count_backends(text: &str, found: &mut BTreeMap<String, usize>) {
    let mut group = None;
    for words in text.lines().flat_map(split_words) {
        match (&words[..], &group) {
            ([kind, name, ..], _) if kind == "backend" || kind == "listen" => {
                group = Some(format!("{kind} {name}"));
            }
            ([kind, ..], _) if is_section(kind) => group = None,
            ([server, _, options @ ..], Some(group))
                if server == "server" && !options.iter().any(|word| word == "disabled") =>
            {
                *found.entry(group.clone()).or_default() += 1;
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nginx(servers: usize) -> String {
        let servers: String = (0..servers)
            .map(|number| format!("  server 10.0.0.{number}:80; # one\n"))
            .collect();
        format!(
            "upstream shop {{\n{servers}}}\nserver {{\n  listen 80;\n  server_name x;\n  location / {{ proxy_pass http://shop; }}\n}}\n"
        )
    }

    fn haproxy(servers: usize) -> String {
        let servers: String = (0..servers)
            .map(|number| format!("  server s{number} 10.0.0.{number}:80 check\n"))
            .collect();
        format!(
            "frontend www\n  bind :80\nbackend shop\n  balance roundrobin\n{servers}frontend other\n  server nothing\n"
        )
    }

    #[test]
    fn losing_all_or_too_many_is_refused() {
        let half = Guard {
            lose_max_percent: 50,
            keep_min: 1,
            gone_max_percent: None,
        };
        for file in [nginx, haproxy] {
            for (before, after, refused) in [
                (4, 4, false),
                (4, 2, false),
                (4, 1, true),
                (4, 0, true),
                (1, 0, true),
                (0, 0, false),
                (0, 4, false),
                (2, 1, false),
                (4, 9, false),
            ] {
                let objection = half.violation(&file(before), &file(after));
                assert_eq!(objection.is_some(), refused, "{before} -> {after}");
            }
        }
        let last = Guard {
            lose_max_percent: 100,
            keep_min: 2,
            gone_max_percent: None,
        };
        assert_eq!(last.violation(&nginx(9), &nginx(2)), None);
        assert_eq!(
            last.violation(&nginx(9), &nginx(1)).as_deref(),
            Some("upstream shop would lose 8 of its 9 servers at once")
        );
        // A group that was already below the minimum may stay there.
        assert_eq!(last.violation(&nginx(1), &nginx(1)), None);
    }

    #[test]
    fn the_guard_refuses_to_remove_too_many_groups_or_all() {
        let file = |names: &[&str], servers: usize| -> String {
            let server = |_| "  server x:1;\n".to_owned();
            let servers: String = (0..servers).map(server).collect();
            let group = |name: &&str| format!("upstream {name} {{\n{servers}}}\n");
            names.iter().map(group).collect()
        };
        let guard = |share| Guard {
            lose_max_percent: 50,
            keep_min: 1,
            gone_max_percent: Some(share),
        };
        let all = ["a", "b", "c", "d"];
        for (share, left, refused) in [
            (50, &all[..], false),
            (50, &all[..3], false),
            (50, &all[..2], false),
            (50, &all[..1], true),
            (100, &all[..1], false),
            (100, &[], true),
            (50, &["x", "y", "z"], true),
            (0, &all[..3], true),
        ] {
            let objection = guard(share).violation(&file(&all, 4), &file(left, 4));
            assert_eq!(objection.is_some(), refused, "{share}: {left:?}");
        }
        // The servers of the remaining groups are checked as usual.
        let objection = guard(50).violation(&file(&all, 4), &file(&all[..3], 1));
        assert_eq!(
            objection.as_deref(),
            Some("upstream a would lose 3 of its 4 servers at once")
        );
        let objection = guard(50).violation(&file(&all, 1), "");
        assert_eq!(
            objection.as_deref(),
            Some("4 of its 4 upstreams would be removed at once")
        );
        assert_eq!(guard(50).violation("", &file(&all, 1)), None);
    }

    #[test]
    fn a_server_that_takes_no_traffic_is_not_counted() {
        for (text, expected) in [
            ("upstream a { server 127.0.0.1:1 down; }", None),
            (
                "upstream a {\n  server x:1 weight=2 down;\n  server y:1 backup;\n}",
                Some(1),
            ),
            (
                "a_by_lua_block { say('}') -- {\n}\nupstream a { server x:1; }",
                Some(1),
            ),
            ("backend a\n  server down 10.0.0.1:80 check\n", Some(1)),
            ("backend a\n  server x 10.0.0.1:80 init-state down", Some(1)),
            ("backend a\n  server x 10.0.0.1:80 disabled backup", None),
        ] {
            assert_eq!(groups(text).into_values().next(), expected, "{text}");
        }
        let guard = Guard {
            lose_max_percent: 100,
            keep_min: 1,
            gone_max_percent: Some(100),
        };
        let no_servers = "upstream shop {\n  server 127.0.0.1:1 down;\n}\n";
        assert!(guard.violation(&nginx(4), no_servers).is_some());
        assert_eq!(guard.violation(no_servers, &nginx(4)), None);
    }

    #[test]
    fn a_removed_group_counts_as_losing_all_its_servers() {
        let guard = Guard {
            lose_max_percent: 100,
            keep_min: 1,
            gone_max_percent: None,
        };
        assert_eq!(
            guard.violation(&haproxy(3), "").as_deref(),
            Some("backend shop would lose 3 of its 3 servers at once")
        );
        let line = "upstream a { server x:1; server y:1; }";
        assert_eq!(groups(line).get("upstream a"), Some(&2));
        assert!(guard.violation("any\ntext\n", "").is_none());
    }
}
