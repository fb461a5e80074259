//! A large state in little time: every key put, a hundred in one transaction.
//!
//! For cases in which loading is not what is measured.

use bytes::Bytes;
use prost::Message;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};

use super::put::write_digits;
use super::{CaseError, Run, Settings, TXN};
use crate::load::{self, Asker};
use crate::sample::Meter;

/// Puts in one transaction: etcd takes no more than 128 operations unless it is told to.
const PUTS_MAX: u64 = 100;

/// Bytes of one transaction: what a connection can send at once (see `wire`), less what surrounds the values.
const TXN_BYTES_MAX: usize = 50_000;

/// Bytes that a put takes in a transaction beside its key and its value: tags and lengths.
const PUT_BYTES_EXTRA: usize = 20;

/// Puts every key of `settings` so many `times`, unmeasured.
pub(super) fn fill(run: &Run<'_>, settings: &Settings, times: u64) -> Result<(), CaseError> {
    let mut puts = BulkPuts::new(settings, times);
    let mut meter = Meter::idle();
    meter.begin()?;
    // One client on each connection: a transaction takes half of its first window.
    let clients = settings.connections;
    load::exhaust(&run.addresses(), clients, clients, &mut puts, &mut meter)?;
    match meter.finish()?.refusals {
        0 => Ok(()),
        refused => Err(CaseError::Unexpected {
            what: format!("refused {refused} transactions of puts"),
        }),
    }
}

/// The puts of all rounds, in order.
struct BulkPuts {
    value: Bytes,
    key_bytes: usize,
    keys: u64,
    /// Puts done, counted through all rounds.
    done: u64,
    all: u64,
    /// Never more than there are keys: a transaction may put a key only once.
    puts_per_txn: u64,
}

impl BulkPuts {
    fn new(settings: &Settings, times: u64) -> BulkPuts {
        let mut value = vec![0; settings.value_bytes];
        SmallRng::seed_from_u64(settings.value_bytes as u64).fill(&mut value[..]);
        let put_bytes = settings.key_bytes + settings.value_bytes + PUT_BYTES_EXTRA;
        let fitting = (TXN_BYTES_MAX / put_bytes).max(1) as u64;
        BulkPuts {
            value: Bytes::from(value),
            key_bytes: settings.key_bytes,
            keys: settings.keys,
            done: 0,
            all: settings.keys * times,
            puts_per_txn: fitting.min(PUTS_MAX).min(settings.keys),
        }
    }

    fn put(&self, number: u64) -> RequestOp {
        let mut key = vec![0; self.key_bytes];
        write_digits(&mut key, number % self.keys);
        RequestOp {
            request: Some(Request::RequestPut(PutRequest {
                key: Bytes::from(key),
                value: self.value.clone(),
                ..PutRequest::default()
            })),
        }
    }
}

impl Asker for BulkPuts {
    fn ask(&mut self, message: &mut Vec<u8>) -> Option<&'static str> {
        let end = self.all.min(self.done + self.puts_per_txn);
        if self.done == end {
            return None;
        }
        let txn = TxnRequest {
            success: (self.done..end).map(|number| self.put(number)).collect(),
            ..TxnRequest::default()
        };
        self.done = end;
        message.extend_from_slice(&txn.encode_to_vec());
        Some(TXN)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn settings(keys: u64, value_bytes: usize) -> Settings {
        Settings {
            clients: 1,
            connections: 1,
            key_bytes: 8,
            value_bytes,
            keys,
            warm_up_ms: 0,
            measured_ms: 1,
        }
    }

    #[test]
    fn every_key_is_put_so_many_times_and_once_in_a_transaction() {
        for (keys, value_bytes, times) in [(7, 256, 3), (250, 256, 2), (10, 50_000, 1)] {
            let mut puts = BulkPuts::new(&settings(keys, value_bytes), times);
            let mut seen: BTreeMap<Bytes, u64> = BTreeMap::new();
            let mut message = Vec::new();
            while puts.ask(&mut message).is_some() {
                assert!(message.len() < 60_000, "{} bytes", message.len());
                let txn = TxnRequest::decode(&message[..]).unwrap();
                let mut once = BTreeSet::new();
                for operation in txn.success {
                    let Some(Request::RequestPut(put)) = operation.request else {
                        panic!("something else than a put");
                    };
                    assert!(once.insert(put.key.clone()), "{:?} twice", put.key);
                    *seen.entry(put.key).or_default() += 1;
                }
                message.clear();
            }
            assert_eq!(seen.len() as u64, keys);
            assert!(seen.values().all(|count| *count == times), "{seen:?}");
        }
    }
}
