//! Disk space and faults: admitted appends always fit; a full disk harms nothing; a failed write or sync ends it.

mod model;

use std::io::ErrorKind;

use model::{IDENTITY, Model, config, entry, open, try_open};
use store_wal::sim::{Operation, SimDisk, Tear};
use store_wal::{
    Disk, DiskFile, ENTRY_BYTES_MAX, RealDisk, Record, Vote, Wal, WalConfig, WalError,
};

/// Small deterministic numbers.
fn below(state: &mut u64, bound: u64) -> u64 {
    *state = state
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1_442_695_040_888_963_407);
    (*state >> 33) % bound
}

fn bytes(record: &Record) -> u64 {
    match record {
        Record::Entry(entry) => entry.body.len() as u64 + ENTRY_BYTES_MAX,
        Record::Vote(_) => 0,
    }
}

/// A server that keeps the rule: it admits while there is a spare segment and the admitted but unappended bytes stay below the
/// bound, and asks for the spare when it has none. The disk fills up and empties as it goes.
#[test]
fn admitted_appends_never_fail_for_lack_of_space() {
    let (mut refused, mut rotations) = (0, 0);
    for seed in 0..200_u64 {
        let mut rng = seed;
        let disk = SimDisk::new();
        let (mut wal, _) = open(&disk);
        let (mut next, mut admitted, mut admitted_bytes) = (1, Vec::new(), 0);
        for _ in 0..120 {
            // As last seen; the log may have used the spare up since.
            let seen = wal.has_reserve();
            for _ in 0..below(&mut rng, 4) {
                let record = entry(next, 1, below(&mut rng, 900) as usize);
                if seen && admitted_bytes + bytes(&record) <= wal.reserve_bytes() {
                    admitted_bytes += bytes(&record);
                    admitted.push(record);
                    next += 1;
                }
            }
            match below(&mut rng, 6) {
                0 => disk.set_free_bytes(Some(below(&mut rng, 6000))),
                1 => disk.set_free_bytes(None),
                2 => match wal.prepare_reserve() {
                    Ok(_) => {}
                    Err(WalError::NoSpace { .. }) => refused += 1,
                    Err(error) => panic!("seed {seed}: {error}"),
                },
                _ => {
                    let count = below(&mut rng, admitted.len() as u64 + 1) as usize;
                    let batch: Vec<_> = admitted.drain(..count).collect();
                    let before = wal.segments();
                    wal.append(&batch)
                        .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
                    wal.sync().expect("a sync");
                    rotations += wal.segments() - before;
                    admitted_bytes -= batch.iter().map(bytes).sum::<u64>();
                }
            }
        }
    }
    assert!(
        refused > 100 && rotations > 500,
        "{refused} refusals, {rotations} rotations"
    );
}

#[test]
fn a_full_disk_refuses_appends_and_damages_nothing() {
    let disk = SimDisk::new();
    let (mut wal, _) = open(&disk);
    let mut model = Model::default();
    disk.set_free_bytes(Some(1000));
    let mut index = 0;
    let error = loop {
        let records = [entry(index + 1, 1, 700)];
        match wal.append(&records) {
            Ok(()) => {
                index += 1;
                model.append(&records);
            }
            Err(error) => break error,
        }
    };
    assert!(
        matches!(error, WalError::NoSpace { .. }) && !error.is_fatal() && error.hint().is_some(),
        "{error}"
    );
    assert!(matches!(
        wal.prepare_reserve(),
        Err(WalError::NoSpace { .. })
    ));
    let mut writer = wal
        .snapshot_begin(2, 1, b"meta 2")
        .expect("space for the head");
    assert!(matches!(
        writer.write(&[0; 5000]),
        Err(WalError::NoSpace { .. })
    ));
    drop(writer);
    assert!(
        !disk
            .files()
            .iter()
            .any(|path| path.extension().is_some_and(|e| e == "new"))
    );
    // A vote still fits, earlier appends can be synced, and reads still work.
    let vote = [Record::Vote(Vote {
        term: 1,
        vote: 2,
        commit: index,
    })];
    wal.append(&vote).expect("space for a vote");
    model.append(&vote);
    wal.sync().expect("a sync");
    let (_, recovered) = open(&disk.after_power_cut(Tear::Lose, 0));
    assert_eq!(Model::of(recovered), model);
    // Space is freed, and appends work again.
    disk.set_free_bytes(None);
    while !wal.prepare_reserve().expect("disk space") {}
    let records = [entry(index + 1, 1, 700)];
    wal.append(&records).expect("disk space");
    model.append(&records);
    wal.close().expect("a clean end");
    let (_, recovered) = open(&disk);
    assert_eq!(Model::of(recovered), model);
}

