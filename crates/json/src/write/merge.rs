//! Applies merge patches (RFC 7396) during a rewrite.
//!
//! With nested matches, a value receives the whole patch and also parts of the patch from matching
//! ancestors. These patches are applied in one pass, so no intermediate document is allocated.

use std::collections::BTreeMap;

use super::edit::{Edit, NewValue};
use super::rewrite::Rewriter;
use crate::encoder::Container;
use crate::error::Error;
use crate::format;
use crate::value::{Kind, Value};

/// The position of a member that one patch deletes and a later patch of the same command adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberOrder {
    /// The member is appended, as if each patch had been a separate command.
    Sequential,
    /// The member stays where the document or a patch first names it. Cluster format 5 requires
    /// this order.
    FirstMention,
}

/// The patches for one member of an object.
#[derive(Default)]
struct MemberPatches<'a> {
    /// The patches that determine the member's value.
    effective: Vec<Value<'a>>,
    /// The number of earlier patches that a deletion has cancelled, including that deletion.
    cancelled: usize,
}

impl Rewriter<'_> {
    /// Encodes `original` with patches applied: first the command's patch, if the path matches
    /// `original`, and then the patches `inherited` from matching ancestors.
    pub(super) fn merge(
        &mut self,
        mut original: Option<Value<'_>>,
        inherited: &[Value<'_>],
        order: MemberOrder,
    ) -> Result<(), Error> {
        let mut patches = Vec::new();
        if let Some(original) = original {
            if let Some(&Edit::Merge(patch, _)) = self.edits.of(original) {
                patches.push(patch);
            } else if inherited.is_empty() {
                return self.value(original);
            }
        }
        patches.extend_from_slice(inherited);
        // A patch that is not an object replaces the value, and so cancels all earlier patches.
        if let Some(index) = patches.iter().rposition(|patch| patch.kind() != Kind::Object) {
            let later = patches.split_off(index + 1);
            if later.is_empty() {
                let replacement = NewValue::new(patches.remove(index), self.budget)?;
                return self.argument(&replacement);
            }
            original = None;
            patches = later;
        }
        self.merge_objects(original, &patches, order)
    }

    /// Keeps existing members in their order, and appends new members in the order of the patches.
    fn merge_objects(
        &mut self,
        original: Option<Value<'_>>,
        patches: &[Value<'_>],
        order: MemberOrder,
    ) -> Result<(), Error> {
        let mut pending: BTreeMap<&[u8], MemberPatches<'_>> = BTreeMap::new();
        for (name, patch) in members(patches) {
            self.charge_lookup(name)?;
            let member = pending.entry(name).or_default();
            member.effective.push(patch);
            if order == MemberOrder::Sequential && patch.kind() == Kind::Null {
                member.cancelled += std::mem::take(&mut member.effective).len();
            }
        }
        let mut object = self.encoder.open(format::OBJECT)?;
        for (name, value) in members(original.as_slice()) {
            self.charge_lookup(name)?;
            let is_deleted = pending.get(name).is_some_and(|member| member.cancelled > 0);
            if !is_deleted {
                let patches = pending.remove(name).unwrap_or_default().effective;
                self.merge_member(&mut object, name, Some(value), &patches, order)?;
            }
        }
        for (name, _) in members(patches) {
            self.charge_lookup(name)?;
            if let Some(member) = pending.get_mut(name).filter(|member| member.cancelled > 0) {
                member.cancelled -= 1;
            } else if let Some(member) = pending.remove(name) {
                self.merge_member(&mut object, name, None, &member.effective, order)?;
            }
        }
        self.encoder.close(&object);
        Ok(())
    }

    fn merge_member(
        &mut self,
        object: &mut Container,
        name: &[u8],
        original: Option<Value<'_>>,
        patches: &[Value<'_>],
        order: MemberOrder,
    ) -> Result<(), Error> {
        let is_deleted = patches.last().is_some_and(|patch| patch.kind() == Kind::Null);
        if is_deleted {
            return Ok(());
        }
        object.count += 1;
        self.encoder.string(name)?;
        self.merge(original, patches, order)
    }

    fn charge_lookup(&mut self, name: &[u8]) -> Result<(), Error> {
        self.budget.charge_slow_steps(1)?;
        self.budget.charge_bytes(name.len())
    }
}

/// Returns the members of all objects among `values`.
fn members<'a>(values: &[Value<'a>]) -> impl Iterator<Item = (&'a [u8], Value<'a>)> {
    values.iter().filter_map(|value| value.as_object().ok()).flatten()
}
