//! Lists the settings of a running node, with the effective value and the source of each.

use quorate_api::{Api as _, settings};
use quorate_http::settings::{Change, Setting};

use super::{SettingsTask, differs, shown};
use crate::flags::SERVE;
use crate::flags::table::{Completion, Flag};
use crate::settings::layers::{Layers, Source};
use crate::settings::live;

const CONFIG_SET: &str = "CONFIG SET";

/// Rejects a request to change the setting `name`, unless that setting can be changed on a single
/// running node.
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

/// Returns the help of a setting of CONFIG.
fn description(name: &str) -> &'static str {
    let help = settings::find(name).map(|definition| definition.help);
    help.or_else(|| SERVE.flag(name).map(|flag| flag.help)).unwrap_or_default()
}

impl SettingsTask {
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
            all.push(Setting {
                description: description(&name).to_owned(),
                name,
                value,
                source: "the cluster".to_owned(),
                after_restart: None,
                change: Change::Cluster,
                per_node: false,
            });
        }
        self.show_inherited(&mut all);
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// Replaces the default of `always-primary` if the cluster has enabled that mode.
    fn show_inherited(&self, settings: &mut [Setting]) {
        let status = self.running.node.status();
        for setting in settings {
            let is_enabled = setting.name == "always-primary" && status.is_always_primary;
            if is_enabled && self.started.get(&setting.name).is_none() {
                setting.value = true.to_string();
                "the cluster".clone_into(&mut setting.source);
                let next = &self.sources.base;
                let configured = next.get(&setting.name).map(|_| shown(next, &setting.name));
                setting.after_restart = configured.filter(|value| *value != setting.value);
            }
        }
    }

    /// Describes the setting `flag`. `now` has the sources as last read, and `next` has the sources
    /// that a restart would read.
    fn of_flag(&self, flag: &Flag, now: &Layers, next: &Layers) -> Setting {
        let (name, change) = (flag.name, flag.change);
        let in_force = if change == Change::Restart { &self.started } else { now };
        let is_place = matches!(flag.offer, Completion::File | Completion::Directory);
        Setting {
            name: name.to_owned(),
            value: shown(in_force, name),
            source: source(in_force, name),
            after_restart: differs(name, in_force, next).then(|| shown(next, name)),
            change,
            per_node: is_place || flag.value.starts_with("HOST") || flag.is_per_node,
            description: flag.help.to_owned(),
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
            description: description(&name).to_owned(),
            name,
        }
    }
}
