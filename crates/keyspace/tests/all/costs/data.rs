//! Builds the keyspace on which command costs are measured. It contains a value of each data type,
//! and all values have the same size.

use std::sync::{Arc, Mutex};

use quorate_api::{OwnedArgs, Spec, command};
use quorate_keyspace::{CLUSTER_FORMAT, EntryContext, Keyspace, ReadBudget};

use crate::costs::counting::{Cost, CountingEngine};

/// Only the newest cluster format is measured, because the writes of older formats must not change.
const FORMAT: u8 = 7;

pub(crate) struct Fixture {
    keyspace: Keyspace,
    cost: Arc<Mutex<Cost>>,
    size: u64,
}

fn begin(keyspace: &mut Keyspace) {
    let index = keyspace.applied() + 1;
    keyspace.begin(EntryContext { index, timestamp_ms: 10 * index, seed: index });
}

fn call(line: &str) -> (&'static Spec, OwnedArgs) {
    let words = line.split_whitespace().map(|word| if word == "''" { "" } else { word });
    let args = OwnedArgs::new(words.collect::<Vec<_>>());
    let spec = command::lookup(args.as_args().at(0)).unwrap_or_else(|| panic!("{line}"));
    (spec.asked_for(args.as_args()), args)
}

/// Executes `lines` as one entry, and calls `after` after each command.
fn run(keyspace: &mut Keyspace, lines: &[String], mut after: impl FnMut(&Keyspace)) {
    begin(keyspace);
    for line in lines {
        let (spec, args) = call(line);
        let tried = keyspace.try_command(&ReadBudget::of_an_entry(), 0, spec, args.as_args(), 0);
        let reply = tried.unwrap().reply;
        assert!(!reply.is_error(), "{line:.80}: {reply:?}");
        after(keyspace);
    }
    keyspace.finish().unwrap();
}

impl Fixture {
    /// The keys that `cases.txt` describes.
    pub(crate) fn new(size: u64) -> Self {
        let engine = CountingEngine::default();
        let cost = Arc::clone(&engine.cost);
        let mut keyspace = Keyspace::open(Box::new(engine)).unwrap();
        begin(&mut keyspace);
        keyspace.system_put(CLUSTER_FORMAT, vec![FORMAT].into()).unwrap();
        keyspace.finish().unwrap();
        let all = |each: fn(u64) -> String| (0..size).map(each).collect::<Vec<_>>().join(" ");
        let names = all(|nth| format!("{nth:05}"));
        let spot = |nth| format!("10.{:03} 10.{:03} {nth:05}", nth % 100, nth / 100);
        let mut lines = vec![
            format!("SETRANGE s {} x", 64 * size),
            format!(r#"JSON.SET j $ {{"a":[1],"n":1,"t":true,"s":"{}"}}"#, names.replace(' ', "-")),
            format!("PFADD p {names}"),
            format!("RPUSH l {names}"),
            format!("SADD a {names}"),
            "SADD few 00001 00002 other".to_owned(),
            format!("HSET h {}", all(|nth| format!("{nth:05} 1"))),
            format!("HEXPIRE h 1000000 FIELDS {size} {names}"),
            format!("ZADD z {}", all(|nth| format!("{nth} {nth:05}"))),
            format!("ZADD n {}", all(|nth| format!("0 {nth:05}"))),
            format!("GEOADD g 50 50 far {}", all(spot)),
            format!("MSET {}", all(|nth| format!("key:{nth} 1"))),
        ];
        // The long member makes each set store one record per member, so that member lookups are
        // counted.
        lines.extend((0..size / 100).map(|nth| format!("SADD tiny:{nth} {nth} {nth:01100}")));
        lines.push("VKV.LEASE GRANT 99 ID 1".to_owned());
        lines.extend((0..size).map(|nth| format!("VKV.PUT v{nth:05} v LEASE 1")));
        lines.extend((1..=size).map(|nth| format!("XADD x {nth}-0 f v")));
        let groups = ["XGROUP CREATE x read 0", "XGROUP CREATE x unread 0"];
        lines.extend(groups.map(str::to_owned));
        lines.push("XREADGROUP GROUP read c STREAMS x >".to_owned());
        run(&mut keyspace, &lines, |_| ());
        Self { keyspace, cost, size }
    }

    /// The commands of a case, with the words that depend on the size filled in.
    fn lines(&self, commands: &str) -> Vec<String> {
        let tiny: Vec<_> = (0..self.size / 100).map(|nth| format!("tiny:{nth}")).collect();
        let commands = commands
            .replace("{mid}", &format!("{:05}", self.size / 2))
            .replace("{half}", &(self.size / 2).to_string())
            .replace("{top}", &format!("{:05}", self.size - 100))
            .replace("{bits}", &(8 * 64 * self.size - 64).to_string())
            .replace("{tiny}", &tiny.join(" "))
            .replace("{keys}", &(tiny.len() + 1).to_string());
        let lines = commands.split(';').map(str::trim).filter(|line| !line.is_empty());
        let repeated = lines.flat_map(|line| match line.strip_prefix('*') {
            Some(line) => vec![line.to_owned(); tiny.len() * 10],
            None => vec![line.to_owned()],
        });
        repeated.collect()
    }

    fn take_cost(&self) -> Cost {
        std::mem::take(&mut self.cost.lock().unwrap())
    }

    /// Returns the cost of `commands` in a dry run, and then in direct execution.
    pub(crate) fn costs(&mut self, setup: &str, commands: &str) -> [Cost; 2] {
        let (setup, lines) = (self.lines(&format!("DEL new own; {setup}")), self.lines(commands));
        run(&mut self.keyspace, &setup, |_| ());
        self.assert_has_data(lines.first().unwrap());
        self.take_cost();
        // A dry run copies and skips records in a layer above the counting engine, so count those
        // separately.
        let mut above = Cost::default();
        self.keyspace.dry_run_here(|trial| {
            run(trial, &lines, |trial| {
                let stats = trial.engine().stats();
                above.records = stats.records + stats.passed_records;
                above.bytes = above.bytes.max(stats.payload_bytes);
            });
        });
        let below = self.take_cost();
        run(&mut self.keyspace, &lines, |_| ());
        let tried =
            Cost { records: above.records + below.records, bytes: above.bytes + below.bytes };
        [tried, self.take_cost()]
    }

    /// A command on a key that an earlier case has removed would prove nothing.
    fn assert_has_data(&mut self, line: &str) {
        let (spec, args) = call(line);
        let args = args.as_args();
        for key in spec.key_positions(args).map(|at| args.at(at)).filter(|key| *key != b"new") {
            let (spec, args) = call(&format!("EXISTS {}", key.escape_ascii()));
            begin(&mut self.keyspace);
            let found = self.keyspace.apply(0, spec, args.as_args()).unwrap();
            self.keyspace.finish().unwrap();
            assert_eq!(found, quorate_api::Reply::Int(1), "{line:.80}: a key is missing");
        }
    }
}
