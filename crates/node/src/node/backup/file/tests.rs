//! Tests the encoding of backup files and the detection of corruption.

use quorate_api::backup::archive::RecoveryPoint;
use quorate_api::prefix::Prefix;
use quorate_api::shards::{ShardMap, Split};

use super::*;
use crate::node::backup::ShardSummary;
use crate::node::shards::cluster_of_shard;

fn header() -> Header {
    Header {
        cluster: ClusterId(5),
        group: 1,
        index: Index(300),
        term: Term(2),
        timestamp_ms: 9,
        taken_ms: 10,
    }
}

fn packed(blocks: &[&[u8]]) -> Vec<u8> {
    let (mut block_writer, mut file) = BlockWriter::new(&header(), Kind::State).unwrap();
    blocks.iter().for_each(|raw| block_writer.block(raw, &mut file).unwrap());
    block_writer.end(&mut file);
    file
}

fn unpacked(file: &[u8]) -> Result<Vec<u8>, BackupError> {
    let mut input = file;
    let mut block_reader = BlockReader::new(&mut input)?;
    assert_eq!(block_reader.header(), header());
    let mut stream = Vec::new();
    while let Some(raw) = block_reader.block()? {
        stream.extend_from_slice(&raw);
    }
    Ok(stream)
}

#[test]
fn a_backup_has_a_fixed_encoding() {
    let file = packed(&[b"stream"]);
    assert_eq!(&file[..12], b"QUORBKUP\x02\0\0\0");
    assert_eq!(file[12..16], [9, 0, 0, 0]);
    assert_eq!(file[20..29], [1, 5, 1, 0xac, 2, 2, 9, 0, 10]);
    assert_eq!(file[33..37], [6, 0, 0, 0]);
    // The magic number of the zstd frame.
    assert_eq!(file[41..45], [0x28, 0xb5, 0x2f, 0xfd]);
    let end = &file[file.len() - 32..];
    assert_eq!(end[..4], [0; 4]);
    assert_eq!(end[8..24], [1, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0]);
}

#[test]
fn packed_data_round_trips() {
    let large = vec![7; BLOCK_BYTES];
    assert_eq!(unpacked(&packed(&[])).unwrap(), b"");
    assert_eq!(unpacked(&packed(&[b"a", &large, b"b"])).unwrap().len(), BLOCK_BYTES + 2);
}

#[test]
fn every_bit_flip_and_truncation_is_detected() {
    let file = packed(&[b"one block", b"another block"]);
    for bit in 0..file.len() * 8 {
        let mut damaged = file.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(unpacked(&damaged).is_err(), "bit {bit}");
    }
    for len in 0..file.len() {
        assert!(unpacked(&file[..len]).is_err(), "cut to {len}");
    }
    assert!(unpacked(&[file.as_slice(), b"x"].concat()).is_err());
}

#[test]
fn etcd_style_padding_and_checksum_are_accepted_only_at_their_exact_length() {
    let mut file = packed(&[b"stream"]);
    let own = file.len();
    file.resize(512, 0);
    file.extend([7; 33]);
    let accepted = (0..=file.len()).filter(|length| unpacked(&file[..*length]).is_ok());
    assert_eq!(Vec::from_iter(accepted), [own, 512 + 32]);
    file[511] = 1;
    assert!(unpacked(&file[..512 + 32]).is_err());
}

#[test]
fn a_backup_in_the_first_format_is_readable_and_has_no_creation_time() {
    let file = packed(&[b"stream"]);
    let mut old = file[..8].to_vec();
    old.extend_from_slice(&[1, 0, 0, 0, 8, 0, 0, 0]);
    old.extend_from_slice(&crc32c::crc32c(&file[20..28]).to_le_bytes());
    old.extend_from_slice(&file[20..28]);
    old.extend_from_slice(&file[29..]);
    let mut input = old.as_slice();
    let mut block_reader = BlockReader::new(&mut input).unwrap();
    assert_eq!(block_reader.header(), Header { taken_ms: 0, ..header() });
    assert_eq!(block_reader.block().unwrap().unwrap(), b"stream");
    assert_eq!(block_reader.block().unwrap(), None);
}

#[test]
fn reordered_blocks_are_detected() {
    let file = packed(&[b"first", b"other"]);
    let start = 29;
    let len = (file.len() - start - 32) / 2;
    let (first, rest) = file[start..].split_at(len);
    let (second, end) = rest.split_at(len);
    let swapped = [&file[..start], second, first, end].concat();
    assert!(matches!(unpacked(&swapped), Err(BackupError::Damage(_))));
}

#[test]
fn errors_identify_unsupported_formats_and_kinds() {
    let mut newer = packed(&[]);
    newer[8] = 3;
    assert!(unpacked(&newer).unwrap_err().to_string().contains("format 3"));
    let unknown = Header::decode(FORMAT, vec![6, 5, 1, 9, 2, 9, 4, 8]).unwrap_err();
    assert!(unknown.to_string().contains("kind 6"));
    let (_, entries) = BlockWriter::new(&header(), Kind::EntriesAfter(Index(1))).unwrap();
    assert!(matches!(unpacked(&entries), Err(BackupError::Entries)));
    assert!(matches!(unpacked(b"PK\x03\x04 something else"), Err(BackupError::Foreign)));
    assert!(matches!(unpacked(b""), Err(BackupError::Foreign)));
}

