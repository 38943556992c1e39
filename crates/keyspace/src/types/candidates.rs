//! Filters the members of one set by other sets, for intersections and differences.
//!
//! The first set is read in batches. Large sets are ordered by the hashes of their members, so a
//! batch corresponds to one range of each other set. If that range is short, it is read once and
//! merged with the batch. Otherwise each candidate is looked up.

pub(super) mod subtracted;

use std::ops::{ControlFlow, Range};

use quorate_engine::{EngineError, FoundValue};

use super::dictionary::{CollectionView, Storage, hash};

/// The size of the first batch, which is small because a LIMIT may need only a few members.
const FIRST_MEMBERS: usize = 32;
const MEMBERS_MAX: usize = 512;
/// A batch ends with the member that brings its names to this size.
const NAMES_BYTES_MAX: usize = 64 * 1024;
/// Visiting this many elements takes about as long as one lookup.
const VISITS_PER_LOOKUP: usize = 4;

/// Receives a candidate's score, and the value that the candidate has in another set.
type MatchCallback<'a> = &'a mut dyn FnMut(&mut f64, &[u8]) -> Result<(), EngineError>;

struct Candidate {
    hash: u32,
    is_found: bool,
    name: Range<usize>,
    score: f64,
}

/// A batch of members that may be in the result, sorted by hash.
#[derive(Default)]
pub(crate) struct Candidates {
    names: Vec<u8>,
    members: Vec<Candidate>,
}

impl Candidates {
    /// Reads `set` in batches, reduces each batch with `filter`, and passes the remaining members
    /// to `take` in the order of `set`. `score` turns an element's value into its score.
    pub(crate) fn select(
        set: &CollectionView<'_>,
        score: impl Fn(&[u8]) -> Result<f64, EngineError>,
        filter: impl Fn(&mut Self) -> Result<(), EngineError>,
        take: &mut dyn FnMut(&[u8], f64) -> ControlFlow<()>,
    ) -> Result<(), EngineError> {
        let (mut batch, mut most, mut last) = (Self::default(), FIRST_MEMBERS, None);
        loop {
            last = batch.read(set, last.as_deref(), most, &score)?;
            filter(&mut batch)?;
            if matches!(set.form, Storage::Packed { .. }) {
                batch.members.sort_unstable_by_key(|it| (it.name.start, it.name.end));
            }
            let mut members = batch.members.iter();
            let flow = members.try_for_each(|it| take(name_of(&batch.names, it), it.score));
            if flow.is_break() || last.is_none() {
                return Ok(());
            }
            most = (4 * most).min(MEMBERS_MAX);
        }
    }

