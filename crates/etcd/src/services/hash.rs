//! Implements the Maintenance methods `Hash` and `HashKV`, which checksum this member's versioned
//! keys at one revision. Checksums are comparable between Quorate members, but not with etcd, which
//! hashes the records of its own database file.

use quorate_api::versioned::{KeyRange, KeyValue, RangeRequest, Refusal, Request as _};
use quorate_api::{Consistency, OwnedCall};
use sha2::{Digest as _, Sha256};

use crate::call::Call;
use crate::messages::{HashRequest, HashResponse};
use crate::status::Status;
use crate::wire::CallTransport;

/// The target size of a page. The first page has one key, and later pages grow up to this size.
const PAGE_BYTES: usize = 1024 * 1024;
const PAGE_KEYS_MAX: i64 = 1024;

pub(super) async fn serve(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let HashRequest { revision } = call.request(wire).await?;
    let server = &call.server;
    call.check_admin()?;
    if revision > server.revision() {
        call.catch_up().await?;
    }
    let present = server.revision();
    let revision = if revision > 0 { revision } else { present };
    let (digest, header) = (digest(call, revision).await?, Some(server.header(present)));
    let compacted = server.api.figures().sum("versioned_compacted_revision").unwrap_or_default();
    let response = HashResponse {
        header,
        hash: digest.first_chunk().copied().map_or(0, u32::from_be_bytes),
        compact_revision: if compacted == 0 { -1 } else { compacted.cast_signed() },
        hash_revision: revision,
    };
    call.send(wire, &response)
}

async fn digest(call: &Call, revision: i64) -> Result<Vec<u8>, Status> {
    let mut page = RangeRequest { limit: 1, revision, ..RangeRequest::new(KeyRange::all()) };
    let (mut digest, consistency) = (Sha256::new(), Consistency::Stale { max_staleness: None });
    loop {
        let reply = call.execute(&OwnedCall { consistency, ..page.call() }).await?;
        let bytes = reply.weight();
        let found = match RangeRequest::parse(reply) {
            Err(Refusal::NoSpace(_)) if page.limit > 1 => {
                page.limit = 1;
                continue;
            }
            found => found?,
        };
        let next = found.kvs.last().filter(|_| found.more).map(|it| [&*it.key, b"\0"].concat());
        digest = call.server.work(true, move || found.kvs.iter().fold(digest, add)).await;
        let Some(next) = next else { return Ok(digest.finalize().to_vec()) };
        page.range.key = next.into();
        let limit = if bytes < PAGE_BYTES { 2 * page.limit } else { page.limit / 2 };
        page.limit = limit.clamp(1, PAGE_KEYS_MAX);
    }
}

fn add(digest: Sha256, kv: &KeyValue) -> Sha256 {
    let lengths = [kv.key.len(), kv.value.len()].map(|length| (length as u64).to_be_bytes());
    let numbers = [kv.create_revision, kv.mod_revision, kv.version, kv.lease].map(i64::to_be_bytes);
    let parts = [lengths.as_flattened(), numbers.as_flattened(), &kv.key, &kv.value];
    parts.into_iter().fold(digest, Sha256::chain_update)
}
