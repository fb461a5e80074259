//! [pure] The rule on what may change files, for all sources: keys count only when their source has shown that they are all
//! there are. "Not allowed", "not now" and "not all of it" never mean "there is nothing".
//!
//! A source is read in parts (a prefix, a folder), so that one that may not be read does not hold up the others. What each
//! source takes for proof stands in the module of the source, and in the table of `docs/confd.md`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::diff::Keys;
use super::trouble::{Reason, Trouble};
use crate::render::tree;

/// What a source has said about one part of its keys.
#[derive(Debug, Clone)]
pub(super) struct Part {
    /// What all its keys begin with; empty for everything.
    pub(super) asked: String,
    pub(super) answer: Answer,
}

#[derive(Debug, Clone)]
pub(super) enum Answer {
    /// Every key there is. Who builds this names the document of the source that promises it.
    Whole(Keys),
    /// What the source has shown, while more may be there.
    Partial {
        shown: Keys,
        /// [`Reason::Hidden`] or [`Reason::Unconfirmed`].
        why: Trouble,
    },
    /// The path itself holds no key, and the client may not list what is below it.
    Unlisted(Trouble),
    /// Nothing at all was shown.
    Refused(Trouble),
}

impl Part {
    /// A source that either shows everything or refuses has shown everything.
    pub(super) fn everything(keys: Keys) -> Vec<Self> {
        vec![Self {
            asked: String::new(),
            answer: Answer::Whole(keys),
        }]
    }
}

/// Keys that may change files: of each part all there were when it was last known whole. Only [`Known::take`] makes them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Complete(Keys);

impl Complete {
    pub(super) fn into_keys(self) -> Keys {
        self.0
    }
}

/// What each part held when it was last known whole.
#[derive(Debug, Default)]
pub(super) struct Known {
    parts: BTreeMap<String, Keys>,
    /// The user says that what the source shows is all there is (`--accept-partial`).
    accepts_partial: bool,
}

impl Known {
    pub(super) fn new(accepts_partial: bool) -> Self {
        Self {
            accepts_partial,
            ..Self::default()
        }
    }

    /// The keys that count after this reading, and what keeps a part of them from being newer. A part that was never whole
    /// has a mark in place of its keys ([`tree::unread`]).
    ///
    /// # Errors
    /// Nothing is known of any part.
    pub(super) fn take(
        &mut self,
        reading: Vec<Part>,
    ) -> Result<(Complete, Option<Trouble>), Trouble> {
        let mut troubles = Vec::new();
        // Each with whether only its listing is missing.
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
                // A resource may name one key, and the client's rights may end there.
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
            // Beginnings may overlap: what a newer part says of a key counts.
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

    /// Each answer after a whole one and as the first: which keys count.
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