    /// Replaces the batch with up to `most` members that follow `previous`, or with all members of
    /// a packed set. Returns the last member if more may follow.
    fn read(
        &mut self,
        set: &CollectionView<'_>,
        previous: Option<&[u8]>,
        most: usize,
        score: &impl Fn(&[u8]) -> Result<f64, EngineError>,
    ) -> Result<Option<Vec<u8>>, EngineError> {
        self.names.clear();
        self.members.clear();
        let is_packed = matches!(set.form, Storage::Packed { .. });
        let mut last = Ok(None);
        let mut add = |name: &[u8], value: &FoundValue<'_>| {
            match score(value) {
                Ok(score) => self.push(name, score),
                Err(error) => {
                    last = Err(error);
                    return ControlFlow::Break(());
                }
            }
            if is_packed || (self.members.len() < most && self.names.len() < NAMES_BYTES_MAX) {
                return ControlFlow::Continue(());
            }
            last = Ok(Some(name.to_vec()));
            ControlFlow::Break(())
        };
        match (&set.form, previous) {
            (Storage::Spread(spread), Some(name)) => {
                spread.visit_after(set.reader(), name, &mut add)?;
            }
            _ => set.visit(&mut add)?,
        }
        if is_packed {
            self.members.sort_unstable_by_key(|it| it.hash);
        }
        last
    }

    #[inline]
    fn push(&mut self, name: &[u8], score: f64) {
        let range = self.names.len()..self.names.len() + name.len();
        self.members.push(Candidate { hash: hash(name), is_found: false, name: range, score });
        self.names.extend_from_slice(name);
    }

    /// Keeps the candidates that `other` has, and calls `matched` once for each of them.
    pub(crate) fn intersect(
        &mut self,
        other: &CollectionView<'_>,
        matched: MatchCallback<'_>,
    ) -> Result<(), EngineError> {
        self.find_in(other, matched)?;
        self.members.retain_mut(|it| std::mem::take(&mut it.is_found));
        Ok(())
    }

    /// Removes the candidates that `other` has.
    pub(crate) fn subtract(&mut self, other: &CollectionView<'_>) -> Result<(), EngineError> {
        self.find_in(other, &mut |_, _| Ok(()))?;
        self.members.retain(|it| !it.is_found);
        Ok(())
    }

    /// Removes the candidates for whose hash and name `is_excluded` returns true.
    pub(crate) fn exclude(
        &mut self,
        is_excluded: impl Fn(u32, &[u8]) -> Result<bool, EngineError>,
    ) -> Result<(), EngineError> {
        for member in &mut self.members {
            member.is_found = is_excluded(member.hash, name_of(&self.names, member))?;
        }
        self.members.retain(|it| !it.is_found);
        Ok(())
    }

    /// Marks the candidates that `other` has.
    fn find_in(
        &mut self,
        other: &CollectionView<'_>,
        matched: MatchCallback<'_>,
    ) -> Result<(), EngineError> {
        if self.merge(other, matched)? {
            return Ok(());
        }
        for member in self.members.iter_mut().filter(|it| !it.is_found) {
            if let Some(value) = other.get(name_of(&self.names, member))? {
                member.is_found = true;
                matched(&mut member.score, &value)?;
            }
        }
        Ok(())
    }

    /// Marks candidates by visiting the elements of `other` in the batch's range of hashes. Returns
    /// false if there are too many of those, so that the unmarked candidates must be looked up.
    fn merge(
        &mut self,
        other: &CollectionView<'_>,
        matched: MatchCallback<'_>,
    ) -> Result<bool, EngineError> {
        let [first, .., last] = self.members.as_slice() else { return Ok(false) };
        let (first, last) = (first.hash, last.hash);
        let worth = VISITS_PER_LOOKUP * self.members.len();
        // A client can choose names whose hashes crowd into one range, so limit the actual number
        // of visited elements as well as the estimated number.
        let mut visits_left = match &other.form {
            Storage::Packed { .. } => usize::MAX,
            Storage::Spread(spread) if spread.expected_between(first, last) > worth as u64 => {
                return Ok(false);
            }
            Storage::Spread(_) => 2 * worth,
        };
        let (mut at, mut is_complete) = (0, Ok(true));
        let mut mark = |name: &[u8], value: &FoundValue<'_>| {
            let wanted = hash(name);
            if matches!(other.form, Storage::Packed { .. }) {
                at = self.members.partition_point(|it| it.hash < wanted);
            }
            while self.members.get(at).is_some_and(|it| it.hash < wanted) {
                at += 1;
            }
            let mut likely = self.members.iter_mut().skip(at).take_while(|it| it.hash == wanted);
            if let Some(member) = likely.find(|it| name_of(&self.names, it) == name) {
                member.is_found = true;
                if let Err(error) = matched(&mut member.score, value) {
                    is_complete = Err(error);
                    return ControlFlow::Break(());
                }
            }
            visits_left -= 1;
            if visits_left > 0 {
                return ControlFlow::Continue(());
            }
            is_complete = Ok(false);
            ControlFlow::Break(())
        };
        match &other.form {
            Storage::Packed { .. } => other.visit(&mut mark)?,
            Storage::Spread(spread) => spread.visit(other.reader(), first, last, &mut mark)?,
        }
        is_complete
    }
}

#[inline]
fn name_of<'a>(names: &'a [u8], member: &Candidate) -> &'a [u8] {
    names.get(member.name.clone()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
