//! Implements CONFIG, which reads and changes both per-node and cluster-wide settings.

use bytes::Bytes;
use quorate_api::audit::{Category, Outcome, PendingRecord, Record};
use quorate_api::settings::{ALL, find_by_redis_name};
use quorate_api::status::Role;
use quorate_api::{Args, CommandId, EvictionSettings, KeyEvents, OwnedArgs, Reply, Spec, command};

use crate::blocked::StallReason;
use crate::calls::CommandStatsIndex;
use crate::commands::help;
use crate::commands::role::{host_and_port, leading};
use crate::replies::ResponseAction;
use crate::session::Session;
use crate::settings;
use crate::words::{fits_name, is, shown};

/// Returns true if the command is a CONFIG SET that changes a cluster-wide setting.
pub(crate) fn sets_shared(args: Args<'_>) -> bool {
    let mut names = args.iter_from(2).step_by(2);
    is(args.at(1), "SET") && (sets_key_events(args) || names.any(is_of_eviction))
}

fn is_of_eviction(name: impl AsRef<[u8]>) -> bool {
    EvictionSettings::NAMES.iter().any(|known| name.as_ref().eq_ignore_ascii_case(known.as_bytes()))
}

fn sets_key_events(args: Args<'_>) -> bool {
    args.len() == 4 && is(args.at(2), settings::KEY_EVENTS)
}

/// A name and a value of CONFIG SET.
type NameValuePair = (String, String);

impl Session {
    /// Executes CONFIG. The caller has validated the subcommand and the argument count.
    pub(crate) fn config(&self, args: Args<'_>) -> Reply {
        if is(args.at(1), "GET") {
            self.config_get(args)
        } else if is(args.at(1), "SET") {
            self.config_set(args).unwrap_or_else(|reply| reply)
        } else if is(args.at(1), "RESETSTAT") {
            self.server.reset_counters();
            Reply::Ok
        } else if is(args.at(1), "REWRITE") {
            Reply::err(
                "CONFIG REWRITE is not supported: a node never writes its configuration file. Use \
                 `quorate config set` for a change that survives restarts",
            )
        } else {
            help::help("CONFIG")
        }
    }

    /// Executes CONFIG SET for a cluster-wide setting, which is replicated through the Raft log.
    pub(crate) fn set_shared(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        if sets_key_events(args) {
            self.set_key_events(of, args);
        } else if let Err(reply) = self.set_eviction(of, args) {
            self.reply(reply);
        }
    }

    /// Submits the cluster-wide eviction settings in a CONFIG SET. Per-node settings in the same
    /// command, such as `maxmemory`, are changed immediately.
    fn set_eviction(&mut self, of: CommandStatsIndex, args: Args<'_>) -> Result<(), Reply> {
        let spec = command::spec(CommandId::EvictionSet);
        let pairs = self.pairs(args)?;
        if self.format() < spec.format {
            self.keeps_eviction(&pairs, "eviction requires version 0.3.0 or later on all members")?;
            self.set_all(&pairs)?.end(Outcome::Ok);
            self.reply(Reply::Ok);
            return Ok(());
        }
        let record = self.set_all(&pairs)?;
        let shared = pairs.iter().filter(|(name, _)| is_of_eviction(name));
        let words = shared.flat_map(|(name, value)| [name.as_str(), value]);
        self.submit_setting(
            of,
            record,
            spec,
            &OwnedArgs::new([spec.name].into_iter().chain(words)),
        );
        Ok(())
    }

    /// Returns an error with `reason` if `pairs` would change an eviction setting.
    fn keeps_eviction(&self, pairs: &[NameValuePair], reason: &str) -> Result<(), Reply> {
        for (name, value) in pairs.iter().filter(|(name, _)| is_of_eviction(name)) {
            let present = self.server.api().status().eviction;
            let mut wanted = present;
            if wanted.set(name, value).is_err() || wanted != present {
                return Err(failed(name, reason));
            }
        }
        Ok(())
    }

