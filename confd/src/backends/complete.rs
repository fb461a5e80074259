//! [pure] Ensures that only complete reads change files. A denied, failed or partial read is never taken to mean that
//! keys do not exist.
//!
//! A source is read in parts (prefixes or folders), so that one unreadable part does not block the others. Each
//! backend's module and the table in `docs/confd.md` describe what proves a read complete.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::diff::Keys;
use super::trouble::{Reason, Trouble};
use crate::render::tree;

/// The result of reading one part of a source.
#[derive(Debug, Clone)]
pub(super) struct Part {
    /// The key prefix of the part; empty for all keys.
    pub(super) asked: String,
    pub(super) answer: Answer,
}

#[derive(Debug, Clone)]
pub(super) enum Answer {
    /// All keys. Code that constructs this cites the backend documentation that guarantees completeness.
    Whole(Keys),
    /// The visible keys; more may exist.
    Partial {
        shown: Keys,
        /// [`Reason::Hidden`] or [`Reason::Unconfirmed`].
        why: Trouble,
    },
    /// The path itself holds no key, and the client may not list what is below it.
    Unlisted(Trouble),
    /// The read was denied.
    Refused(Trouble),
}

impl Part {
    /// A complete read of a source that either returns all keys or fails.
    pub(super) fn everything(keys: Keys) -> Vec<Self> {
        vec![Self {
            asked: String::new(),
            answer: Answer::Whole(keys),
        }]
    }
}

/// Keys that are safe to render: the last complete read of each part. Only [`Known::take`] constructs this.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Complete(Keys);

impl Complete {
    pub(super) fn into_keys(self) -> Keys {
        self.0
    }
}

/// The last complete read of each part.
#[derive(Debug, Default)]
pub(super) struct Known {
    parts: BTreeMap<String, Keys>,
    /// Treat partial reads as complete (`--accept-partial`).
    accepts_partial: bool,
}

impl Known {
    pub(super) fn new(accepts_partial: bool) -> Self {
        Self {
            accepts_partial,
            ..Self::default()
        }
    }

    /// Merges a read. Returns the keys to use and, if some part is stale, the reason. A part that was never complete
    /// gets a [`tree::unread`] marker instead of keys. Fails if nothing is known about any part.
    pub(super) fn take(
        &mut self,
        reading: Vec<Part>,
    ) -> Result<(Complete, Option<Trouble>), Trouble> {
        let mut troubles = Vec::new();
        // The incomplete parts, each with whether only its listing is missing.
        let mut doubted = BTreeMap::new();
        for Part { asked, answer } in reading {
            let is_unlisted = matches!(answer, Answer::Unlisted(_));
            match self.judge(&asked, answer) {
                Ok(keys) => {
                    self.parts.insert(asked, keys);
                }
                Err(trouble) => {
                    troubles.push(trouble);
                    doubted.insert(asked, is_unlisted);
                }
            }
        }
        let others = troubles.len().saturating_sub(1);
        let trouble = troubles.into_iter().next().map(|mut first| {
            if others > 0 {
                first.message = format!("{} (and {others} more)", first.message);
            }
            first
        });
        match trouble {
            Some(trouble)
                if self.parts.is_empty() && !doubted.values().any(|is_unlisted| *is_unlisted) =>
            {
                Err(trouble)
            }
            trouble => Ok((Complete(self.union(&doubted)), trouble)),
        }
    }

    fn judge(&self, asked: &str, answer: Answer) -> Result<Keys, Trouble> {
        match answer {
            Answer::Whole(keys) => Ok(keys),
            Answer::Unlisted(_) if self.accepts_partial => Ok(Keys::new()),
            Answer::Refused(why) | Answer::Unlisted(why) => Err(why),
            Answer::Partial { shown, .. } if self.accepts_partial => Ok(shown),
            Answer::Partial { shown, why } => {
                // A resource may name a single key, and the client may have access to just that key.
                let is_named = shown.contains_key(asked.as_bytes());
                let is_all = self
                    .parts
                    .get(asked)
                    .is_none_or(|held| held.keys().all(|key| shown.contains_key(key)));
                match why.reason == Reason::Unconfirmed && is_named && is_all {
                    true => Ok(shown),
                    false => Err(why),
                }
            }
        }
    }

