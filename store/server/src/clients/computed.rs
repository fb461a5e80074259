//! Keys whose values the embedding program computes for each read. Only a read of a single key finds one, after the same
//! checks as for a stored key. Ranges, transactions and watches do not see them.

use store_machine::reply::{KeyValue, RangeReply};
use store_machine::request::RangeRequest;
use store_machine::revision::LeaseId;

use crate::clients::call::Call;
use crate::config::Computed;
use crate::replica::handle::{Consistency, Failure, WithHeader};

pub(crate) async fn read(
    call: &Call,
    computed: &dyn Computed,
    request: RangeRequest,
    consistency: Consistency,
) -> Result<WithHeader<RangeReply>, Failure> {
    let key = request.keys.start.clone();
    // The ordinary read checks the caller's permission.
    let mut reply = call.handle().range(request, consistency).await?;
    if let Some(value) = computed.value(&key).await {
        reply.body.count = 1;
        reply.body.kvs = vec![KeyValue {
            key,
            create_revision: reply.header.revision,
            mod_revision: reply.header.revision,
            version: 1,
            value,
            lease: LeaseId::NONE,
        }];
    }
    Ok(reply)
}