    fn submit_setting(
        &mut self,
        of: CommandStatsIndex,
        record: PendingRecord,
        spec: &'static Spec,
        args: &OwnedArgs,
    ) {
        self.submit(spec, args.as_args());
        self.replies.await_other(ResponseAction::Change { of, record, muted: self.muted });
        // Order matters: block later commands until the node responds, because the next command may
        // read the setting.
        self.blocked = StallReason::Answers;
    }

    fn set_key_events(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        let Some(events) = KeyEvents::parse(args.at(3)) else {
            let reason = "Invalid event class character. Use 'Ag$lshzxetdnocKE'.";
            return self.reply(failed(settings::KEY_EVENTS, reason));
        };
        // Refuse event classes that older members cannot decode. If the cluster's format version is
        // below 2, the node itself refuses the whole command.
        if events.format() > self.format().max(2) {
            let reason = "the classes n, o and c need version 0.3.0 on all members";
            return self.reply(failed(settings::KEY_EVENTS, reason));
        }
        let record =
            match self.begin_record(&[(settings::KEY_EVENTS.to_owned(), events.to_string())]) {
                Ok(record) => record,
                Err(reply) => return self.reply(reply),
            };
        let spec = command::spec(CommandId::KeyEvents);
        self.submit_setting(of, record, spec, &OwnedArgs::new([spec.name, &events.to_string()]));
    }

    /// Opens the audit record for a CONFIG SET. The record includes the values, because no
    /// changeable setting is a secret.
    fn begin_record(&self, pairs: &[NameValuePair]) -> Result<PendingRecord, Reply> {
        let record = self.server.audit.begin(|| {
            let changes = pairs.iter().map(|(name, value)| format!("{name}={value}"));
            Record::new(Category::Settings, "config|set")
                .on(pairs.iter().map(|(name, _)| name))
                .with(changes.collect::<Vec<_>>().join(" "))
                .by(self.profile.actor())
        });
        record.map_err(|error| Reply::err(format!("CONFIG SET failed - {error}")))
    }

    /// Returns the value of `replicaof`: the leader's host and port, or nothing on a primary.
    fn followed(&self) -> String {
        let status = self.server.api().status();
        if status.is_always_primary || status.role == Role::Leader {
            return String::new();
        }
        leading(&status).map_or_else(String::new, |leader| {
            let (host, port) = host_and_port(&leader.addr);
            format!("{host} {port}")
        })
    }

    fn config_get(&self, args: Args<'_>) -> Reply {
        let is_wanted = |name: &str| args.iter_from(2).any(|pattern| fits_name(pattern, name));
        let settings = self.server.settings.borrow();
        let told = settings.iter().map(|setting| (setting.name.as_str(), setting.current()));
        let own = self.server.own().map(|own| (own.name, own.value.get().to_string()));
        let alias = told
            .clone()
            .filter_map(|(name, value)| Some((find_by_redis_name(name)?.redis_alias?, value)));
        let mut wanted: Vec<_> =
            told.chain(alias).chain(own).filter(|(name, _)| is_wanted(name)).collect();
        // CONFIG GET never shows a password, so `requirepass` is listed only when it is empty.
        if self.server.password.is_none() && is_wanted("requirepass") {
            wanted.push(("requirepass", String::new()));
        }
        wanted.sort_unstable();
        let reply = |(name, mut value): (&str, String)| {
            match name {
                "replicaof" | "slaveof" => value = self.followed(),
                settings::KEY_EVENTS => value = self.server.channels().key_events().to_string(),
                _ if is_of_eviction(name) => {
                    let all = self.server.api().status().eviction.pairs().into_iter();
                    value = all.filter(|(known, _)| *known == name).map(|(_, it)| it).collect();
                }
                _ => {}
            }
            (Reply::bulk(name.as_bytes()), Reply::Bulk(Bytes::from(value)))
        };
        Reply::Map(wanted.into_iter().map(reply).collect())
    }

