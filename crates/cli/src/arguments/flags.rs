//! Derives flags from the settings' declarations.

use clap::{Arg, ArgMatches, Command};
use sendoff_brokers::target_drivers;
use sendoff_core::backend::Setting;
use sendoff_stores::store_drivers;

use crate::configuration::{Origin, Value, settings};

/// The settings whose flags a subcommand accepts. `leaf` is its own subcommand, if any.
fn accepted_by(subcommand: &str, leaf: Option<&str>) -> Vec<Setting> {
    let targets = || [vec![settings::TO], target_drivers().settings()].concat();
    let own = match subcommand {
        "import" if leaf == Some("table") => vec![settings::TO],
        "up" | "verify" | "completions" | "man" | "import" | "health" => return Vec::new(),
        // The store's URL is in the host's file.
        "host" => return store_drivers().settings(),
        "relay" => [&targets()[..], settings::LAYOUT, settings::RELAY, settings::WAL].concat(),
        "doctor" => {
            [&targets()[..], settings::LAYOUT, &[settings::RELAY_MODE], settings::WAL].concat()
        }
        "wal" => [settings::LAYOUT, settings::WAL].concat(),
        // These read only Sendoff's own outbox.
        "messages" if matches!(leaf, Some("tail" | "resend")) => Vec::new(),
        "migrate" | "status" | "console" | "show" | "messages" | "quarantine" => {
            [settings::LAYOUT, &[settings::RELAY_MODE]].concat()
        }
        "send" => vec![settings::SOURCE, settings::BODY_BYTES_MAX],
        "barrier" if leaf == Some("consume") => settings::ACKS.to_vec(),
        "consume" => settings::CONSUME.to_vec(),
        "serve" => settings::SERVE.to_vec(),
        _ => Vec::new(),
    };
    [vec![settings::STORE], store_drivers().settings(), own].concat()
}

/// Adds the flags to every subcommand.
pub(super) fn add(root: Command) -> Command {
    let global = settings::LOG.iter().filter_map(|setting| Some(flag(setting, true)?.global(true)));
    root.args(global.map(|flag| flag.help_heading(super::GLOBAL))).mut_subcommands(|subcommand| {
        let name = subcommand.get_name().to_owned();
        let add = |command: Command| {
            let accepted = accepted_by(&name, Some(command.get_name()).filter(|own| *own != name));
            command.args(accepted.iter().filter_map(|setting| flag(setting, name != "host")))
        };
        if subcommand.is_subcommand_required_set() {
            subcommand.mut_subcommands(add)
        } else if name == "subscribers" {
            // Its subcommand is optional.
            add(subcommand).mut_args(|flag| flag.global(true))
        } else {
            add(subcommand)
        }
    })
}

fn flag(setting: &Setting, reads_variable: bool) -> Option<Arg> {
    let (long, placeholder) = setting.flag?;
    let mut help = settings::description(setting);
    if setting.key == settings::STORE.key {
        help = format!("{help}: {}", store_drivers().examples());
    } else if setting.key == settings::TO.key {
        help = format!("{help}: {}", target_drivers().examples());
    }
    // Only shown in the help: a default or variable that clap applied would look like a given flag.
    if let Some(default) = setting.default {
        help = format!("{help} [default: {default}]");
    }
    if reads_variable {
        help = format!("{help} [env: {}]", setting.variable());
    }
    Some(
        Arg::new(setting.key)
            .long(long)
            .value_name(placeholder)
            .help(help)
            .help_heading("Settings"),
    )
}

/// The settings that were given as flags.
pub(super) fn given(matches: &ArgMatches) -> Vec<Value> {
    let Some((subcommand, matches)) = matches.subcommand() else { return Vec::new() };
    let leaf = matches.subcommand().map_or(matches, |(_, leaf)| leaf);
    let value = |setting: &Setting| {
        let (long, _) = setting.flag?;
        let text = leaf.try_get_one::<String>(setting.key).ok()??.clone();
        Some(Value { key: setting.key, text, origin: Origin::Flag(long) })
    };
    let accepted = accepted_by(subcommand, matches.subcommand_name());
    accepted.iter().chain(settings::LOG).filter_map(value).collect()
}
