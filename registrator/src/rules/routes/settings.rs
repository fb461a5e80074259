//! The settings of a container that are meant for one other proxy. Reading a setting marks it, and the unmarked rest is
//! reported, so a reader cannot drop a key in silence.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use super::Claims;

#[derive(Debug)]
pub(super) struct Setting<'a> {
    /// The label or variable as it was written.
    pub(super) name: &'a str,
    pub(super) value: &'a str,
    is_read: Cell<bool>,
}

/// Settings by key. A key is the name in the form that the reader compares.
#[derive(Debug)]
pub(super) struct Settings<'a>(BTreeMap<String, Setting<'a>>);

impl<'a> Settings<'a> {
    /// Takes `(key, name, value)`; the last value of a key counts.
    pub(super) fn new(all: impl Iterator<Item = (String, &'a str, &'a str)>) -> Self {
        let setting = |(key, name, value): (String, &'a str, &'a str)| {
            let (value, is_read) = (value.trim(), Cell::new(false));
            (
                key,
                Setting {
                    name,
                    value,
                    is_read,
                },
            )
        };
        Self(all.map(setting).collect())
    }

    /// Reads one value.
    pub(super) fn take(&self, key: &str) -> Option<&'a str> {
        let setting = self.0.get(key)?;
        setting.is_read.set(true);
        Some(setting.value)
    }

    /// Returns one value, and leaves it unread.
    pub(super) fn peek(&self, key: &str) -> Option<&'a str> {
        self.0.get(key).map(|setting| setting.value)
    }

    /// The settings whose key starts with `prefix`, each with the rest of its key. They stay unread.
    pub(super) fn below<'s>(&'s self, prefix: &str) -> Vec<(&'s str, &'s Setting<'a>)> {
        let from = self.0.range(prefix.to_owned()..);
        from.map_while(|(key, setting)| Some((key.strip_prefix(prefix)?, setting)))
            .collect()
    }

    /// The distinct key segments that follow `prefix` and have settings below them.
    pub(super) fn groups(&self, prefix: &str) -> BTreeSet<&str> {
        let below = self.below(prefix).into_iter();
        below
            .filter_map(|(rest, _)| Some(rest.split_once('.')?.0))
            .collect()
    }

    /// Whether [`Settings::groups`] has `name`.
    pub(super) fn has_group(&self, prefix: &str, name: &str) -> bool {
        !name.contains('.') && !self.below(&format!("{prefix}{name}.")).is_empty()
    }

    /// Reads all settings below `prefix`.
    pub(super) fn take_below<'s>(&'s self, prefix: &str) -> Vec<(&'s str, &'s Setting<'a>)> {
        let all = self.below(prefix);
        for (_, setting) in &all {
            setting.is_read.set(true);
        }
        all
    }

    /// Like [`Settings::below`], but only the unread ones.
    pub(super) fn unread<'s>(&'s self, prefix: &str) -> Vec<(&'s str, &'s Setting<'a>)> {
        let mut all = self.below(prefix);
        all.retain(|(_, setting)| !setting.is_read.get());
        all
    }

    /// Reports every unread setting. Values are left out, because they may be secrets.
    pub(super) fn report_unread(self, found: &mut Claims) {
        for (_, setting) in self.unread("") {
            found.omit(setting.name);
        }
    }
}