    fn union(&self, doubted: &BTreeMap<String, bool>) -> Keys {
        let is_old = |asked: &String| doubted.contains_key(asked);
        let mut keys = Keys::new();
        for (asked, held) in &self.parts {
            // Prefixes may overlap. A freshly read part overrides a stale one.
            let newer = |key: &Bytes| {
                is_old(asked)
                    && self.parts.keys().any(|other| {
                        !is_old(other) && key.starts_with(other.as_bytes()) && other != asked
                    })
            };
            let held = held.iter().filter(|(key, _)| !newer(key));
            keys.extend(held.map(|(key, value)| (key.clone(), value.clone())));
        }
        let never = doubted
            .iter()
            .filter(|(asked, _)| !self.parts.contains_key(*asked));
        keys.extend(never.map(|(asked, is_unlisted)| {
            let value = if *is_unlisted { tree::UNLISTED } else { "" };
            (Bytes::from(tree::unread(asked)), Bytes::from(value))
        }));
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &[&str]) -> Keys {
        let pair = |name: &&str| (Bytes::from((*name).to_owned()), Bytes::from("x"));
        names.iter().map(pair).collect()
    }

    fn part(asked: &str, answer: Answer) -> Part {
        Part {
            asked: asked.to_owned(),
            answer,
        }
    }

    fn partial(reason: Reason, names: &[&str]) -> Answer {
        Answer::Partial {
            shown: keys(names),
            why: Trouble::new("doubt").because(reason),
        }
    }

    fn refused() -> Answer {
        Answer::Refused(Trouble::new("no").because(Reason::Refused))
    }

    /// Checks each kind of result both after a complete read and as the first read.
    #[test]
    fn what_is_not_known_whole_changes_nothing() {
        let held = ["/a/1", "/a/2"];
        for (answer, later, first) in [
            (
                Answer::Whole(keys(&["/a/1"])),
                &["/a/1"][..],
                Some(&["/a/1"][..]),
            ),
            (Answer::Whole(Keys::new()), &[], Some(&[])),
            (partial(Reason::Unconfirmed, &[]), &held, None),
            (partial(Reason::Unconfirmed, &["/a/1"]), &held, None),
            (partial(Reason::Hidden, &["/a/1"]), &held, None),
            // The named key itself, and no right to look below it.
            (partial(Reason::Unconfirmed, &["/a"]), &held, Some(&["/a"])),
            (partial(Reason::Hidden, &["/a"]), &held, None),
            (refused(), &held, None),
        ] {
            let said = format!("{answer:?}");
            let mut known = Known::new(false);
            known
                .take(vec![part("/a", Answer::Whole(keys(&held)))])
                .unwrap();
            let (now, _) = known.take(vec![part("/a", answer.clone())]).unwrap();
            assert_eq!(now.into_keys(), keys(later), "{said}");
            let now = Known::new(false).take(vec![part("/a", answer)]);
            let now = now.ok().map(|(now, _)| now.into_keys());
            assert_eq!(now, first.map(keys), "{said}");
        }
    }

    #[test]
    fn a_user_may_say_that_what_is_shown_is_all() {
        let mut known = Known::new(true);
        for reason in [Reason::Hidden, Reason::Unconfirmed] {
            let (now, trouble) = known.take(vec![part("/a", partial(reason, &[]))]).unwrap();
            assert!(now.into_keys().is_empty() && trouble.is_none());
        }
        assert!(Known::new(true).take(vec![part("/a", refused())]).is_err());
    }

    #[test]
    fn a_part_in_doubt_does_not_hold_up_the_others() {
        let mut known = Known::new(false);
        let read = |known: &mut Known, a, b| {
            let (now, trouble) = known.take(vec![part("/a", a), part("/b", b)]).unwrap();
            (now.into_keys(), trouble.map(|trouble| trouble.message))
        };
        let (now, trouble) = read(&mut known, refused(), Answer::Whole(keys(&["/b/1"])));
        assert_eq!(now, {
            let mut now = keys(&["/b/1"]);
            now.insert(Bytes::from(tree::unread("/a")), Bytes::new());
            now
        });
        assert_eq!(trouble.as_deref(), Some("no"));
        let whole = Answer::Whole(keys(&["/a/1"]));
        let (now, trouble) = read(&mut known, whole, Answer::Whole(keys(&["/b/2"])));
        assert_eq!((now, trouble), (keys(&["/a/1", "/b/2"]), None));
        let (now, trouble) = read(&mut known, refused(), refused());
        assert_eq!(now, keys(&["/a/1", "/b/2"]));
        assert_eq!(trouble.as_deref(), Some("no (and 1 more)"));
    }

    #[test]
    fn a_newer_part_wins_over_an_older_one_that_holds_the_same_keys() {
        let mut known = Known::new(false);
        let both = |outer, inner| vec![part("/a/", outer), part("/a/b", inner)];
        let whole = |names| Answer::Whole(keys(names));
        known
            .take(both(whole(&["/a/1", "/a/b/1"]), whole(&["/a/b/1"])))
            .unwrap();
        let (now, _) = known.take(both(refused(), whole(&[]))).unwrap();
        assert_eq!(now.into_keys(), keys(&["/a/1"]));
    }
}
