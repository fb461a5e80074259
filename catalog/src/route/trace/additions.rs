//! The step of `explain` for the files of `--proxy-include` that apply to a route.

use super::Trace;
use crate::agent::{Addition, FrontEnd};
use crate::route::{Route, covers};

impl Trace {
    pub(super) fn additions(&mut self, front_end: &FrontEnd, route: &Route) -> Option<()> {
        let (name, mut used) = (&front_end.name, Vec::new());
        let all = front_end.proxy.additions.iter();
        for (file, one) in all.filter(|(_, one)| covers(&one.host, &route.host)) {
            match (one.message(file), &one.content) {
                (None, _) => used.push(file.as_str()),
                (Some(text), Some(_)) => self.note("additions", format!("{name}: {text}")),
                (Some(text), None) => {
                    return self.fail("additions", format!("{name}: {text}"), Addition::HINT);
                }
            }
        }
        if !used.is_empty() {
            self.pass("additions", format!("{name} adds {}", used.join(", ")));
        }
        Some(())
    }
}
