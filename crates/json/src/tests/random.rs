//! Checks properties on random documents, paths and damaged input.

use super::commands::{run, run_limited};
use super::{check, document, text, try_path};
use crate::write::Change;
use crate::{Budget, Content, Error, Number, Path, Value, parse};

struct Random(u64);

impl Random {
    fn new() -> Self {
        let seed = std::env::var("QUORATE_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
        println!("QUORATE_TEST_SEED={seed} cargo test -p quorate-json random");
        Self(seed)
    }

    fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.0 ^ (self.0 >> 32)
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.bits() % bound as u64).unwrap()
    }

    fn word(&mut self, words: &'static str) -> &'static str {
        words.split(' ').nth(self.below(words.split(' ').count())).unwrap()
    }

    fn json(&mut self, levels: usize) -> String {
        if levels == 0 || self.below(5) == 0 {
            return self.word(r#"null null true 0 -70000 2.5 "" "é\n\u0001""#).to_owned();
        }
        let mut items: Vec<_> = (0..self.below(5)).map(|_| self.json(levels - 1)).collect();
        if self.below(3) == 0 {
            return format!("[{}]", items.join(","));
        }
        for item in &mut items {
            item.insert_str(0, self.word(r#""a": "b": "c":"#));
        }
        format!("{{{}}}", items.join(","))
    }

    fn path(&mut self) -> String {
        let steps = ".* ..* ..* ..a ..[0,-1] ..['b','a','b'] ..[::2] ..[?(@.a||@>=0&&@!=$.b)]";
        let steps: String = (0..=self.below(2)).map(|_| self.word(steps)).collect();
        format!("${steps}")
    }

    fn write(&mut self) -> (&'static str, String) {
        match self.below(12) {
            0 => ("DEL", String::new()),
            1 => (self.word("CLEAR TOGGLE"), String::new()),
            2 => (self.word("NUMINCRBY NUMMULTBY"), " | 40000".to_owned()),
            3 => ("STRAPPEND", format!(" | \"{}\"", "x".repeat(254))),
            4 => ("ARRINSERT", format!(" | 0 | {}", self.json(1))),
            5 => ("ARRPOP", format!(" | {}", self.word("0 1 -1"))),
            6 => ("ARRTRIM", " | 1 | 2".to_owned()),
            7 | 8 => (self.word("SET ARRAPPEND"), format!(" | {}", self.json(2))),
            _ => ("MERGE", format!(" | {}", self.json(3))),
        }
    }

    fn damage(&mut self, mut bytes: Vec<u8>) -> Vec<u8> {
        let index = self.below(bytes.len());
        match self.below(4) {
            0 => bytes.truncate(index),
            1 => bytes.insert(index, bytes[self.below(bytes.len())]),
            2 => bytes[index] = bytes[self.below(bytes.len())],
            _ => bytes[index] ^= 1 << self.below(8),
        }
        bytes
    }
}

/// Lists a static path for each distinct match, in document order.
fn locate(value: Value<'_>, path: &str, matches: &[Value<'_>], paths: &mut Vec<String>) {
    if matches.iter().any(|found| found.span() == value.span()) {
        paths.push(path.to_owned());
    }
    match value.content() {
        Content::Array(elements) => {
            for (index, child) in elements.enumerate() {
                locate(child, &format!("{path}[{index}]"), matches, paths);
            }
        }
        Content::Object(members) => {
            for (name, child) in members {
                locate(child, &format!("{path}.{}", name.escape_ascii()), matches, paths);
            }
        }
        _ => {}
    }
}

#[test]
fn a_multi_match_write_equals_one_write_per_match_and_allocates_its_exact_size() {
    let mut random = Random::new();
    let mut changed = 0;
    for _ in 0..1000 {
        let original = document(&random.json(4));
        let path = random.path();
        let (name, arguments) = random.write();
        let matches = try_path(&path).unwrap().select(original.root(), &mut Budget::default());
        let mut paths = Vec::new();
        locate(original.root(), "$", &matches.unwrap(), &mut paths);
        let mut expected = None;
        for path in paths.iter().rev() {
            let current = expected.as_ref().unwrap_or(&original);
            let outcome = run(current, &format!("{name} | {path}{arguments}")).unwrap();
            if let Change::Store(new) = outcome {
                expected = Some(new);
            }
        }
        let Some(expected) = expected else { continue };
        let command = format!("{name} | {path}{arguments}");
        let attempt = |limit| run_limited(&original, &command, limit, &mut Budget::default());
        let size = expected.0.len();
        let Change::Store(actual) = attempt(size).unwrap() else { panic!("{command}") };
        let before = text(original.root());
        assert_eq!(text(actual.root()), text(expected.root()), "{command} on {before}");
        assert_eq!(actual.0.capacity(), size);
        assert_eq!(attempt(size - 1).err(), Some(Error::DocumentTooLarge(size - 1)));
        changed += 1;
    }
    assert!(changed > 200, "only {changed} cases changed a document");
}

#[test]
fn equivalent_filters_select_the_same_values() {
    let equivalent_paths = [
        ("$..[?@]", "$..*"),
        ("$..[?(@..a==0||@..a!=0)]", "$..*"),
        ("$..[?(@..a==0&&@..a!=0)]", "$.missing"),
        ("$..[?(@.*>=0)]", "$..[?(@.*&&@[?(@>=0)])]"),
        ("$..[?(null==@['a','b'])]", "$..[?(@.a==null||@.b==null)]"),
    ];
    let mut random = Random::new();
    for _ in 0..200 {
        let json = format!("[{}]", random.json(4));
        let original = document(&json);
        let select = |path| {
            let matches = try_path(path).unwrap().select(original.root(), &mut Budget::default());
            Vec::from_iter(matches.unwrap().into_iter().map(Value::span))
        };
        for (left, right) in equivalent_paths {
            assert_eq!(select(left), select(right), "{left} and {right} on {json}");
        }
    }
}

#[test]
fn damaged_input_is_rejected_or_survives_a_round_trip() {
    let mut random = Random::new();
    for _ in 0..1500 {
        let budget = &mut Budget::default();
        let json = random.json(3);
        let original = document(&json);
        if let Ok(value) = check(&random.damage(original.0.clone())) {
            assert_eq!(document(&text(value)).into_bytes(), value.as_bytes());
        }
        if let Ok(parsed) = parse(&random.damage(json.into_bytes()), usize::MAX, budget) {
            assert_eq!(document(&text(parsed.root())), parsed);
        }
        let path = random.path().into_bytes();
        if let Ok(path) = Path::parse(&random.damage(path), budget) {
            let all = path.select(original.root(), budget).unwrap();
            let first = path.first(original.root(), budget).unwrap();
            assert_eq!(first.map(Value::span), all.first().map(|value| value.span()));
        }
    }
}

#[test]
fn printed_doubles_parse_to_the_same_bits() {
    let mut random = Random::new();
    for _ in 0..2000 {
        let moderate = (random.bits() >> random.below(64)) as f64 / 131_072.0;
        for double in [f64::from_bits(random.bits()), moderate] {
            let Some(number) = Number::from_double(double) else { continue };
            assert_eq!(document(&number.to_string()).0[1..], double.to_le_bytes());
        }
    }
}
