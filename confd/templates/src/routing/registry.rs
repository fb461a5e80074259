//! Pure: The records that routes are built from, their table of routes, and what is known of their hosts.

use std::collections::BTreeMap;

use catalog::record::Record;
use catalog::table::Table;

use super::Registration;

/// The table of hosts of a fleet.
pub trait Hosts {
    /// Whether this host may connect to the record's address.
    fn may_connect(&self, record: &Record) -> bool;

    /// Whether the record's host may speak only for itself.
    fn is_confined(&self, record: &Record) -> bool;
}

pub struct Registry<'a> {
    pub(crate) registrations: &'a [Registration],
    /// The records of `registrations`.
    pub records: Vec<&'a Record>,
    /// Refers to the same records.
    pub table: &'a Table<'a>,
    /// `None` outside a fleet.
    pub hosts: Option<&'a dyn Hosts>,
    positions: BTreeMap<*const Record, usize>,
}

impl<'a> Registry<'a> {
    pub(crate) fn new(
        registrations: &'a [Registration],
        table: &'a Table<'a>,
        hosts: Option<&'a dyn Hosts>,
    ) -> Self {
        let records = Vec::from_iter(registrations.iter().map(|one| &*one.record));
        let addresses = records.iter().map(|one| std::ptr::from_ref(*one));
        Self {
            registrations,
            positions: addresses.zip(0..).collect(),
            records,
            table,
            hosts,
        }
    }

    /// The position in `registrations` of a record that the table refers to.
    pub(super) fn position(&self, record: &Record) -> Option<usize> {
        self.positions.get(&std::ptr::from_ref(record)).copied()
    }

    pub(super) fn registration(&self, record: &Record) -> Option<&'a Registration> {
        Some(&self.registrations[self.position(record)?])
    }
}
