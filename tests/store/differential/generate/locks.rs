//! Steps on locks and elections. Each lease has a lock and an election of its own: a caller that had to wait for another would wait
//! for as long as the sequence, or as it takes one of the servers. Callers compete only in a contest, which is one step.

use rand::RngExt as _;
use store_proto::{v3electionpb as election, v3lockpb as lock};

use super::{Generator, LEASES, NO_LEASE};
use crate::store::differential::contest::{Contest, Move};
use crate::store::differential::operation::{Act, ELECTED};

/// Of the steps here; each takes as long as ten others.
const CONTESTS_PERCENT: u32 = 12;
/// Moves of a contest.
const MOVES: std::ops::Range<usize> = 4..14;

impl Generator {
    /// Several callers that compete for the same lock or election.
    fn contest(&mut self) -> Act {
        let elects = self.odds(60);
        let mut moves = Vec::new();
        for _ in 0..self.rng.random_range(MOVES) {
            let joined = moves
                .iter()
                .filter(|step| matches!(step, Move::Join { .. }));
            let joined = joined.count();
            let place = self.rng.random_range(0..joined.max(1));
            let over_json = self.odds(40);
            moves.push(match self.rng.random_range(0..100) {
                0..40 => Move::Join { over_json },
                40..60 => Move::Release(place),
                60..70 => Move::Expire(place),
                70..80 => Move::HangUp(place),
                80..90 => Move::Proclaim,
                _ => Move::Observe { over_json },
            });
        }
        Act::Contest(Contest {
            name: if elects {
                "contest/lead"
            } else {
                "contest/lock"
            },
            elects,
            leases: self.rng.random_range(1..1 << 40) << 8,
            moves,
        })
    }

    pub(super) fn turn(&mut self) -> Act {
        if self.odds(CONTESTS_PERCENT) {
            return self.contest();
        }
        let place = self.rng.random_range(0..LEASES.len());
        let lease = if self.odds(8) {
            NO_LEASE
        } else {
            LEASES[place]
        };
        let name = format!("turn/{place}");
        let value = self.pick(&["", "v1", "v2"]).into();
        let key = if self.odds(10) {
            self.key()
        } else {
            // As Go writes it: with a sign.
            let sign = if lease < 0 { "-" } else { "" };
            format!("{name}/{sign}{:x}", lease.unsigned_abs()).into_bytes()
        };
        let leader = (!self.odds(4)).then(|| election::LeaderKey {
            name: name.clone().into(),
            key: key.clone().into(),
            rev: self.pick(&[ELECTED, ELECTED, ELECTED, 0, 2]),
            lease,
        });
        match self.rng.random_range(0..100) {
            0..25 => Act::Lock(lock::LockRequest {
                name: name.into(),
                lease,
            }),
            25..40 => Act::Unlock(lock::UnlockRequest { key: key.into() }),
            40..60 => Act::Campaign(election::CampaignRequest {
                name: name.into(),
                lease,
                value,
            }),
            60..75 => Act::Proclaim(election::ProclaimRequest { leader, value }),
            75..88 => Act::Leader(election::LeaderRequest { name: name.into() }),
            _ => Act::Resign(election::ResignRequest { leader }),
        }
    }
}
