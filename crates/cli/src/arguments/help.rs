//! Groups the subcommands in `sendoff --help` by task, which clap cannot do itself.

use clap::Command;

/// The older forms of `messages` are left out, but keep their own help, completions and man pages.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Try the demo", &["up", "verify"]),
    (
        "Set up",
        &[
            "migrate",
            "roles",
            "wal",
            "import",
            "retention",
            "inbox",
            "config",
            "completions",
            "man",
        ],
    ),
    ("Run", &["relay", "worker", "consume", "serve", "host"]),
    ("Send and coordinate", &["send", "barrier"]),
    (
        "Inspect and intervene",
        &[
            "status",
            "subscribers",
            "messages",
            "console",
            "pause",
            "resume",
            "pauses",
            "doctor",
            "health",
        ],
    ),
];

/// Replaces the flat list of subcommands with the groups.
pub(super) fn grouped(root: Command) -> Command {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in GROUPS {
        template.push_str(&format!("\n{header}{task}:{header:#}\n"));
        for name in names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            template.push_str(&format!("  {literal}{name:<12}{literal:#} {about}\n"));
        }
    }
    template.push_str("\nRun `sendoff help COMMAND` for a command's options.\n");
    template.push_str(&format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}"));
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subcommand_is_in_one_group_or_an_older_form() {
        let root = crate::arguments::command();
        let mut all: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        grouped.extend(["show", "tail", "resend", "quarantine"]);
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }
}
