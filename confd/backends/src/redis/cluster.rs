//! [pure] Parses `CLUSTER NODES` (<https://redis.io/docs/latest/commands/cluster-nodes/>) to find the primaries and to
//! check that they cover all slots. Each node scans only its own slots, so both nodes can miss the keys of a migrating
//! slot.

/// Slots of a cluster (Redis Cluster specification, "Key distribution model").
const SLOTS: usize = 16384;

/// The host and port of each primary with slots. The host is empty for a node that does not know its own address.
pub(super) fn primaries(nodes: &str) -> Vec<(String, u16)> {
    let lines = nodes
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>());
    lines
        .filter(|words| words.len() > 8 && is_primary(words[2]))
        .filter_map(|words| {
            // `ip:port@bus,hostname`
            let address = words[1].split(['@', ',']).next()?;
            let (host, port) = address.rsplit_once(':')?;
            Some((host.to_owned(), port.parse().ok()?))
        })
        .collect()
}

fn is_primary(flags: &str) -> bool {
    flags.split(',').any(|flag| flag == "master")
}

/// The slots of the responding node. Fails if it is not a primary or a slot is migrating.
pub(super) fn own_slots(nodes: &str) -> Result<Vec<String>, String> {
    let lines = nodes
        .lines()
        .map(|line| line.split(' ').collect::<Vec<_>>());
    let mut own = lines.filter(|words| {
        let flags = words.get(2).copied().unwrap_or_default();
        flags.split(',').any(|flag| flag == "myself")
    });
    let words = own
        .next()
        .ok_or("a node is missing from its own CLUSTER NODES output")?;
    if !is_primary(words[2]) {
        return Err("another node takes over as primary".to_owned());
    }
    let slots = words.get(8..).unwrap_or_default();
    match slots.iter().any(|slot| slot.starts_with('[')) {
        true => Err("slots are moving between its nodes".to_owned()),
        false => Ok(slots.iter().map(|slot| (*slot).to_owned()).collect()),
    }
}

/// Checks that the ranges cover every slot.
pub(super) fn check_coverage<'a>(
    slots: impl IntoIterator<Item = &'a String>,
) -> Result<(), String> {
    let mut served = vec![false; SLOTS];
    for slots in slots {
        let (first, last) = slots.split_once('-').unwrap_or((slots, slots));
        let bounds = first.parse::<usize>().ok().zip(last.parse::<usize>().ok());
        let range = bounds.and_then(|(first, last)| served.get_mut(first..=last));
        let range = range.ok_or_else(|| format!("invalid slot range {slots:?}"))?;
        range.fill(true);
    }
    match served.iter().filter(|served| !**served).count() {
        0 => Ok(()),
        missing => Err(format!(
            "{missing} of its {SLOTS} slots have no reachable node"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Output of Redis 7.0 with a migrating slot.
    const NODES: &str = "\
a1 127.0.0.1:7001@17001,one.example myself,master - 0 0 1 connected 0-8191 [8000->-b2]
b2 127.0.0.1:7002@17002 master - 0 1700000000000 2 connected 8192-16382 16383
c3 127.0.0.1:7003@17003 slave a1 0 1700000000000 1 connected
d4 127.0.0.1:7004@17004 master - 0 1700000000000 3 connected
";

    #[test]
    fn nodes_with_slots_are_read() {
        let found = primaries(NODES);
        let wanted = [7001, 7002].map(|port| ("127.0.0.1".to_owned(), port));
        assert_eq!(found, wanted);
        let alone = "a1 :7001@17001 myself,master - 0 0 0 connected 0-16383";
        assert_eq!(primaries(alone), [(String::new(), 7001)]);
    }

    #[test]
    fn own_slots_fails_during_slot_migration_or_failover() {
        assert!(own_slots(NODES).unwrap_err().contains("moving"));
        let stable = NODES.replace(" [8000->-b2]", "");
        assert_eq!(own_slots(&stable).unwrap(), ["0-8191"]);
        let demoted = stable.replace("myself,master", "myself,slave");
        assert!(own_slots(&demoted).unwrap_err().contains("takes over"));
        assert!(own_slots("").is_err());
    }

    #[test]
    fn every_slot_is_needed() {
        for (slots, is_whole) in [
            (&["0-16383"][..], true),
            (&["0-8191", "8192-16382", "16383"], true),
            (&["0-8191"], false),
            (&["0-16384"], false),
            (&["5-1"], false),
            (&["x"], false),
            (&[], false),
        ] {
            let slots: Vec<String> = slots.iter().map(|slots| (*slots).to_owned()).collect();
            assert_eq!(check_coverage(&slots).is_ok(), is_whole, "{slots:?}");
        }
    }
}
