//! Lays out the help: lists the subcommands in groups, and makes help texts fit the terminal.
//!
//! Clap has only one heading for all subcommands, so the groups are written as text into a help
//! template. No subcommand has to be hidden for that, so shell completions and man pages still have
//! them all.

use clap::Command;

const GROUPS: &[(&str, &[&str])] = &[
    ("Run the service", &["serve", "demo"]),
    ("Use locks", &["exec", "acquire", "renew", "release", "leases"]),
    ("Inspect locks", &["lock", "locks", "why", "grants", "journal", "clients", "watch"]),
    ("Protect storage from stale writes", &["fence", "fence-proxy"]),
    ("Monitor", &["health", "stats", "attention", "jobs", "config"]),
    ("Administer", &["cluster", "domains", "policy", "retention", "force-release"]),
    ("Control access", &["credential", "whoami", "access", "audit", "feed"]),
    ("Back up and restore", &["backup", "restore", "recover"]),
    ("Set up", &["generate", "completions"]),
];

/// The help template for `whole`, which must already have its subcommands.
pub(crate) fn template(whole: &Command) -> String {
    let header = whole.get_styles().get_header();
    let literal = whole.get_styles().get_literal();
    let width = grouped_names().map(str::len).max().unwrap_or_default();
    let mut lines = vec!["{about-with-newline}\n{usage-heading} {usage}".to_owned()];
    for (heading, names) in GROUPS {
        lines.push(format!("\n{header}{heading}:{header:#}"));
        for command in names.iter().filter_map(|name| whole.find_subcommand(*name)) {
            let name = command.get_name();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            lines.push(format!("  {literal}{name:width$}{literal:#}  {about}"));
        }
    }
    lines.push(format!("\n{header}Options:{header:#}"));
    lines.push("{options}{after-help}".to_owned());
    lines.join("\n")
}

fn grouped_names() -> impl Iterator<Item = &'static str> {
    GROUPS.iter().flat_map(|(_, names)| names.iter().copied())
}

/// Joins the lines of each paragraph in the text after the options, in `command` and all its
/// subcommands, so that clap can wrap them to the width of the terminal.
pub(crate) fn reflow(command: Command) -> Command {
    let command = command.mut_subcommands(reflow);
    let Some(text) = command.get_after_help().map(ToString::to_string) else { return command };
    // Indented lines are examples, tables or lists, and keep their line breaks. A line that is
    // indented by four spaces or more continues the item above it, unless that ends in a shell's
    // backslash.
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let goes_on = |one: &str, next: &str| {
        one.starts_with(' ') && !one.ends_with('\\') && next.starts_with("    ")
    };
    let lines: Vec<&str> = text.lines().collect();
    let paragraphs =
        lines.chunk_by(|one, next| (is_prose(one) && is_prose(next)) || goes_on(one, next));
    let joined = paragraphs.map(|lines| {
        lines[1..].iter().fold(lines[0].to_owned(), |text, next| text + " " + next.trim_start())
    });
    command.after_help(joined.collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let whole = args::command();
        let visible = whole.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = grouped_names().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn the_help_lists_commands_under_their_headings() {
        let help = args::command().render_help().to_string();
        assert!(help.contains("\nUse locks:\n  exec "), "{help}");
        assert!(help.contains("--version"), "{help}");
    }

    #[test]
    fn every_option_of_serve_is_in_a_group() {
        for option in crate::settings::serve_command().get_arguments() {
            assert!(option.get_help_heading().is_some(), "{}", option.get_id());
        }
    }
}