/// Builds the sections of a backup with two shards: the file header, the root group and each shard.
fn with_shards() -> [Vec<u8>; 4] {
    let part = |shard| {
        let cluster = cluster_of_shard(header().cluster, ShardId(shard));
        let (mut block_writer, mut part) =
            BlockWriter::new(&Header { cluster, ..header() }, Kind::State).unwrap();
        block_writer.block(shard.to_string().as_bytes(), &mut part).unwrap();
        block_writer.end(&mut part);
        part
    };
    let shards = vec![ShardSummary { state: RecoveryPoint { index: 300, at_ms: 9 }, keys: 7 }; 2];
    let map = ShardMap::even(2);
    [
        TableOfContents { header: header(), shards, versioned_keys: 6, map, census: Vec::new() }
            .encode(),
        part(0),
        part(1),
        part(2),
    ]
}

fn parts(file: &[u8]) -> Result<Vec<u8>, BackupError> {
    let mut block_reader = BlockReader::new(file)?;
    let mut streams = Vec::new();
    loop {
        streams.extend(block_reader.block()?.unwrap());
        if !block_reader.next_shard()? {
            return Ok(streams);
        }
    }
}

#[test]
fn a_sharded_backup_has_the_documented_encoding_and_corruption_is_detected() {
    let start = &with_shards()[0];
    let file = with_shards().concat();
    assert_eq!(start[20..39], [3, 5, 1, 0xac, 2, 2, 9, 0, 10, 6, 2, 0xac, 2, 9, 7, 0xac, 2, 9, 7]);
    assert_eq!(start[39..], [1, 0x80, 0x40, 2, 0x80, 0x40]);
    assert_eq!(parts(&file).unwrap(), b"012");
    for bit in 0..file.len() * 8 {
        let mut damaged = file.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert!(parts(&damaged).is_err() && parts(&file[..bit / 8]).is_err(), "bit {bit}");
    }
}

#[test]
fn errors_name_the_shard_whose_backup_section_is_missing_swapped_or_foreign() {
    let [start, root, first, second] = with_shards();
    let foreign = packed(&[b"x"]);
    for (rest, words) in [
        (&[&root, &first][..], "shard 2: the file ends early"),
        (&[&root, &second, &first], "shard 1: its section of the file belongs"),
        (&[&root, &first, &foreign], "shard 2: its section of the file belongs"),
        (&[&first, &second], "the root: its section of the file belongs"),
        (&[&root, &first, &second, &second], "bytes after the trailer"),
    ] {
        let file = Vec::from_iter(start.iter().chain(rest.iter().copied().flatten()).copied());
        let said = parts(&file).unwrap_err().to_string();
        assert!(said.contains(words), "{said}");
    }
}

#[test]
fn a_header_with_namespaces_has_its_own_type_tag_and_preserves_the_shard_map() {
    let map = ShardMap::even(1);
    let plan = map.plan_namespace(&[Prefix::new(3, "p").unwrap()]).unwrap();
    let map = map.after(&Split { number: 7, ..plan }).unwrap();
    let shards = vec![ShardSummary { state: RecoveryPoint { index: 300, at_ms: 9 }, keys: 7 }; 2];
    let contents =
        TableOfContents { header: header(), shards, versioned_keys: 6, map, census: Vec::new() };
    let start = contents.encode();
    assert_eq!(start[20], 4);
    assert_eq!(start[39..48], [1, 0, 0xff, 0x7f, 1, 0, 0xff, 0x7f, 30]);
    assert_eq!(start[48..], contents.map.encode_namespaces());
    for end in 20..start.len() {
        assert!(Header::decode(FORMAT, start[20..end].to_vec()).is_err(), "cut to {end}");
    }
    let [_, root, first, second] = with_shards();
    let file = [start, root, first, second].concat();
    assert_eq!(BlockReader::new(file.as_slice()).unwrap().contents(), &contents);
    assert_eq!(parts(&file).unwrap(), b"012");
}

#[test]
fn a_header_with_key_counts_per_database_has_the_documented_encoding() {
    let database = |physical| quorate_keyspace::snapshot::DatabaseCounts { physical, keys: 7 };
    let census = vec![Vec::from_iter((0..16).map(database))];
    let shards = vec![ShardSummary { state: RecoveryPoint { index: 300, at_ms: 9 }, keys: 7 }];
    let map = ShardMap::even(1);
    let contents = TableOfContents { header: header(), shards, versioned_keys: 6, map, census };
    let start = contents.encode();
    assert_eq!((start[20], start.len()), (5, 40 + 2 * 16));
    assert_eq!(start[35..44], [1, 0, 0xff, 0x7f, 0, 0, 7, 1, 7]);
    for end in 20..start.len() {
        assert!(Header::decode(FORMAT, start[20..end].to_vec()).is_err(), "cut to {end}");
    }
    assert_eq!(Header::decode(FORMAT, start[20..].to_vec()).unwrap().0, contents);
}
