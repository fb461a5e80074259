//! The start condition of a queue. Once met, it stays met until a new condition is set.
//! Its text form is the value of the queue's `condition` key.

use std::fmt;
use std::str::FromStr;

use crate::recipes::rules::name::{Name, NameError};

/// The condition that must be met before any item is taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// The queue has at least this many items. Never 0.
    Count(u64),
    /// The queue has an item with this name.
    Item(Name),
    /// A client runs `queue start`.
    Manual,
}

impl Condition {
    /// Evaluates the condition on the item names (`None` for unnamed items). Always false for a manual start.
    pub(crate) fn is_fulfilled<'a>(
        &self,
        items: impl IntoIterator<Item = Option<&'a str>>,
    ) -> bool {
        let mut items = items.into_iter();
        match self {
            Self::Count(required) => items.count() as u64 >= *required,
            Self::Item(required) => items.any(|name| name == Some(required.as_str())),
            Self::Manual => false,
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(required) => write!(formatter, "count={required}"),
            Self::Item(name) => write!(formatter, "item={name}"),
            Self::Manual => formatter.write_str("told"),
        }
    }
}

impl FromStr for Condition {
    type Err = ConditionError;

    fn from_str(text: &str) -> Result<Self, ConditionError> {
        match text.split_once('=') {
            None if text == "told" => Ok(Self::Manual),
            Some(("count", count)) => match count.parse() {
                Ok(count) if count > 0 => Ok(Self::Count(count)),
                _ => Err(ConditionError::Count(count.to_owned())),
            },
            Some(("item", name)) => Ok(Self::Item(name.parse().map_err(ConditionError::Item)?)),
            _ => Err(ConditionError::Unknown(text.chars().take(80).collect())),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConditionError {
    #[error("unknown condition {0:?}: expected count=N, item=NAME or told")]
    Unknown(String),
    #[error("condition count={0:?} is not a number above 0")]
    Count(String),
    #[error("condition item=NAME: {0}")]
    Item(#[source] NameError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_parsed_and_evaluated() {
        let items = [None, Some("go"), None];
        for (text, items, wanted) in [
            ("count=3", &items[..], true),
            ("count=4", &items, false),
            ("count=1", &[], false),
            ("item=go", &items, true),
            ("item=g", &items, false),
            ("item=go", &items[..1], false),
            ("told", &items, false),
        ] {
            let condition: Condition = text.parse().unwrap();
            assert_eq!(condition.to_string(), text);
            assert_eq!(
                condition.is_fulfilled(items.iter().copied()),
                wanted,
                "{text}"
            );
        }
        for text in [
            "", "count", "count=0", "count=-1", "item=", "item=a/b", "tell", "told=1",
        ] {
            assert!(text.parse::<Condition>().is_err(), "{text:?}");
        }
    }
}
