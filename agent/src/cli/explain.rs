//! Explains a command line that cannot be run, with what may have been meant.

use super::absent;
use super::help::{overview, respell};
use super::verb::Output;
use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use lictor_base::nearest::nearest;

/// Commands that users know from other tools, each with its equivalent in lictor.
const EQUIVALENTS: [(&str, &str); 11] = [
    ("kv list", "lictor kv get -keys"),
    ("kv ls", "lictor kv get -keys"),
    ("kv rm", "lictor kv delete"),
    ("kv set", "lictor kv put"),
    ("logs", "lictor monitor"),
    ("node", "lictor catalog nodes"),
    ("nodes", "lictor catalog nodes"),
    ("services list", "lictor catalog services"),
    ("services ls", "lictor catalog services"),
    ("status", "lictor health"),
    ("token", "lictor acl token"),
];

/// Commands whose subject is a flag, although users expect an argument.
const SUBJECT_FLAGS: [(&str, &str); 2] = [("lictor drain", "service"), ("lictor maint", "service")];

/// The help, or what is wrong with the command line. Without a known command: the list of commands, and exit code 127.
pub(super) fn explain(root: &Command, argv: &[String], error: &clap::Error) -> Output {
    let quoting = quoting_hint(argv).map(|hint| format!(" {hint}")).unwrap_or_default();
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    match error.kind() {
        ErrorKind::DisplayHelp if std::ptr::eq(named(root, argv).0, root) => Output::text(overview(root)),
        ErrorKind::DisplayHelp => Output::text(respell(error)),
        ErrorKind::MissingSubcommand if argv.is_empty() => Output::stderr_line(overview(root), 127),
        ErrorKind::InvalidSubcommand => {
            let word = text(ContextKind::InvalidSubcommand);
            let (command, path) = named(root, argv);
            let given = format!("{path} {word}");
            let equivalent = EQUIVALENTS.iter().find(|(other, _)| given.strip_prefix("lictor ") == Some(other));
            let near = equivalent
                .map(|(_, command)| *command)
                .or_else(|| nearest(word, command.get_subcommands().map(Command::get_name)));
            let hint = near.map_or_else(|| ".".to_owned(), |near| format!("; did you mean {near:?}?"));
            if std::ptr::eq(command, root) {
                if let Some(advice) = absent::advice(word) {
                    return Output::stderr_line(format!("There is no command {word:?}: {advice}."), 1);
                }
                return Output::stderr_line(
                    format!("There is no command {word:?}{hint} All are listed by: {path} -h"),
                    127,
                );
            }
            Output::stderr_line(format!("{path} has no command {word:?}{hint} All are listed by: {path} -h"), 1)
        }
        ErrorKind::UnknownArgument => {
            let (command, path) = named(root, argv);
            let word = text(ContextKind::InvalidArg);
            let fault = match word.strip_prefix("--") {
                // Shown with one dash, as in all texts here.
                Some(flag) => {
                    let near = nearest(flag, command.get_arguments().filter_map(clap::Arg::get_long));
                    let hint = near.map_or_else(|| ".".to_owned(), |near| format!("; did you mean -{near}?"));
                    format!("{path} has no flag -{flag}{hint}")
                }
                None if word.starts_with('-') => {
                    format!("{path} takes no argument {word:?} here: flags go before arguments.")
                }
                None => match SUBJECT_FLAGS.iter().find(|(command, _)| *command == path) {
                    Some((_, flag)) if quoting.is_empty() => {
                        format!("{path} takes no argument {word:?}; did you mean -{flag}={word}?")
                    }
                    _ => format!("{path} takes no argument {word:?}.{quoting}"),
                },
            };
            Output::stderr_line(format!("{fault} All are listed by: {path} -h"), 1)
        }
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            let (_, path) = named(root, argv);
            // clap gives the flag as in a usage line: --flag <VALUE>.
            let flag =
                text(ContextKind::InvalidArg).trim_start_matches('-').split([' ', '=', '[']).next().unwrap_or_default();
            let fault = match (text(ContextKind::InvalidValue), std::error::Error::source(error)) {
                ("", _) => format!("-{flag} needs a value."),
                (value, Some(cause)) if cause.is::<std::num::ParseIntError>() => {
                    format!("-{flag}={value}: not a whole number.")
                }
                (value, Some(cause)) => format!("-{flag}={value}: {cause}."),
                (value, None) => format!("-{flag}={value} is not possible."),
            };
            Output::stderr_line(format!("{fault}{quoting} For its values, see: {path} -h"), 1)
        }
        // Only the usage is printed, without the command's description, as other programs do.
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let help = respell(error);
            let usage = help.find("Usage:").map_or(help.as_str(), |start| &help[start..]);
            Output::stderr_line(usage.trim_end(), 1)
        }
        _ => Output::stderr_line(respell(error).trim_end(), 1),
    }
}

/// A hint to quote a flag that PowerShell has split at its first dot, as it does with `-bind=10.0.0.5`.
pub(super) fn quoting_hint(argv: &[String]) -> Option<String> {
    let start = argv.iter().position(|word| word == "--")?;
    let (name, value) = argv[..start].last()?.strip_prefix("--")?.split_once('=')?;
    let rest = argv.get(start + 1)?;
    // After a non-empty value, a word such as `./x` is more likely a separate argument.
    let continues = value.is_empty() || rest.chars().nth(1).is_some_and(char::is_alphanumeric);
    if value.contains('.') || !rest.starts_with('.') || !continues {
        return None;
    }
    Some(format!("In PowerShell, a flag with a dot needs quotes: '-{name}={value}{rest}'."))
}

/// The command named by the first words, and its full name.
fn named<'a>(root: &'a Command, argv: &[String]) -> (&'a Command, String) {
    let mut command = root;
    let mut path = root.get_name().to_owned();
    for word in argv {
        let Some(inner) = command.find_subcommand(word) else { break };
        command = inner;
        path = format!("{path} {word}");
    }
    (command, path)
}
