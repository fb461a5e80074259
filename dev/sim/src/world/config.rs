//! The configuration of a simulated member.

use store_machine::Limits;
use store_member::Config;
use store_member::response::MemberInfo;

use crate::bugs::Bug;
use crate::world::World;

impl World {
    /// The shared configuration, plus this member's own settings.
    pub(super) fn config_of(&self, id: u64) -> Config {
        let defaults = Config::new(7, id, 0);
        let config = Config {
            members: vec![World::named(id)],
            snapshot_count: self.plan.snapshot_count,
            catch_up_entries: self.plan.catch_up_entries,
            progress_ms: 3_000,
            snapshot_part_bytes: self.plan.snapshot_part_bytes,
            step_keys: self.plan.step_keys,
            // More membership changes overlap with faults if they need not wait for stable connections.
            stable_elections: 0,
            admission_check: self.bug != Some(Bug::WipedComesBack),
            limits: Limits {
                quota_bytes: u64::MAX,
            },
            ..defaults
        };
        if !self.fleet.exists() {
            return config;
        }
        Config {
            learners_checked: false,
            learners_max: 8,
            stable_elections: defaults.stable_elections,
            ..config
        }
    }

    pub(super) fn named(id: u64) -> MemberInfo {
        MemberInfo {
            id,
            name: format!("m{id}"),
            peer_urls: vec![format!("p{id}")],
            client_urls: vec![format!("c{id}")],
            learner: false,
        }
    }
}
