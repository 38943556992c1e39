//! Tests of the public interface, and the documents that they search.

mod evaluation;
mod golden;
mod limits;
mod parsing;
mod postings;
mod ranking;
mod text;

use crate::{
    Collector, Definition, Document, Error, Field, Results, SearchRequest, Statistics, Value,
    Values, WorkBudget,
};

const SCHEMA: &str = "SCHEMA t TEXT u TEXT g TAG INDEXEMPTY c TAG CASESENSITIVE n NUMERIC \
    v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";

/// A linear congruential generator, seeded by `QUORATE_TEST_SEED`.
struct Random(u64);

impl Random {
    fn new() -> Self {
        let seed = std::env::var("QUORATE_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
        println!("to repeat: QUORATE_TEST_SEED={seed} cargo test -p quorate-search");
        Self(seed)
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.0 >> 33).unwrap() % bound
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len())]
    }
}

/// A document as pairs of an identifier and a value. An identifier repeats for multiple values.
#[derive(Debug)]
struct TestDocument<'a>(Vec<(&'a str, Value<'a>)>);

impl Document for TestDocument<'_> {
    fn values(&self, field: &Field) -> Result<Values<'_>, Error> {
        let pairs = self.0.iter().filter(|pair| pair.0.as_bytes() == field.identifier);
        Ok(Box::new(pairs.map(|pair| pair.1).collect::<Vec<_>>().into_iter()))
    }
}

fn hash<'a>(fields: &[(&'a str, &'a str)]) -> TestDocument<'a> {
    TestDocument(
        fields.iter().map(|(name, value)| (*name, Value::Bytes(value.as_bytes()))).collect(),
    )
}

fn matches(query: &str, fields: &[(&str, &str)]) -> bool {
    let definition = define(SCHEMA).unwrap();
    run(&parse(&definition, query, "DIALECT 2").unwrap(), &[hash(fields)]).total == 1
}

fn define(arguments: &str) -> Result<Definition, Error> {
    Definition::parse(&arguments.split_whitespace().map(str::as_bytes).collect::<Vec<_>>())
}

/// Decodes `<1,2>` as a FLOAT32 vector, and Unicode control pictures as control characters.
fn decode(text: &str) -> Vec<u8> {
    if let Some(numbers) = text.strip_prefix('<').and_then(|text| text.strip_suffix('>')) {
        return numbers.split(',').flat_map(|n| n.parse::<f32>().unwrap().to_le_bytes()).collect();
    }
    text.replace('␀', "\0").replace('␉', "\t").replace('␊', "\n").into_bytes()
}

fn parse<'a>(
    definition: &'a Definition,
    query: &str,
    options: &str,
) -> Result<SearchRequest<'a>, Error> {
    let mut arguments = vec![decode(query)];
    arguments.extend(options.split_whitespace().map(decode));
    SearchRequest::parse(definition, &arguments.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

fn collector<'a>(search: &'a SearchRequest<'a>) -> Collector<'a> {
    Collector::new(search, &Statistics::default())
}

fn unlimited() -> WorkBudget {
    WorkBudget::new(u64::MAX)
}

/// Searches documents whose one-byte keys are their positions. Offers them in reverse order, so
/// that the collector has to replace rows.
fn run(search: &SearchRequest<'_>, documents: &[TestDocument<'_>]) -> Results {
    let mut statistics = search.statistics().unwrap_or_default();
    for document in documents {
        statistics.add(search.definition, document, &mut unlimited()).unwrap();
    }
    let mut collector = Collector::new(search, &statistics);
    for (position, document) in documents.iter().enumerate().rev() {
        collector.offer(&[u8::try_from(position).unwrap()], document, &mut unlimited()).unwrap();
    }
    collector.finish()
}