#[test]
fn a_full_disk_does_not_keep_a_log_from_opening() {
    let disk = SimDisk::new();
    let (mut wal, _) = open(&disk);
    wal.append(&[entry(1, 1, 1500), entry(2, 1, 1500)])
        .expect("disk space");
    let image = disk.after_power_cut(Tear::Keep, 0);
    // Torn, so that there is something to repair.
    image.damage("/data/0000000000000001.wal".as_ref(), |bytes| {
        bytes[2000] ^= 1;
    });
    image.set_free_bytes(Some(0));
    let (_, recovered) = open(&image);
    assert!(recovered.torn_tail.is_some() && recovered.entries.is_empty());
}

/// A segment is used before all of it is zeros; they are written ahead of the appends.
#[test]
fn a_log_is_used_while_its_zeros_are_written() {
    let settings = || WalConfig {
        segment_bytes: 3 << 20,
        ..config()
    };
    let disk = SimDisk::new();
    let open = |disk: &SimDisk| Wal::open(disk.clone(), settings(), IDENTITY).expect("a log");
    let (mut wal, recovered) = open(&disk);
    assert!(recovered.fresh && !wal.has_reserve());
    let mut model = Model::default();
    let (mut index, mut slices) = (0, 0);
    // Over to the second segment, which was the spare.
    while wal.segments() < 2 {
        let records = [entry(index + 1, 1, 100_000), entry(index + 2, 1, 7)];
        index += 2;
        wal.append(&records).expect("disk space");
        model.append(&records);
        while !wal.prepare_reserve().expect("disk space") {
            slices += 1;
        }
        wal.sync().expect("a sync");
        let image = disk.after_power_cut(Tear::Lose, slices);
        let (_, recovered) = open(&image);
        assert_eq!(
            (recovered.torn_tail.is_some(), Model::of(recovered)),
            (false, model.clone())
        );
    }
    assert!(slices >= 3, "{slices}");
    wal.close().expect("a clean end");
    assert_eq!(Model::of(open(&disk).1), model);
}

/// On a real disk, a small log takes the space of two segments and writes little of it, before and after it is opened again.
#[test]
fn a_small_log_writes_little() {
    let folder = tempfile::tempdir().expect("a folder");
    let settings = || WalConfig::new(folder.path());
    let written = |name: &str| {
        let file = RealDisk.open(&folder.path().join(name)).expect("a file");
        assert_eq!(file.bytes().expect("its length"), settings().segment_bytes);
        file.written_to(0).expect("its extent")
    };
    for round in 0..2 {
        let (mut wal, _) = Wal::open(RealDisk, settings(), IDENTITY).expect("a log");
        while !wal.prepare_reserve().expect("disk space") {}
        wal.append(&[entry(round + 1, 1, 1000)])
            .expect("disk space");
        while !wal.prepare_reserve().expect("disk space") {}
        wal.close().expect("a clean end");
        for name in ["0000000000000001.wal", "reserve.wal"] {
            let bytes = written(name);
            assert!((1 << 20..=4 << 20).contains(&bytes), "{name}: {bytes}");
        }
    }
}

