//! Decodes a stream. The entries come first, in listpack nodes that are each keyed by the ID of
//! their first entry. The stream's counters and consumer groups follow.
//!
//! ```text
//! nodes | { ID, 16 bytes as a string | listpack } ... | length | last ID
//!   | first ID | highest deleted ID | entries added                               since Redis 7.0
//!   | groups | { group } ...
//!   | duration | size | producers | { name | requests | { name | ID } ... } ...   since Redis 8.6
//!   | two counters                                                                since Redis 8.6
//! ```

mod group;
mod node;

use std::io::BufRead;

use self::group::GroupsReader;
use self::node::NodeReader;
use super::input::Input;
use crate::error::Cause;
use crate::format::form;
use crate::piece::{Entry, EntryId, PieceSize, StreamMeta, ValuePiece};

/// A stream that is being read. Each newer `form` has a higher number, and includes all fields of
/// the older ones.
#[derive(Debug)]
pub(super) struct StreamReader {
    form: u8,
    part: Section,
}

#[derive(Debug)]
enum Section {
    Entries(EntriesReader),
    Groups(GroupsReader),
    End,
}

#[derive(Debug, Default)]
struct EntriesReader {
    nodes_left: u64,
    node: Option<NodeReader>,
    /// The number of entries read so far, and the IDs of the first and the last.
    count: u64,
    first: Option<EntryId>,
    last: EntryId,
}

fn id(input: &mut Input<impl BufRead>) -> Result<EntryId, Cause> {
    Ok(EntryId { ms: input.number()?, seq: input.number()? })
}

impl StreamReader {
    pub(super) fn begin(form: u8, input: &mut Input<impl BufRead>) -> Result<Self, Cause> {
        let entries = EntriesReader { nodes_left: input.number()?, ..EntriesReader::default() };
        Ok(Self { form, part: Section::Entries(entries) })
    }

    pub(super) fn next_piece(
        &mut self,
        input: &mut Input<impl BufRead>,
    ) -> Result<Option<ValuePiece>, Cause> {
        match &mut self.part {
            Section::Entries(entries) => {
                if let Some(piece) = entries.next_piece(input)? {
                    return Ok(Some(piece));
                }
                let counters = entries.counters(self.form, input)?;
                self.part = Section::Groups(GroupsReader::begin(
                    self.form,
                    counters,
                    entries.first,
                    input,
                )?);
                Ok(Some(ValuePiece::Counters(counters)))
            }
            Section::Groups(groups) => {
                if let Some(group) = groups.next_piece(input)? {
                    return Ok(Some(ValuePiece::Group(group)));
                }
                self.part = Section::End;
                let requests = if self.form >= form::STREAM_4 { producers(input)? } else { 0 };
                Ok((requests > 0).then_some(ValuePiece::Producers(requests)))
            }
            Section::End => Ok(None),
        }
    }
}

impl EntriesReader {
    fn next_piece(&mut self, input: &mut Input<impl BufRead>) -> Result<Option<ValuePiece>, Cause> {
        let (mut entries, mut fill) = (Vec::new(), PieceSize::default());
        while !fill.is_full()
            && let Some(entry) = self.next_entry(input)?
        {
            if entry.id <= self.last {
                input.spoil(Cause::Damaged("the IDs of a stream are out of order"));
            }
            self.count += 1;
            self.first.get_or_insert(entry.id);
            self.last = entry.id;
            // Add an overhead per field, because even an empty field uses memory.
            fill.add(entry.fields.iter().map(|field| 8 + field.len()).sum());
            entries.push(entry);
        }
        Ok((!entries.is_empty()).then_some(ValuePiece::Entries(entries)))
    }

    fn next_entry(&mut self, input: &mut Input<impl BufRead>) -> Result<Option<Entry>, Cause> {
        loop {
            match self.node.as_mut().filter(|_| input.flaw.is_none()).map(NodeReader::next_entry) {
                Some(Ok(Some(entry))) => return Ok(Some(entry)),
                Some(Err(cause)) => input.spoil(cause),
                Some(Ok(None)) | None => {}
            }
            self.node = None;
            let Some(left) = self.nodes_left.checked_sub(1) else { return Ok(None) };
            self.nodes_left = left;
            match NodeReader::new(&input.text()?, input.pack()?) {
                Ok(node) => self.node = Some(node),
                Err(cause) => input.spoil(cause),
            }
        }
    }

    fn counters(&self, form: u8, input: &mut Input<impl BufRead>) -> Result<StreamMeta, Cause> {
        let (count, last) = (input.number()?, id(input)?);
        if count != self.count || last < self.last {
            input.spoil(Cause::Damaged("a stream's length or last ID does not match its entries"));
        }
        if form < form::STREAM_2 {
            return Ok(StreamMeta { last, deleted: EntryId::default(), added: count });
        }
        let _first = id(input)?;
        Ok(StreamMeta { last, deleted: id(input)?, added: input.number()? })
    }
}

/// Skips the idempotency records of XADD IDMP, and returns their number.
fn producers(input: &mut Input<impl BufRead>) -> Result<u64, Cause> {
    let mut requests = 0;
    input.skip_numbers(2)?;
    for _ in 0..input.number()? {
        input.skip_string()?;
        for _ in 0..input.number()? {
            input.skip_string()?;
            id(input)?;
            requests += 1;
        }
    }
    input.skip_numbers(2)?;
    Ok(requests)
}
