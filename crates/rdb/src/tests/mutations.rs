//! Tests the reader with randomly mutated RDB files from real servers. `fuzz/` tests the reader
//! more thoroughly.

use std::panic::catch_unwind;

use super::files::{REDIS_7, REDIS_8, VALKEY};
use crate::{CommandBuilder, DumpReader, Error, Item, PieceSize, Reader, ValuePiece, dump};

const SEEDS: u64 = 3000;
/// Bytes with a meaning in lengths, listpacks and opcodes.
const TELLING: [u8; 12] = [0, 1, 2, 0x3f, 0x40, 0x7f, 0x80, 0x81, 0xc3, 0xf0, 0xf4, 0xff];

/// A number below `end`, by SplitMix64.
fn draw(state: &mut u64, end: usize) -> usize {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ *state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    usize::try_from((mixed ^ mixed >> 31) % end as u64).unwrap()
}

fn mutated(mut state: u64) -> Vec<u8> {
    let mut below = |end| draw(&mut state, end);
    let mut file = [REDIS_7, REDIS_8, VALKEY][below(3)].to_vec();
    for _ in 0..=below(4) {
        let (at, from, count) = (below(file.len() - 16), below(file.len() - 16), below(16));
        match below(6) {
            0 => file[at] ^= 1 << below(8),
            1 => file[at] = TELLING[below(TELLING.len())],
            2 => file[at..at + count].fill(TELLING[below(TELLING.len())]),
            3 => file.copy_within(from..from + count, at),
            4 => drop(file.drain(at..at + count)),
            _ => drop(file.splice(at..at, [0x81, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff])),
        }
    }
    file
}

fn pieces(
    mut next: impl FnMut() -> Result<Option<ValuePiece>, Error>,
) -> Result<Vec<ValuePiece>, Error> {
    std::iter::from_fn(|| next().transpose()).collect()
}

fn dumped_again(payload: &[u8]) -> Vec<u8> {
    let mut read = DumpReader::new(payload).unwrap();
    dump(&pieces(|| read.next_piece()).unwrap())
}

/// Reads as much of `file` as possible, and checks each value. Returns the number of values, and
/// whether the file was accepted as valid.
fn check(file: &[u8]) -> (u64, bool) {
    let Ok(mut reader) = Reader::new(file) else { return (0, false) };
    let mut values = 0;
    loop {
        let before = reader.offset();
        let value = match reader.next_item() {
            Ok(None) => return (values, true),
            Ok(Some(Item::Key(_))) => pieces(|| reader.next_piece()),
            Ok(Some(_)) => continue,
            Err(error) => Err(error),
        };
        match value {
            Ok(value) => {
                let mut rebuild = CommandBuilder::new(b"k", None);
                for piece in &value {
                    assert!(piece.elements() <= PieceSize::ELEMENTS_MAX + 1);
                    rebuild.command(piece).unwrap();
                }
                // Compare only from the second dump on, because the first dump may omit a
                // consumer's last active time.
                let payload = dumped_again(&dump(&value));
                assert!(dumped_again(&payload) == payload, "{value:?}");
                values += 1;
            }
            Err(error) if error.is_passable() => assert!(reader.offset() > before, "{error}"),
            Err(_) => return (values, false),
        }
    }
}

#[test]
fn a_mutated_file_is_refused_and_values_read_before_the_error_can_be_rewritten() {
    let mut all_values = 0;
    for seed in 0..SEEDS {
        let file = mutated(seed);
        let Ok((values, is_sound)) = catch_unwind(|| check(&file)) else {
            panic!("seed {seed}; again with: cargo test -p quorate-rdb mutated")
        };
        let is_unchanged = [REDIS_7, REDIS_8, VALKEY].contains(&file.as_slice());
        // A checksum of 0 is not checked, and neither is that of a very old version.
        let is_unchecked = file.windows(9).any(|end| end == b"\xff\0\0\0\0\0\0\0\0")
            || file.starts_with(b"REDIS000");
        assert!(is_sound == is_unchanged || is_unchecked, "seed {seed}");
        all_values += values;
    }
    assert!(all_values > 5 * SEEDS, "most mutations leave the first values alone");
}