    fn config_set(&self, args: Args<'_>) -> Result<Reply, Reply> {
        let pairs = self.pairs(args)?;
        self.keeps_eviction(&pairs, "this setting is cluster-wide: set it outside of MULTI")?;
        self.set_all(&pairs)?.end(Outcome::Ok);
        Ok(Reply::Ok)
    }

    /// Changes this node's own settings, all or nothing. Every value is validated first, because
    /// some changes cannot be undone: a shorter slow log, for example, drops entries.
    fn set_all(&self, pairs: &[NameValuePair]) -> Result<PendingRecord, Reply> {
        let record = self.begin_record(pairs)?;
        let mut changes = Vec::new();
        for (name, value) in pairs {
            match self.server.validate(name, value) {
                Ok(change) => changes.push(change),
                Err(reason) => {
                    record.end(Outcome::Failed);
                    return Err(failed(name, &reason));
                }
            }
        }
        for apply in changes {
            apply();
        }
        Ok(record)
    }

    /// Parses the names and values of CONFIG SET, and validates them as far as is possible without
    /// changing anything.
    fn pairs(&self, args: Args<'_>) -> Result<Vec<NameValuePair>, Reply> {
        let unknown = |name: &[u8]| {
            let name = shown(name);
            let hint = match similar_flag(&name) {
                Some(flag) => {
                    format!(". `quorate config set {flag} VALUE` changes it on all members")
                }
                None if name.eq_ignore_ascii_case("requirepass") => {
                    ". `ACL SETUSER default resetpass >PASSWORD` changes the password".to_owned()
                }
                None => String::new(),
            };
            Reply::err(format!(
                "Unknown option or number of arguments for CONFIG SET - '{name}'{hint}"
            ))
        };
        if args.len() % 2 == 1 {
            return Err(Reply::syntax());
        }
        let mut pairs: Vec<NameValuePair> = Vec::new();
        let mut arguments = args.iter_from(2);
        while let (Some(name), Some(value)) = (arguments.next(), arguments.next()) {
            let text = shown(name).to_ascii_lowercase();
            let text = find_by_redis_name(&text).map_or(text, |it| it.config_name().to_owned());
            let settings = self.server.settings.borrow();
            let known = settings.iter().find(|setting| setting.name == text);
            if known.is_none() && !self.server.own().iter().any(|own| own.name == text) {
                return Err(unknown(name));
            }
            if pairs.iter().any(|(other, _)| *other == text) {
                return Err(failed(&text, "duplicate parameter"));
            }
            let value =
                str::from_utf8(value).map_err(|_| failed(&text, "argument must be text"))?;
            if is_of_eviction(&text) {
                let possible = EvictionSettings::default().set(&text, value);
                possible.map_err(|reason| failed(&text, &reason))?;
            } else if let Some(setting) = known.filter(|setting| setting.change.is_none())
                // Accept the current value of an immutable setting, because tools set values that
                // they rely on, such as `appendonly yes`.
                && !setting.value.eq_ignore_ascii_case(value)
            {
                let why = settings::why_fixed(&text);
                return Err(failed(&text, &format!("can't set immutable config: {why}")));
            }
            pairs.push((text, value.to_owned()));
        }
        Ok(pairs)
    }
}

/// Returns the flag that the unknown CONFIG SET parameter `name` resembles, if any. A setting that
/// has the same name in CONFIG needs no such hint.
fn similar_flag(name: &str) -> Option<&'static str> {
    let letters = |name: &str| name.replace(['-', '_'], "").to_ascii_lowercase();
    let flags = ALL.iter().filter(|it| it.redis_name != Some(it.name));
    flags.map(|it| it.name).find(|flag| letters(flag) == letters(name))
}

fn failed(name: &str, reason: &str) -> Reply {
    Reply::err(format!("CONFIG SET failed (possibly related to argument '{name}') - {reason}"))
}
