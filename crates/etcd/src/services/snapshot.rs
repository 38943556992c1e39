//! Implements the Maintenance method `Snapshot`, which streams a Quorate backup followed by the
//! padding and SHA-256 checksum that etcd clients require (`docs/design/etcd.md`).

use std::future::poll_fn;

use bytes::Bytes;
use quorate_api::acl::{AclVersion, StoredUser};
use quorate_api::audit::{Category, Outcome, Record};
use quorate_api::{Backup, CommandId, Consistency, OwnedCall, Reply};
use sha2::{Digest as _, Sha256};

use super::internal;
use crate::ETCD_CLUSTER_VERSION;
use crate::call::Call;
use crate::messages::{Empty, SnapshotResponse};
use crate::status::Status;
use crate::wire::CallTransport;

/// etcdctl considers a snapshot complete if its length is a multiple of this size plus a SHA-256.
const SECTOR_BYTES: usize = 512;
/// Many clients refuse messages above 4 MiB.
const BLOB_BYTES_MAX: usize = 256 * 1024;

pub(super) async fn serve(call: &Call, wire: &dyn CallTransport) -> Result<(), Status> {
    let Empty {} = call.request(wire).await?;
    let Backup { mut pieces, .. } = begin(call).await?;
    let (mut digest, mut sent) = (Sha256::new(), 0);
    while let Some(piece) = pieces.recv().await {
        let piece = piece?;
        let hashed = piece.clone();
        digest = call.server.work(true, move || digest.chain_update(hashed)).await;
        sent += piece.len();
        for blob in piece.chunks(BLOB_BYTES_MAX) {
            send(call, wire, piece.slice_ref(blob), false).await?;
        }
    }
    let zeros = vec![0; sent.next_multiple_of(SECTOR_BYTES) - sent];
    let digest = digest.chain_update(&zeros).finalize();
    send(call, wire, [&zeros, &*digest].concat().into(), true).await
}

async fn send(
    call: &Call,
    wire: &dyn CallTransport,
    blob: Bytes,
    is_last: bool,
) -> Result<(), Status> {
    // Time out, because a client that stops reading would keep the frozen state in memory.
    call.in_time(wire, poll_fn(|cx| wire.poll_ready(cx))).await?;
    // The total size is unknown. Report a nonzero remainder, because some clients stop at 0.
    let remaining_bytes = if is_last { 0 } else { Sha256::output_size() as u64 };
    let version = ETCD_CLUSTER_VERSION.to_owned();
    call.send(wire, &SnapshotResponse { header: None, remaining_bytes, blob, version })
}

async fn begin(call: &Call) -> Result<Backup, Status> {
    let server = &call.server;
    // As in etcd, a member without a majority serves its local state: it may be the last survivor.
    let is_led = !server.is_cut_off() && call.catch_up().await.is_ok();
    let consistency = Consistency::Stale { max_staleness: None };
    call.check_admin_or(|known| known.user.may_back_up())?;
    let record = server.audit.begin(|| {
        let record = call.signed(Record::new(Category::Backup, "backup"));
        if is_led { record } else { record.with("stale: no majority") }
    })?;
    let beginning = async {
        let asked = if is_led { Consistency::Linearizable } else { consistency };
        let backup = server.api.back_up(asked).await?;
        let users = server.api.roster().users();
        let may_have_all = |known: &StoredUser| users.as_operator(known).user.may_back_up();
        if call.user()?.1.is_some_and(|known| !may_have_all(&known)) {
            check_only_versioned(call, consistency).await?;
        }
        Ok::<_, Status>(backup)
    };
    let backup = beginning.await;
    record.end(if backup.is_ok() { Outcome::Ok } else { Outcome::Failed });
    if backup.is_ok() && !is_led {
        // etcd's protocol has no field for a warning to the client.
        tracing::warn!(
            applied = server.api.status().applied,
            "serving an etcd snapshot without a majority, so it may lack acknowledged writes; save \
             another one from a member that reaches the leader, if there is one"
        );
    }
    backup
}

/// Fails unless the cluster contains only versioned keys and their users. A backup includes all
/// data, but the role `root` may read only the versioned keys and their users.
async fn check_only_versioned(call: &Call, consistency: Consistency) -> Result<(), Status> {
    let server = &call.server;
    // Order matters: read the status and the users before any `await`, so that they reflect no
    // entry that was applied after the backup's snapshot was taken.
    let (status, users) = (server.api.status(), server.api.roster().users());
    let mut records = users.iter().filter_map(|known| users.record(&known.name));
    let has_others = records.any(|known| !known.user.has_only_versioned_keys());
    // Shard statistics are older than the shards' states in the backup, so any shard counts as
    // data.
    let has_keys = !status.databases.is_empty() || status.has_garbage || !status.shards.is_empty();
    let has_more = has_others || has_keys;
    let counts = OwnedCall { consistency, ..internal(CommandId::FunctionStats, &[b"SCRIPTS"]) };
    match server.execute(AclVersion::TRUSTED, None, &counts).await? {
        Reply::Map(counts) if !has_more && counts.iter().all(|it| it.1 == Reply::Int(0)) => Ok(()),
        // Put the advice in the message, because etcdctl does not show the reason.
        _ => Err(Status::new(
            Status::PERMISSION_DENIED.code,
            "a snapshot would include this cluster's Redis keys, scripts or users, so the role \
             root is not sufficient. Log in as a user created with ACL SETUSER name on >password \
             +sync %R~*; if no user may run that command, run `auth disable` first",
        )),
    }
}
