//! Tests the binary form, its validation and its conversion from and to text.

use super::{check, document, text};
use crate::{Budget, Error, parse};

#[test]
fn every_json_value_type_has_a_fixed_binary_encoding() {
    let cases: [(&str, &[u8]); 12] = [
        ("null", b"\0"),
        ("false", b"\x01"),
        ("true", b"\x02"),
        ("-32768", b"\x03\0\x80"),
        ("32767", b"\x03\xff\x7f"),
        ("32768", b"\x04\0\x80\0\0\0\0\0\0"),
        ("-9223372036854775808", b"\x04\0\0\0\0\0\0\0\x80"),
        ("9223372036854775808", b"\x05\0\0\0\0\0\0\0\x80"),
        ("1.0", b"\x06\0\0\0\0\0\0\xf0\x3f"),
        ("\"é\"", b"\x07\x02\xc3\xa9"),
        ("[1,true]", b"\x09\x04\0\0\0\x02\0\0\0\x03\x01\0\x02"),
        (r#"{"z":null,"":true}"#, b"\x0a\x07\0\0\0\x02\0\0\0\x07\x01z\0\x07\0\x02"),
    ];
    for (json, bytes) in cases {
        assert_eq!(document(json).into_bytes(), bytes, "{json}");
        assert_eq!(text(check(bytes).unwrap()), json);
    }
    let string = |length| document(&format!("\"{}\"", "x".repeat(length))).into_bytes();
    assert!(string(255).starts_with(b"\x07\xffx"));
    assert!(string(256).starts_with(b"\x08\0\x01\0\0x"));
}

#[test]
fn validation_names_each_defect() {
    let cases: [(&[u8], &str); 14] = [
        (b"", "tag or size"),
        (b"\x0b", "tag or size"),
        (b"\0\0", "tag or size"),
        (b"\x08\xff\xff\xff\xff", "tag or size"),
        (b"\x04\x01\0\0\0\0\0\0\0", "integer"),
        (b"\x05\0\0\0\0\0\0\0\x01", "integer"),
        (b"\x06\0\0\0\0\0\0\xf0\x7f", "finite"),
        (b"\x08\x01\0\0\0x", "string has the wrong tag"),
        (b"\x07\x01\xff", "UTF-8"),
        (b"\x09\x01\0\0\0\0\0\0\0\0", "header"),
        (b"\x0a\0\0\0\0\xff\xff\xff\xff", "header"),
        (b"\x0a\x02\0\0\0\x01\0\0\0\x07\0", "header"),
        (b"\x0a\x02\0\0\0\x01\0\0\0\0\0", "not a string"),
        (b"\x0a\x06\0\0\0\x02\0\0\0\x07\0\0\x07\0\0", "duplicate"),
    ];
    for (bytes, reason) in cases {
        assert!(check(bytes).unwrap_err().to_string().contains(reason), "{bytes:?}");
    }
}

#[test]
fn malformed_text_is_rejected() {
    let structure = br#"|[|[,1]|[1 2]|{"a"}|{"a":1,}|{a:1}|{'a':1}|'a'|nul|truex|[]]"#;
    let tokens = br#"-|- 1|+1|1.|.5|1e|1e+-1|NaN|"a|"\|"\'"|"\u+123"|"\udc00"|"\ud800\u0041""#;
    for list in [structure.as_slice(), tokens, b"\"\n\"|\"\xff\"|\x0c1"] {
        for json in list.split(|&byte| byte == b'|') {
            let result = parse(json, usize::MAX, &mut Budget::default());
            assert!(matches!(result, Err(Error::InvalidJson(_))), "{}", json.escape_ascii());
        }
    }
}

#[test]
fn doubles_are_rounded_exactly_and_printed_by_a_fixed_rule() {
    for (input, output) in [
        ("1E+21", "1e21"),
        ("1e23", "1e23"),
        ("-12.50", "-12.5"),
        ("1.25e-5", "0.0000125"),
        ("9007199254740993.0", "9007199254740992.0"),
        ("9007199254740993.0000000000000001", "9007199254740994.0"),
        ("0.50000762939453125", "0.5000076293945312"),
        ("0.50002288818359375", "0.5000228881835938"),
        ("1.7976931348623158e308", "1.7976931348623157e308"),
    ] {
        assert_eq!(text(document(input).root()), output);
    }
}
