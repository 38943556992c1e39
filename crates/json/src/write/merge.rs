//! Applies merge patches (RFC 7396) during a rewrite.
//!
//! With nested matches, a value receives the whole patch and also parts of the patch from matching
//! ancestors. These patches are applied in one pass, so no intermediate document is allocated.

use std::collections::BTreeMap;

use super::edit::{Argument, Edit};
use super::rewrite::Rewriter;
use crate::encoder::Container;
use crate::error::Error;
use crate::format;
use crate::value::{Kind, Value};

impl Rewriter<'_> {
    /// Encodes `original` after its own patch, if it is a match, and then the `inherited` patches.
    pub(super) fn merge(
        &mut self,
        mut original: Option<Value<'_>>,
        inherited: &[Value<'_>],
    ) -> Result<(), Error> {
        let mut patches = Vec::new();
        if let Some(original) = original {
            if let Some(&Edit::Merge(patch)) = self.edits.of(original) {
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
                let replacement = Argument::new(patches.remove(index), self.budget)?;
                return self.argument(&replacement);
            }
            original = None;
            patches = later;
        }
        self.merge_objects(original, &patches)
    }

    /// Keeps existing members in their order, and appends new members in the order of the patches.
    fn merge_objects(
        &mut self,
        original: Option<Value<'_>>,
        patches: &[Value<'_>],
    ) -> Result<(), Error> {
        let mut pending: BTreeMap<&[u8], Vec<Value<'_>>> = BTreeMap::new();
        for (name, patch) in members(patches) {
            self.charge_lookup(name)?;
            pending.entry(name).or_default().push(patch);
        }
        let mut object = self.encoder.open(format::OBJECT)?;
        for (name, value) in members(original.as_slice()) {
            self.charge_lookup(name)?;
            let patches = pending.remove(name).unwrap_or_default();
            self.merge_member(&mut object, name, Some(value), &patches)?;
        }
        for (name, _) in members(patches) {
            self.charge_lookup(name)?;
            if let Some(patches) = pending.remove(name) {
                self.merge_member(&mut object, name, None, &patches)?;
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
    ) -> Result<(), Error> {
        let is_deleted = patches.last().is_some_and(|patch| patch.kind() == Kind::Null);
        if is_deleted {
            return Ok(());
        }
        object.count += 1;
        self.encoder.string(name)?;
        self.merge(original, patches)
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
