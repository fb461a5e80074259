//! Pure: The process on this host that each server of the built-in proxy depends on. The proxy's file lists them, so that its
//! guard can take a server out without confd.

use catalog::reach::Place;
use catalog::record::State;
use serde::Serialize;

use super::output::digest;
use super::{Registration, Route};

/// The guard replaces a flag with another of this length.
const FLAG_BYTES: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ServerProcess {
    /// See [`catalog::record::Record::evidence`].
    run: String,
    hostport: String,
    upstream: String,
    /// The id of the route.
    route: String,
    /// Whether it serves the route's login service instead of the route.
    login: bool,
    /// See [`Route::ended_flag`].
    flag: String,
}

impl Route {
    pub(super) fn set_processes<'a>(
        &mut self,
        own: impl Iterator<Item = &'a Registration>,
        logins: impl Iterator<Item = &'a Registration>,
        place: &Place,
    ) {
        let mut found = of(self, own, false, place);
        found.extend(of(self, logins, true, place));
        if found.is_empty() {
            return;
        }
        let runs = Vec::from_iter(found.iter().map(|one| one.run.as_str())).join(" ");
        let flag = digest(&format!("{} {runs}", self.upstream), FLAG_BYTES);
        for one in &mut found {
            one.flag.clone_from(&flag);
        }
        (self.processes, self.ended_flag) = (found, Some(flag));
    }
}

/// The processes of the instances that take requests at their own addresses.
fn of<'a>(
    route: &Route,
    instances: impl Iterator<Item = &'a Registration>,
    login: bool,
    place: &Place,
) -> Vec<ServerProcess> {
    let is_local = |run: &String| {
        // Any writer of the store chooses this text, and it goes into a comment.
        let is_plain = |char: char| char.is_ascii_alphanumeric() || "/:[]-".contains(char);
        run.split('/').next() == Some(&place.boot) && run.chars().all(is_plain)
    };
    instances
        .filter(|one| one.socket.is_none() && one.record.state == State::Up)
        .filter_map(|one| {
            Some(ServerProcess {
                run: one.record.evidence(&place.node).filter(is_local)?,
                hostport: one.hostport(),
                upstream: route.upstream.clone(),
                route: route.id.clone(),
                login,
                flag: String::new(),
            })
        })
        .collect()
}
