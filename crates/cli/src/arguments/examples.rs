//! The examples at the start of the common commands' help.

use clap::Command;

/// The examples follow the command's one-line description. Man pages show them too.
const TEMPLATE: &str = "{about}{after-help}\n\n{usage-heading} {usage}\n\n{all-args}";

/// A command shows the lines that start with its name, including those of its subcommands.
const EXAMPLES: &[&str] = &[
    "up --port 8080",
    "migrate --store postgres://localhost/shop",
    "migrate --store sqlite:shop.db",
    "roles --host shop_app --consumer shop_app --operator shop_oncall --apply",
    "retention --keep 7d",
    "config show",
    "relay --store postgres://localhost/shop --to nats://localhost/SHOP",
    "relay --store sqlite:shop.db --to file:arrived.jsonl --once",
    "serve --listen 127.0.0.1:8080",
    "send --topic orders.placed --key customer-7 '{\"order\":7}'",
    "send --topic reminders.due --at +5m customer-7",
    "consume --from nats://localhost/SHOP --to http://localhost:3000/orders --consumer billing",
    "host --config host.toml",
    "host test --tenant acme --events events.jsonl",
    "barrier create import-7 --members-file rows.txt --continue-with imports.done",
    "barrier ack import-7 row-1",
    "barrier list",
    "barrier why import-7",
    "barrier retry import-7",
    "barrier cancel import-7 --abort",
    "status --store postgres://localhost/shop",
    "status --watch",
    "subscribers",
    "subscribers show billing",
    "subscribers run nightly-report",
    "subscribers remove old-billing",
    "messages list --subscriber billing --state quarantined",
    "messages list --state retrying --topic 'orders.*'",
    "messages show order-7",
    "messages count --subscriber billing",
    "messages tail --follow",
    "messages retry --error 503 --yes",
    "messages requeue --all",
    "messages quarantine order-7",
    "messages discard order-7",
    "messages cancel --key customer-7 --dry-run",
    "messages resend --id order-7 --yes",
    "console --store postgres://localhost/shop",
    "pause --subscriber billing --reason maintenance",
    "pause --topic 'orders.*'",
    "resume --subscriber billing",
    "pauses",
    "doctor --store postgres://localhost/shop",
    "health 127.0.0.1:9464",
];

/// Adds the examples to every command that has some.
pub(super) fn add(root: Command) -> Command {
    root.mut_subcommands(|command| add_below(command, ""))
}

/// `parents` is empty, or ends with a space.
fn add_below(command: Command, parents: &str) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    let own = EXAMPLES.iter().filter(|example| format!("{example} ").starts_with(&path));
    let lines = Vec::from_iter(own.map(|example| format!("  sendoff {example}")));
    if lines.is_empty() {
        return command;
    }

    let style = *command.get_styles().get_header();
    let heading = if lines.len() == 1 { "Example" } else { "Examples" };
    command
        .after_help(format!("{style}{heading}:{style:#}\n{}", lines.join("\n")))
        .help_template(TEMPLATE)
        .mut_subcommands(|subcommand| add_below(subcommand, &path))
}

#[cfg(test)]
mod tests {
    use super::EXAMPLES;
    use crate::arguments::command;

    #[test]
    fn every_example_is_a_valid_command_line() {
        for example in EXAMPLES {
            let words = example.split(' ').map(|word| word.trim_matches('\''));
            let parsed = command().try_get_matches_from(["sendoff"].into_iter().chain(words));
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
        }
    }

    #[test]
    fn a_commands_own_examples_come_before_its_usage() {
        let arguments = ["sendoff", "messages", "show", "--help"];
        let help = command().try_get_matches_from(arguments).unwrap_err().to_string();
        let (start, _) = help.split_once("Usage:").unwrap();

        assert!(start.ends_with("\n\nExample:\n  sendoff messages show order-7\n\n"), "{help}");
    }
}
