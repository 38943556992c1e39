//! Exposes the node's live settings, which can change without a restart, through `CONFIG GET` and
//! `CONFIG SET`.

use quorate_api::buffers::Pool;
use quorate_api::settings::{
    ALL, CLIENT_OUTPUT_BUFFER_LIMIT, Definition, FieldAccessor, MAX_MEMORY, SettingOwner,
};
use quorate_node::config::live_settings;
use quorate_node::{Config, Node};
use quorate_resp::ConfigParameter;

use crate::member::NodeApiProxy;

/// Returns a `CONFIG` parameter for each node setting that can change without a restart and has a
/// name in Redis.
pub(crate) fn in_config(member: &NodeApiProxy, config: &Config) -> Vec<ConfigParameter> {
    let settings = ALL.iter().filter_map(|definition| match definition.target {
        SettingOwner::Node(field) if definition.redis_name.is_some() => {
            Some(setting(definition, field, member, config))
        }
        _ => None,
    });
    settings.collect()
}

/// Returns the `CONFIG` parameter `client-output-buffer-limit`, whose value `pool` holds.
pub(crate) fn output_limits(pool: &Pool) -> ConfigParameter {
    let (initial, parser, writer) = (pool.output_limits().to_string(), pool.clone(), pool.clone());
    let parse = move |text: &str| parser.output_limits().with(text);
    let apply = move |limits| writer.set_output_limits(limits);
    ConfigParameter::changeable(CLIENT_OUTPUT_BUFFER_LIMIT.name, initial, parse, apply)
}

fn setting(
    definition: &'static Definition,
    field: FieldAccessor,
    member: &NodeApiProxy,
    config: &Config,
) -> ConfigParameter {
    // `maxmemory` does not apply to the disk engine, so `CONFIG GET` reports 0, which means no
    // limit, as in Redis.
    let is_unlimited = definition.name == MAX_MEMORY.name && config.keeps_on_disk();
    let initial = live_settings(config);
    let (reader, parser, writer) = (member.clone(), member.clone(), member.clone());
    let read = move || {
        let live = reader.node().map_or(initial, Node::live_settings);
        let number = if is_unlimited { 0 } else { (field.get)(&live) };
        number.to_string()
    };
    let parse = move |text: &str| -> Result<u64, String> {
        let number = definition.parse_config(text)?;
        if is_unlimited && !matches!(number, 0 | u64::MAX) {
            return Err("maxmemory must be 0, because this node uses the disk engine".to_owned());
        }
        parser.node().ok_or("this node is still loading its data; try again later")?;
        Ok(number)
    };
    let apply = move |number: u64| {
        if let Some(node) = writer.node() {
            node.change_settings(|live| (field.set)(live, number));
        }
    };
    ConfigParameter::changeable(definition.config_name(), read(), parse, apply).read_from(read)
}
