//! Encodes the member policy for the log, the member table and peer messages.

use std::time::Duration;

use quorate_api::MemberPolicy;
use quorate_consensus::codec::{DecodeError, WireReader, put_bytes, put_varint};

/// The first cluster format that supports zones and member policies.
pub const POLICY_FORMAT: u64 = 4;

/// Appends the encoding of an optional member policy to `out`.
pub fn put_policy(out: &mut Vec<u8>, policy: Option<&MemberPolicy>) {
    out.push(u8::from(policy.is_some()));
    let Some(policy) = policy else { return };
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    put_varint(out, policy.voters as u64);
    put_varint(out, ms(policy.replace_after));
    put_varint(out, policy.forget_after.map_or(0, ms));
    put_bytes(out, policy.lead_in.as_deref().unwrap_or_default().as_bytes());
    put_varint(out, policy.vote_in.len() as u64);
    policy.vote_in.iter().for_each(|zone| put_bytes(out, zone.as_bytes()));
}

/// Reads what [`put_policy`] wrote.
pub fn read_policy(reader: &mut WireReader) -> Result<Option<MemberPolicy>, DecodeError> {
    if !reader.bool()? {
        return Ok(None);
    }
    Ok(Some(MemberPolicy {
        voters: usize::try_from(reader.varint()?).map_err(|_| DecodeError::Range)?,
        replace_after: Duration::from_millis(reader.varint()?),
        forget_after: Some(Duration::from_millis(reader.varint()?)).filter(|it| !it.is_zero()),
        lead_in: Some(reader.text()?).filter(|zone| !zone.is_empty()),
        vote_in: (0..reader.count(1)?).map(|_| reader.text()).collect::<Result<_, _>>()?,
    }))
}
