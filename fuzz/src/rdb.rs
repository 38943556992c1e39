//! Checks that every value read from an RDB file or a RESTORE payload survives a round trip through
//! DUMP, import and export.

use quorate_api::backup::ExportOptions;
use quorate_api::{OwnedArgs, Reply, command};
use quorate_engine::MemoryEngine;
use quorate_keyspace::{CLUSTER_FORMAT, EntryContext, Keyspace};
use quorate_rdb::{CommandBuilder, DumpReader, Error, Reader, Target, ValuePiece, dump};

/// The size limit for a value. A few compressed bytes can expand to a value that takes seconds to
/// process.
const BYTES_MAX: usize = 1 << 20;
/// The first cluster format that has all data types.
const FORMAT: u8 = 5;

/// Collects all pieces of a value, or returns `None` if the value is too large.
pub fn pieces(
    mut next: impl FnMut() -> Result<Option<ValuePiece>, Error>,
) -> Result<Option<Vec<ValuePiece>>, Error> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    while let Some(piece) = next()? {
        assert!(piece.elements() <= quorate_rdb::PieceSize::ELEMENTS_MAX + 1);
        bytes += piece.bytes() + 64 * piece.elements();
        if bytes > BYTES_MAX {
            return Ok(None);
        }
        all.push(piece);
    }
    Ok(Some(all))
}

/// Collects all pieces of a DUMP payload, or returns `None` if the value is too large.
pub fn read(payload: &[u8]) -> Result<Option<Vec<ValuePiece>>, Error> {
    let mut dump = DumpReader::new(payload)?;
    pieces(|| dump.next_piece())
}

fn apply(keyspace: &mut Keyspace, args: &OwnedArgs) {
    let index = keyspace.applied() + 1;
    keyspace.begin(EntryContext { index, timestamp_ms: 1_700_000_000_000, seed: index });
    keyspace.system_put(CLUSTER_FORMAT, vec![FORMAT].into()).expect("written");
    let spec = command::lookup(args.as_args().at(0)).expect("a command");
    assert_eq!(keyspace.apply(0, spec, args.as_args()).expect("applied"), Reply::Ok, "{args:?}");
    keyspace.finish().expect("finished");
}

/// Asserts that a value from a valid file or payload survives DUMP, an import and an export.
pub fn carry(value: &[ValuePiece]) {
    let once = dump(&read(&dump(value)).expect("our own dump").unwrap_or_else(|| value.to_vec()));
    if let Some(again) = read(&once).expect("our own dump") {
        assert!(dump(&again) == once, "a value changes with each dump");
    }
    let mut keyspace = Keyspace::open(Box::new(MemoryEngine::new())).expect("fresh");
    let mut rebuild = CommandBuilder::new(b"k", None);
    for piece in value {
        if let Some(args) = rebuild.command(piece).expect("it is small") {
            apply(&mut keyspace, &args);
        }
    }
    let mut file =
        keyspace.rdb_file(ExportOptions { target: Target::Valkey, is_functions_only: false });
    let parts: Vec<_> = std::iter::from_fn(|| file.next_part(4096).expect("exported")).collect();
    let file = parts.concat();
    let mut reader = Reader::new(file.as_slice()).expect("our own file");
    while reader.next_item().expect("our own file").is_some() {}
}
