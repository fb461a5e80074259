//! [pure] Finds the stored keys that would stay inside a file's lists. Positions are keys, so without this a shorter list
//! would keep its old end, and an element would keep the fields of the one that had its position before.

use agent::Failure;

use super::input::File;

impl File {
    /// Splits off the stored keys that the file lacks: those in elements of its lists, and the others.
    pub(crate) fn lacks(&self, stored: Vec<String>) -> (Vec<String>, Vec<String>) {
        let lacking = stored.into_iter();
        let lacking = lacking.filter(|key| !self.wanted.contains_key(key));
        lacking.partition(|key| self.list_of(key).is_some())
    }

    /// Fails if there are such keys in lists.
    pub(crate) fn refuse(&self, surplus: &[String]) -> Result<(), Failure> {
        let Some(first) = surplus.first() else {
            return Ok(());
        };
        let list = self.list_of(first).unwrap_or_default();
        let text = format!(
            "the stored list {list} would not become the file's: {} key(s) would stay, such as {first}",
            surplus.len()
        );
        Err(Failure::new(text).hint(
            "no key was changed; if the file is complete, pass --prune-lists to delete those keys in the same change",
        ))
    }

    /// The outermost list in which `key` is an element, or a part of one.
    fn list_of<'a>(&self, key: &'a str) -> Option<&'a str> {
        key.match_indices('/').find_map(|(at, _)| {
            let name = key[at + 1..].split('/').next()?;
            let is_position = name.parse::<usize>().is_ok_and(|at| at.to_string() == name);
            (is_position && self.lists.contains(&key[..at])).then_some(&key[..at])
        })
    }
}
