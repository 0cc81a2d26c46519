//! The manual's command reference, in Markdown.

use clap::{Arg, Command};

const INTRODUCTION: &str =
    "`lictor COMMAND -h` prints the same help. Flags take one dash or two, and go before the arguments. See also the
[exit codes](messages.md#exit-codes).
";

/// Flags that many commands take, and that are listed once.
struct FlagSet<'a> {
    title: &'static str,
    flags: Vec<&'a Arg>,
}

pub(crate) fn page(root: &Command) -> String {
    let flags_of = |name| root.find_subcommand(name).map(arguments).unwrap_or_default();
    let mut query_flags = flags_of("watch");
    query_flags.retain(|flag| matches!(flag.get_long(), Some("datacenter" | "stale")));
    // `leave` has no flags of its own.
    let sets = [
        FlagSet { title: "Connection flags", flags: flags_of("leave") },
        FlagSet { title: "Query flags", flags: query_flags },
    ];
    let mut page = format!("{INTRODUCTION}\n| Command | Purpose |\n|---|---|\n");
    for command in root.get_subcommands() {
        page += &format!("| [`{0}`](#{0}) | {1} |\n", command.get_name(), about(command));
    }
    page.extend(sets.iter().map(|set| format!("\n## {}\n{}", set.title, table(&set.flags))));
    page.extend(root.get_subcommands().map(|command| section(command, "", &sets)));
    page
}

fn section(command: &Command, parent: &str, sets: &[FlagSet<'_>]) -> String {
    let name = format!("{parent}{}", command.get_name());
    let level = if parent.is_empty() { "##" } else { "###" };
    let mut text = format!("\n{level} {name}\n\n{}.", about(command));
    let mut own = arguments(command);
    let has = |flags: &[&Arg], flag: &Arg| flags.iter().any(|other| row(other) == row(flag));
    let mut links = Vec::new();
    for FlagSet { title, flags } in sets {
        if flags.iter().all(|flag| has(&own, flag)) {
            own.retain(|flag| !has(flags, flag));
            let title = title.to_lowercase();
            links.push(format!("[{title}](#{})", title.replace(' ', "-")));
        }
    }
    if !links.is_empty() {
        text += &format!(" Takes the {}.", links.join(" and "));
    }
    text += &format!("\n{}", table(&own));
    text.extend(command.get_after_help().map(|notes| format!("\n```text\n{notes}\n```\n")));
    text.extend(command.get_subcommands().map(|inner| section(inner, &format!("{name} "), sets)));
    text
}

fn about(command: &Command) -> String {
    escape(&command.get_about().unwrap_or_default().to_string())
}

fn arguments(command: &Command) -> Vec<&Arg> {
    command.get_arguments().filter(|argument| !argument.is_hide_set() && argument.get_id() != "help").collect()
}

fn table(arguments: &[&Arg]) -> String {
    let rows: String = arguments.iter().copied().map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| Argument | Meaning |\n|---|---|\n{rows}") }
}

fn row(argument: &Arg) -> String {
    let value = argument.get_value_names().unwrap_or_default().join(" ");
    let form = match argument.get_long() {
        Some(flag) if argument.get_num_args().is_some_and(|count| count.min_values() == 0) => format!("-{flag}"),
        Some(flag) => format!("-{flag}={value}"),
        None => value,
    };
    let mut help = argument.get_help().unwrap_or_default().to_string();
    help.extend(argument.get_default_values().iter().map(|value| format!(" [default: {}]", value.display())));
    format!("| `{}` | {} |\n", form.replace('|', "\\|"), escape(&help))
}

pub(crate) fn escape(text: &str) -> String {
    text.replace('|', "\\|").replace('*', "\\*").replace('<', "\\<").replace('\n', " ")
}
