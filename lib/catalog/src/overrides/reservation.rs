//! A registrator that may not store the holder of a single service stores a reservation: the same place, in an override of its
//! own host. Voters let a worker write those.
//!
//! A reservation binds only copies with the label, so it takes no service from a host that has not asked for a holder.

use super::{Override, Target};
use crate::single::Holder;

/// Has all reservations, among other overrides.
pub const PREFIX: &str = "/muster/overrides/container/";

/// The keys of the reservations that a host has written begin with this.
#[must_use]
pub fn prefix_of(node: &str) -> String {
    target(node, "").key()
}

/// No container's name has a colon.
#[must_use]
pub fn target(node: &str, service: &str) -> Target {
    Target::Container {
        node: node.to_owned(),
        name: format!("single:{service}"),
    }
}

#[must_use]
pub fn value(place: &Holder) -> String {
    let value = Override {
        reserved_for: Some(place.clone()),
        ..Override::default()
    };
    value.to_json()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    /// The host that wrote it.
    pub node: String,
    pub service: String,
    pub place: Holder,
}

#[must_use]
pub fn parse(key: &[u8], value: &[u8]) -> Option<Reservation> {
    let key = str::from_utf8(key).ok()?;
    let (node, _) = key.strip_prefix(PREFIX)?.split_once('/')?;
    Some(Reservation {
        node: node.to_owned(),
        service: key.strip_prefix(&prefix_of(node))?.to_owned(),
        place: serde_json::from_slice::<Override>(value)
            .ok()?
            .reserved_for?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_of_version_0_4_is_read() {
        let key = b"/muster/overrides/container/w/single:db";
        let stored = br#"{"reserved_for":{"host":"h1","project":"shop","service":"db"}}"#;
        let place = Holder::new("h1", Some(("shop", "db")), None);
        assert_eq!(value(&place).as_bytes(), stored);
        let (node, service) = ("w".to_owned(), "db".to_owned());
        assert_eq!(
            parse(key, stored),
            Some(Reservation {
                node,
                service,
                place
            })
        );
        assert_eq!(parse(b"/muster/overrides/container/w/db", stored), None);
    }
}
