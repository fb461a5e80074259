//! Everything a machine answers, as text that two machines can be compared by.

use bytes::Bytes;

use crate::error::Refusal;
use crate::reply::{Event, EventCursor};
use crate::request::{KeyRange, RangeEnd, RangeRequest};
use crate::revision::Revision;
use crate::{AuditStep, Machine};

/// Returns all observable state of a machine.
pub(crate) fn dump(machine: &Machine) -> String {
    let mut out = format!(
        "{} {} {} {:?} {:?} {:?} size {} in use {} keys {}\n",
        machine.applied(),
        machine.revision(),
        machine.compacted(),
        machine.leases(),
        machine.alarms(),
        machine.members(),
        machine.size_bytes(),
        machine.size_in_use_bytes(),
        machine.keys(),
    );
    for lease in machine.leases() {
        out += &format!("{} {:?}\n", lease.id, machine.lease_keys(lease.id));
    }
    let mut machine = machine.clone();
    machine.alarms = Default::default();
    let all = KeyRange {
        start: Bytes::new(),
        end: RangeEnd::Open,
    };
    for revision in machine.compacted().0..=machine.revision().0 {
        let mut request = RangeRequest::latest(all.clone());
        request.revision = Revision(revision);
        out += &format!("{revision} {:?}\n", machine.range(&request));
        out += &format!("{:?}\n", machine.hash_kv(Revision(revision)));
    }
    out += &format!("{:?}\n", events(&machine, machine.compacted().0, i64::MAX));
    out += &format!("{} {:?}\n", machine.metadata_checksum(), audit(&machine));
    out
}

/// All events of a range of revisions; reads them in parts of three, and checks their order.
pub(crate) fn events(machine: &Machine, from: i64, to: i64) -> Result<Vec<Event>, Refusal> {
    let mut all = Vec::new();
    let mut next = Some(EventCursor::start(Revision(from)));
    while let Some(cursor) = next {
        let full = all.len() + 3;
        next = machine.events(cursor, Revision(to), &mut |event| {
            (all.len() < full).then(|| all.push(event)).is_some()
        })?;
    }
    assert!(all.is_sorted_by_key(|event| event.kv.mod_revision));
    Ok(all)
}

/// The sums of an audit of everything, in slices.
pub(crate) fn audit(machine: &Machine) -> Vec<u64> {
    let mut audit = machine.audit_begin(Revision::FIRST, machine.revision());
    loop {
        match machine.audit(&mut audit, 3, 100) {
            AuditStep::InProgress => {}
            AuditStep::Done(sums) => return sums,
            AuditStep::Compacted => panic!("nothing was compacted"),
        }
    }
}
