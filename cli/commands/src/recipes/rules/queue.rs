//! A queue: items ordered by number, and the consumers' claims on them. The keys of a queue:
//! ```text
//!   <root>/items/<20 digits>[-<name>]    an item; numbered with the next revision at the time of the push,
//!                                        like the in-order keys of etcd v2
//!   <root>/claims/<20 digits>[-<name>]   the item's consumer, under its lease
//!   <root>/condition                     the start condition
//!   <root>/started                       exists once the condition was met
//! ```

use std::collections::BTreeSet;

use crate::recipes::rules::name::Name;

/// 20 digits fit any 64-bit number, so zero-padded keys sort numerically.
const DIGITS: usize = 20;

/// The keys of one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Queue {
    root: String,
}

impl Queue {
    /// Trailing slashes of `prefix` are ignored.
    #[must_use]
    pub(crate) fn new(prefix: &str, name: &Name) -> Self {
        Self {
            root: format!("{}/{name}", prefix.trim_end_matches('/')),
        }
    }

    /// The prefix of all keys of the queue.
    #[must_use]
    pub(crate) fn root(&self) -> String {
        format!("{}/", self.root)
    }

    /// The prefix of the item keys.
    #[must_use]
    pub(crate) fn items(&self) -> String {
        format!("{}/items/", self.root)
    }

    /// The key of an item.
    #[must_use]
    pub(crate) fn item(&self, id: &str) -> String {
        format!("{}/items/{id}", self.root)
    }

    /// The prefix of the claim keys.
    #[must_use]
    pub(crate) fn claims(&self) -> String {
        format!("{}/claims/", self.root)
    }

    /// The key of the claim on an item.
    #[must_use]
    pub(crate) fn claim(&self, id: &str) -> String {
        format!("{}/claims/{id}", self.root)
    }

    /// The key of the start condition.
    #[must_use]
    pub(crate) fn condition(&self) -> String {
        format!("{}/condition", self.root)
    }

    /// The key that records that the condition was met.
    #[must_use]
    pub(crate) fn started(&self) -> String {
        format!("{}/started", self.root)
    }
}

/// The id of an item.
#[must_use]
pub(crate) fn id(number: i64, name: Option<&Name>) -> String {
    let number = number.max(0);
    match name {
        None => format!("{number:0DIGITS$}"),
        Some(name) => format!("{number:0DIGITS$}-{name}"),
    }
}

/// Whether `text` is an item ID. Other keys may share the prefix, such as the directory marker of the v2 API.
#[must_use]
pub(crate) fn is_id(text: &str) -> bool {
    let digits = text.get(..DIGITS).unwrap_or_default();
    let rest = text.get(DIGITS..).unwrap_or_default();
    digits.bytes().all(|byte| byte.is_ascii_digit())
        && digits.len() == DIGITS
        && (rest.is_empty() || rest.starts_with('-'))
}

/// Returns the name part of an item ID, if any.
#[must_use]
pub(crate) fn name(id: &str) -> Option<&str> {
    id.get(DIGITS..)?.strip_prefix('-')
}

/// Returns the first unclaimed item. `items` must be sorted.
#[must_use]
pub(crate) fn next<'a>(
    items: impl IntoIterator<Item = &'a str>,
    claims: &BTreeSet<&str>,
) -> Option<&'a str> {
    items.into_iter().find(|item| !claims.contains(item))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn keys_are_in_the_order_of_numbers() {
        let queue = Queue::new("/queues/", &"jobs".parse().unwrap());
        assert_eq!(
            queue.item(&id(42, None)),
            "/queues/jobs/items/00000000000000000042"
        );
        let named = id(42, Some(&"go".parse().unwrap()));
        assert_eq!(
            queue.claim(&named),
            "/queues/jobs/claims/00000000000000000042-go"
        );
        assert_eq!((name(&named), name(&id(42, None))), (Some("go"), None));
        assert_eq!(name("short"), None);
        assert!(is_id(&named) && is_id(&id(42, None)));
        for other in ["", "42", "0000000000000000004x", "00000000000000000042x"] {
            assert!(!is_id(other), "{other:?}");
        }
        assert!(id(42, None) < named && named < id(43, None) && id(99, None) < id(100, None));
        assert_eq!(id(i64::MAX, None).len(), DIGITS);
    }

    proptest! {
        /// Several consumers take items in turn, and some give them back. No item is held twice, and each take gets the smallest free item.
        #[test]
        fn a_claimed_item_is_not_taken_again(steps in proptest::collection::vec((any::<bool>(), 0_usize..8), 0..60)) {
            let items: Vec<String> = (1..=20).map(|number| id(number, None)).collect();
            let mut claims: BTreeSet<&str> = BTreeSet::new();
            for (take, which) in steps {
                if take {
                    let taken = next(items.iter().map(String::as_str), &claims);
                    let least = items.iter().map(String::as_str).filter(|item| !claims.contains(item)).min();
                    prop_assert_eq!(taken, least);
                    if let Some(taken) = taken {
                        prop_assert!(claims.insert(taken));
                    }
                } else if let Some(given_back) = claims.iter().nth(which).copied() {
                    claims.remove(given_back);
                }
            }
        }
    }
}
