//! Tests the compact hashes of Redis 8.10. The inputs are built from the description of the format,
//! and were not written by a server.

use super::files::read;
use super::hash;
use crate::format::{form, opcode};
use crate::write::listpack::Listpack;
use crate::write::{framed, put_number, put_string};
use crate::{Cause, DumpReader, Error, ValuePiece};

fn strings(words: &[&str]) -> Vec<u8> {
    let mut out = Vec::new();
    words.iter().for_each(|word| put_string(&mut out, word.as_bytes()));
    out
}

/// Returns a string with a listpack of `id`, if there is one, and `words`.
fn packed(id: Option<i64>, words: &[&str]) -> Vec<u8> {
    let (mut listpack, mut out) = (Listpack::default(), Vec::new());
    id.into_iter().for_each(|id| listpack.number(id));
    words.iter().for_each(|word| listpack.text(word.as_bytes()));
    put_string(&mut out, &listpack.finish());
    out
}

fn template(id: u8, names: &[&str]) -> Vec<u8> {
    let mut out = vec![opcode::HASH_TEMPLATE, id];
    put_number(&mut out, names.len() as u64);
    [out, strings(names)].concat()
}

fn listpack_key(name: &str, id: i64, values: &[&str]) -> Vec<u8> {
    [vec![form::HASH_TEMPLATE_LISTPACK_BY_ID], strings(&[name]), packed(Some(id), values)].concat()
}

fn array_key(name: &str, id: u8, values: &[&str]) -> Vec<u8> {
    [vec![form::HASH_TEMPLATE_ARRAY_BY_ID], strings(&[name]), vec![id], strings(values)].concat()
}

fn file(items: &[Vec<u8>]) -> Vec<u8> {
    [&b"REDIS0015"[..], &items.concat(), b"\xff\0\0\0\0\0\0\0\0"].concat()
}

fn read_dump(payload: &[u8]) -> Result<Vec<ValuePiece>, Error> {
    let mut dump = DumpReader::new(payload)?;
    std::iter::from_fn(|| dump.next_piece().transpose()).collect()
}

#[test]
fn the_hashes_of_a_file_get_the_field_names_of_their_templates() {
    let numbers = Vec::from_iter((0..1500).map(|number| number.to_string()));
    let numbers = Vec::from_iter(numbers.iter().map(String::as_str));
    let keys = read(&file(&[
        template(0, &["age", "name"]),
        template(7, &numbers),
        listpack_key("ann", 0, &["31", "Ann"]),
        array_key("wide", 7, &numbers),
        array_key("bob", 0, &["", "Bob"]),
    ]))
    .unwrap()
    .keys;
    assert_eq!(keys["ann"].1, [hash(&[("age", "31"), ("name", "Ann")])]);
    assert_eq!(keys["bob"].1, [hash(&[("age", ""), ("name", "Bob")])]);
    let pairs = Vec::from_iter(numbers.iter().map(|number| (*number, *number)));
    assert_eq!(keys["wide"].1, [hash(&pairs[..1024]), hash(&pairs[1024..])]);
}

#[test]
fn a_template_hash_dump_is_read_as_listpack_or_array_and_may_omit_its_checksum() {
    let (names, values) = (["age", "name"], ["31", "Ann"]);
    let expected = [hash(&[("age", "31"), ("name", "Ann")])];
    for names in [[vec![0], packed(None, &names)], [vec![1, 2], strings(&names)]] {
        for (form, values) in [
            (form::HASH_TEMPLATE_LISTPACK, packed(Some(9), &values)),
            (form::HASH_TEMPLATE_ARRAY, strings(&values)),
        ] {
            let content = [vec![form], names.concat(), values].concat();
            assert_eq!(read_dump(&framed(content.clone(), 15)).unwrap(), expected);
            let unchecked = |version| [&content[..], &[version, 0], &[0; 8]].concat();
            assert_eq!(read_dump(&unchecked(15)).unwrap(), expected);
            assert!(matches!(read_dump(&unchecked(14)).unwrap_err().cause, Cause::Checksum));
            for end in 0..content.len() {
                assert!(read_dump(&framed(content[..end].to_vec(), 15)).is_err(), "{end}");
            }
        }
    }
}

#[test]
fn a_hash_that_does_not_fit_its_template_is_rejected() {
    let contents = read(&file(&[
        template(0, &["a", "b"]),
        template(1, &[]),
        listpack_key("short", 0, &["1"]),
        listpack_key("long", 0, &["1", "2", "3"]),
        listpack_key("unknown", 5, &["1"]),
        array_key("empty", 1, &[]),
        array_key(&"k".repeat(70_000), 0, &["1", "2"]),
        array_key("sound", 0, &["1", "2"]),
    ]))
    .unwrap();
    assert_eq!(Vec::from_iter(contents.keys.keys()), ["sound"]);
    assert_eq!(contents.passed_over.len(), 5, "{contents:?}");

    for (items, why) in [
        ([template(0, &["a"]), array_key("k", 1, &["1"])], "undefined template"),
        ([template(0, &["a"]), template(0, &["b"])], "defined twice"),
    ] {
        let error = read(&file(&items)).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}
