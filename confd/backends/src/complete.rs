//! [pure] Ensures that only complete reads change files. A denied, failed or partial read is never taken to mean that
//! keys do not exist.
//!
//! A source is read in parts (prefixes or folders), so that one unreadable part does not block the others. Each
//! backend's module and the table in `docs/reference/backends.md` describe which reads are incomplete.

use std::collections::BTreeMap;

use bytes::Bytes;
use confd_templates::render::tree;

use super::diff::Keys;
use super::error::{Reason, SourceError};

/// The result of reading one part of a source.
#[derive(Debug, Clone)]
pub(super) struct PrefixRead {
    /// The key prefix of the part; empty for all keys.
    pub(super) prefix: String,
    pub(super) result: ReadResult,
}

#[derive(Debug, Clone)]
pub(super) enum ReadResult {
    /// All keys. Code that constructs this cites the backend documentation that guarantees completeness.
    Complete(Keys),
    /// The visible keys; more may exist.
    Partial {
        visible: Keys,
        /// [`Reason::Hidden`] or [`Reason::Unconfirmed`].
        error: SourceError,
    },
    /// The path itself holds no key, and the client may not list what is below it.
    Unlisted(SourceError),
    /// The read was denied.
    Denied(SourceError),
}

impl PrefixRead {
    /// A complete read of a source that either returns all keys or fails.
    pub(super) fn complete(keys: Keys) -> Vec<Self> {
        vec![Self {
            prefix: String::new(),
            result: ReadResult::Complete(keys),
        }]
    }
}

/// Keys that are safe to render: the last complete read of each part. Only [`LastKnown::merge`] constructs this.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CompleteKeys(Keys);

impl CompleteKeys {
    pub(super) fn into_keys(self) -> Keys {
        self.0
    }
}

/// The last complete read of each part.
#[derive(Debug, Default)]
pub(super) struct LastKnown {
    parts: BTreeMap<String, Keys>,
    /// Treat partial reads as complete (`--accept-partial`).
    accepts_partial: bool,
}

impl LastKnown {
    pub(super) fn new(accepts_partial: bool) -> Self {
        Self {
            accepts_partial,
            ..Self::default()
        }
    }

    /// Merges a read. Returns the keys to use and, if some part is stale, the reason. A part that was never complete
    /// gets a [`tree::unread_marker`] marker instead of keys. Fails if nothing is known about any part.
    pub(super) fn merge(
        &mut self,
        reads: Vec<PrefixRead>,
    ) -> Result<(CompleteKeys, Option<SourceError>), SourceError> {
        let mut errors = Vec::new();
        // The incomplete parts, each with whether only its listing is missing.
        let mut incomplete = BTreeMap::new();
        for PrefixRead { prefix, result } in reads {
            let is_unlisted = matches!(result, ReadResult::Unlisted(_));
            match self.accept(&prefix, result) {
                Ok(keys) => {
                    self.parts.insert(prefix, keys);
                }
                Err(error) => {
                    errors.push(error);
                    incomplete.insert(prefix, is_unlisted);
                }
            }
        }
        let others = errors.len().saturating_sub(1);
        let error = errors.into_iter().next().map(|mut first| {
            if others > 0 {
                first.message = format!("{} (and {others} more)", first.message);
            }
            first
        });
        match error {
            Some(error)
                if self.parts.is_empty()
                    && !incomplete.values().any(|is_unlisted| *is_unlisted) =>
            {
                Err(error)
            }
            error => Ok((CompleteKeys(self.union(&incomplete)), error)),
        }
    }

    fn accept(&self, prefix: &str, result: ReadResult) -> Result<Keys, SourceError> {
        match result {
            ReadResult::Complete(keys) => Ok(keys),
            ReadResult::Unlisted(_) if self.accepts_partial => Ok(Keys::new()),
            ReadResult::Denied(error) | ReadResult::Unlisted(error) => Err(error),
            ReadResult::Partial { visible, .. } if self.accepts_partial => Ok(visible),
            ReadResult::Partial { visible, error } => {
                // A resource may name a single key, and the client may have access to just that key.
                let is_named = visible.contains_key(prefix.as_bytes());
                let has_all_known = self
                    .parts
                    .get(prefix)
                    .is_none_or(|known| known.keys().all(|key| visible.contains_key(key)));
                match error.reason == Reason::Unconfirmed && is_named && has_all_known {
                    true => Ok(visible),
                    false => Err(error),
                }
            }
        }
    }

