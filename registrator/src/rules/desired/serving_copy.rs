//! [pure] Says which copy of a single service serves while the service has no holder.
//! `draft.rs` keeps every other copy out of traffic until then.

use catalog::record::{Record, State};
use catalog::single::Holder;

use super::Rules;
use crate::rules::check::is_key_of;

impl Rules {
    /// Whether the labelled copy in `place` may get connections. Where no choice can be stored, no new copy does: a choice that
    /// was kept only in memory would give the service to another copy after a restart.
    #[must_use]
    pub fn serves_without_holder(&self, service: &str, place: &Holder) -> bool {
        match self.overrides.reservation(&self.node, service) {
            Some(reserved) => reserved == place,
            None => (self.serving_copies).contains(&(service.to_owned(), place.clone())),
        }
    }

    /// Lets a copy of a single service without a holder go on serving if the `stored` keys have it as up. `--forget-holder`
    /// leaves such keys. Returns whether the rules have changed.
    pub fn adopt_serving_copy<'a>(
        &mut self,
        record: &Record,
        mut stored: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> bool {
        // Only the native layout has keys for instances that are not up.
        let is_up = |value| Record::from_json(value).map_or(true, |one| one.state == State::Up);
        !self.overrides.has_place(&self.node, &record.name)
            && stored
                .any(|(key, value)| is_key_of(key, &record.instance, &record.id) && is_up(value))
            && (self.serving_copies).insert((record.name.clone(), Holder::of(record)))
    }
}
