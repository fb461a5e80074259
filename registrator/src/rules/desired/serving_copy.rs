//! [pure] Recognises the copy of a single service that served before the service had a holder.
//! `draft.rs` keeps every other copy out of traffic until then.

use catalog::record::{Record, State};
use catalog::single::Holder;

use super::Rules;
use crate::rules::check::is_key_of;

impl Rules {
    /// Lets a copy of a single service without a holder go on serving if the `stored` keys have it as up. A release that
    /// ignores the label leaves such keys, and so does `--forget-holder`. Returns whether the rules have changed.
    pub fn adopt_serving_copy<'a>(
        &mut self,
        record: &Record,
        mut stored: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> bool {
        // Only the native layout has keys for instances that are not up.
        let is_up = |value| Record::from_json(value).map_or(true, |one| one.state == State::Up);
        !self.overrides.holders.contains_key(&record.name)
            && stored
                .any(|(key, value)| is_key_of(key, &record.instance, &record.id) && is_up(value))
            && (self.serving_copies).insert((record.name.clone(), Holder::of(record)))
    }
}