    fn union(&self, incomplete: &BTreeMap<String, bool>) -> Keys {
        let is_stale = |prefix: &String| incomplete.contains_key(prefix);
        let mut keys = Keys::new();
        for (prefix, known) in &self.parts {
            // Prefixes may overlap. A freshly read part overrides a stale one.
            let newer = |key: &Bytes| {
                is_stale(prefix)
                    && self.parts.keys().any(|other| {
                        !is_stale(other) && key.starts_with(other.as_bytes()) && other != prefix
                    })
            };
            let known = known.iter().filter(|(key, _)| !newer(key));
            keys.extend(known.map(|(key, value)| (key.clone(), value.clone())));
        }
        let never_read = incomplete
            .iter()
            .filter(|(prefix, _)| !self.parts.contains_key(*prefix));
        keys.extend(never_read.map(|(prefix, is_unlisted)| {
            let value = if *is_unlisted { tree::UNLISTED } else { "" };
            (Bytes::from(tree::unread_marker(prefix)), Bytes::from(value))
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

    fn part(asked: &str, result: ReadResult) -> PrefixRead {
        PrefixRead {
            prefix: asked.to_owned(),
            result,
        }
    }

    fn partial(reason: Reason, names: &[&str]) -> ReadResult {
        ReadResult::Partial {
            visible: keys(names),
            error: SourceError::new("doubt").with_reason(reason),
        }
    }

    fn refused() -> ReadResult {
        ReadResult::Denied(SourceError::new("no").with_reason(Reason::Refused))
    }

    /// Checks each kind of result both after a complete read and as the first read.
    #[test]
    fn an_incomplete_read_keeps_the_last_known_keys() {
        let held = ["/a/1", "/a/2"];
        for (answer, later, first) in [
            (
                ReadResult::Complete(keys(&["/a/1"])),
                &["/a/1"][..],
                Some(&["/a/1"][..]),
            ),
            (ReadResult::Complete(Keys::new()), &[], Some(&[])),
            (partial(Reason::Unconfirmed, &[]), &held, None),
            (partial(Reason::Unconfirmed, &["/a/1"]), &held, None),
            (partial(Reason::Hidden, &["/a/1"]), &held, None),
            // The named key itself, and no right to look below it.
            (partial(Reason::Unconfirmed, &["/a"]), &held, Some(&["/a"])),
            (partial(Reason::Hidden, &["/a"]), &held, None),
            (refused(), &held, None),
        ] {
            let actual = format!("{answer:?}");
            let mut known = LastKnown::new(false);
            known
                .merge(vec![part("/a", ReadResult::Complete(keys(&held)))])
                .unwrap();
            let (now, _) = known.merge(vec![part("/a", answer.clone())]).unwrap();
            assert_eq!(now.into_keys(), keys(later), "{actual}");
            let now = LastKnown::new(false).merge(vec![part("/a", answer)]);
            let now = now.ok().map(|(now, _)| now.into_keys());
            assert_eq!(now, first.map(keys), "{actual}");
        }
    }

    #[test]
    fn partial_reads_are_accepted_if_the_user_opts_in() {
        let mut known = LastKnown::new(true);
        for reason in [Reason::Hidden, Reason::Unconfirmed] {
            let (now, fault) = known.merge(vec![part("/a", partial(reason, &[]))]).unwrap();
            assert!(now.into_keys().is_empty() && fault.is_none());
        }
        assert!(
            LastKnown::new(true)
                .merge(vec![part("/a", refused())])
                .is_err()
        );
    }

    #[test]
    fn a_failed_part_does_not_block_the_other_parts() {
        let mut known = LastKnown::new(false);
        let read = |known: &mut LastKnown, a, b| {
            let (now, fault) = known.merge(vec![part("/a", a), part("/b", b)]).unwrap();
            (now.into_keys(), fault.map(|fault| fault.message))
        };
        let (now, fault) = read(&mut known, refused(), ReadResult::Complete(keys(&["/b/1"])));
        assert_eq!(now, {
            let mut now = keys(&["/b/1"]);
            now.insert(Bytes::from(tree::unread_marker("/a")), Bytes::new());
            now
        });
        assert_eq!(fault.as_deref(), Some("no"));
        let whole = ReadResult::Complete(keys(&["/a/1"]));
        let (now, fault) = read(&mut known, whole, ReadResult::Complete(keys(&["/b/2"])));
        assert_eq!((now, fault), (keys(&["/a/1", "/b/2"]), None));
        let (now, fault) = read(&mut known, refused(), refused());
        assert_eq!(now, keys(&["/a/1", "/b/2"]));
        assert_eq!(fault.as_deref(), Some("no (and 1 more)"));
    }

    #[test]
    fn a_newer_part_wins_over_an_older_one_that_holds_the_same_keys() {
        let mut known = LastKnown::new(false);
        let both = |outer, inner| vec![part("/a/", outer), part("/a/b", inner)];
        let whole = |names| ReadResult::Complete(keys(names));
        known
            .merge(both(whole(&["/a/1", "/a/b/1"]), whole(&["/a/b/1"])))
            .unwrap();
        let (now, _) = known.merge(both(refused(), whole(&[]))).unwrap();
        assert_eq!(now.into_keys(), keys(&["/a/1"]));
    }
}
