//! Lists the settings of a running node, with the effective value and the source of each.

use quorate_http::settings::{Change, Setting};

use super::{Keeper, differs, shown};
use crate::flags::SERVE;
use crate::flags::table::{Flag, Offer};
use crate::settings::layers::{Layers, Source};
use crate::settings::live;

/// Besides addresses and files, members are expected to differ in these.
const PER_NODE: [&str; 8] = [
    "id",
    "zone",
    "bootstrap",
    "bootstrap-expect",
    "learner",
    "replace-lost",
    "http-host",
    "stop-on-eof",
];
const CONFIG_SET: &str = "CONFIG SET";

/// Refuses a request for a setting that no request to one node can change.
pub(super) fn check_change(name: &str, change: Option<Change>) -> Result<(), String> {
    Err(match change {
        Some(Change::Node) => return Ok(()),
        Some(Change::Cluster) => format!(
            "all members share {name}: to change it, send CONFIG SET {} to any member",
            live::in_config(name)
        ),
        Some(Change::Sighup) => {
            format!(
                "{name} cannot be changed remotely: edit the node's configuration file, and send \
                 the node SIGHUP"
            )
        }
        Some(Change::Restart) => {
            format!(
                "changing {name} needs a restart: set it in the node's flags, environment \
                 variables or configuration file, and restart the node"
            )
        }
        None => format!("there is no setting {name:?}; `quorate config` lists all settings"),
    })
}

fn source(layers: &Layers, name: &str) -> String {
    layers.get(name).map_or_else(|| Source::Default.to_string(), |given| given.origin())
}

impl Keeper {
    pub(super) fn setting(&self, name: &str) -> Option<Setting> {
        self.listing().into_iter().find(|setting| setting.name == name)
    }

    pub(super) fn listing(&self) -> Vec<Setting> {
        let flags = SERVE.flags().filter(|flag| !flag.on_command_line_only);
        let sources = &self.sources;
        let (now, next) = (sources.stored.over(&sources.base), sources.on_disk.over(&sources.base));
        let mut all: Vec<_> = flags.map(|flag| self.of_flag(flag, &now, &next)).collect();
        all.extend(self.running.names_without_flag().into_iter().map(|it| self.of_config(it)));
        let (own, shared) = (self.running.resp.own_settings(), self.running.resp.shared_settings());
        for setting in &mut all {
            let name = live::in_config(&setting.name);
            if let Some(value) =
                own.get(name).filter(|it| self.running.applied.get(name) != Some(it))
            {
                let lasting =
                    std::mem::replace(&mut setting.value, live::normal(&setting.name, value));
                setting.after_restart.get_or_insert(lasting);
                CONFIG_SET.clone_into(&mut setting.source);
            }
            setting.after_restart.take_if(|it| *it == setting.value);
        }
        for (name, value) in shared {
            let name = live::name_of(&name);
            all.retain(|setting| setting.name != name);
            let (source, change) = ("the cluster".to_owned(), Change::Cluster);
            all.push(Setting { name, value, source, after_restart: None, change, per_node: false });
        }
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// `now` are the sources as they were last read, `next` those that a restart would find.
    fn of_flag(&self, flag: &Flag, now: &Layers, next: &Layers) -> Setting {
        let (name, change) = (flag.name, live::change(flag.name));
        let in_force = if change == Change::Restart { &self.started } else { now };
        let is_place = matches!(flag.offer, Offer::File | Offer::Directory);
        Setting {
            name: name.to_owned(),
            value: shown(in_force, name),
            source: source(in_force, name),
            after_restart: differs(name, in_force, next).then(|| shown(next, name)),
            change,
            per_node: is_place || flag.value.starts_with("HOST") || PER_NODE.contains(&name),
        }
    }

    fn of_config(&self, name: String) -> Setting {
        let (stored, default) = (self.sources.stored.get(&name), self.running.default(&name));
        Setting {
            value: stored.unwrap_or(&default).to_owned(),
            source: if stored.is_some() { Source::Stored } else { Source::Default }.to_string(),
            after_restart: Some(self.sources.on_disk.get(&name).unwrap_or(&default).to_owned()),
            change: Change::Node,
            per_node: false,
            name,
        }
    }
}