#[test]
fn an_append_that_no_segment_can_hold_is_refused() {
    let (mut wal, _) = open(&SimDisk::new());
    let error = wal.append(&[entry(1, 1, 4096)]).expect_err("too large");
    assert!(
        matches!(error, WalError::TooLarge { .. }) && !error.is_fatal(),
        "{error}"
    );
    let fits = wal.reserve_bytes() - ENTRY_BYTES_MAX;
    wal.append(&[entry(1, 1, fits as usize)])
        .expect("the largest that fits");
}

/// "fsyncgate": after a failed sync, a second one may succeed without having written anything.
#[test]
fn after_a_failed_write_or_sync_everything_is_refused() {
    for operation in [Operation::Write, Operation::Sync] {
        let disk = SimDisk::new();
        let (mut wal, _) = open(&disk);
        wal.append(&[entry(1, 1, 10)]).expect("disk space");
        wal.sync().expect("a sync");
        disk.fail(operation, 1, ErrorKind::Other);
        let failed = wal.append(&[entry(2, 1, 10)]).and_then(|()| wal.sync());
        let error = failed.expect_err("the fault");
        assert!(
            matches!(error, WalError::Io { .. }) && error.is_fatal(),
            "{error}"
        );
        assert!(matches!(
            wal.append(&[entry(3, 1, 10)]),
            Err(WalError::Poisoned)
        ));
        assert!(matches!(wal.sync(), Err(WalError::Poisoned)));
        assert!(matches!(wal.prepare_reserve(), Err(WalError::Poisoned)));
        assert!(matches!(wal.purge(1), Err(WalError::Poisoned)));
        assert!(
            wal.snapshot_begin(1, 1, b"")
                .is_err_and(|error| error.is_fatal())
        );
        assert!(wal.close().is_err_and(|error| error.is_fatal()));
        let (_, recovered) = open(&disk.after_power_cut(Tear::Lose, 0));
        assert_eq!(recovered.entries.len(), 1);
    }
}

/// After any failure at any time, the log refuses further operations and keeps everything synced before.
#[test]
fn a_fault_anywhere_loses_nothing_that_was_synced() {
    let work = |wal: &mut Wal<SimDisk>, synced: &mut u64| -> Result<(), WalError> {
        for index in 1..=12 {
            wal.append(&[entry(index, 1, 800)])?;
            wal.sync()?;
            *synced = index;
            if index % 5 == 0 {
                let mut writer =
                    wal.snapshot_begin(index - 2, 1, format!("meta {}", index - 2).as_bytes())?;
                writer.write(&[1; 900])?;
                wal.snapshot_finish(writer)?;
                wal.purge(index - 2)?;
            }
            wal.prepare_reserve()?;
        }
        Ok(())
    };
    let mut failures = 0;
    for operation in [
        Operation::Write,
        Operation::Sync,
        Operation::Preallocate,
        Operation::SyncDir,
        Operation::Rename,
        Operation::Create,
        Operation::Remove,
    ] {
        for nth in 1..60 {
            for kind in [ErrorKind::Other, ErrorKind::StorageFull] {
                let disk = SimDisk::new();
                let (mut wal, _) = open(&disk);
                let mut synced = 0;
                disk.fail(operation, nth, kind);
                failures += usize::from(work(&mut wal, &mut synced).is_err());
                let context = format!("{operation:?} {nth} {kind:?}");
                for (tear, seed) in [
                    (Tear::Lose, 0),
                    (Tear::Keep, 0),
                    (Tear::Sectors, 1),
                    (Tear::Sectors, 2),
                ] {
                    let image = disk.after_power_cut(tear, seed);
                    let (_, recovered) =
                        try_open(&image).unwrap_or_else(|e| panic!("{context} {tear:?}: {e}"));
                    let last = recovered.entries.last().map_or(0, |e| e.index);
                    let last = last.max(recovered.snapshot.map_or(0, |s| s.index));
                    assert!(last >= synced, "{context} {tear:?}: {last} of {synced}");
                }
            }
        }
    }
    assert!(failures > 100, "{failures}");
}
