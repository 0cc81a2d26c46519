//! `-log-json` takes effect before the command line is parsed, so that its errors are JSON too.

use lictor_runtime::console;

/// Switches the console to JSON if `argv`, as returned by `argv::normalise`, has `-log-json`.
pub(super) fn apply(argv: &[String]) {
    if is_requested(argv) {
        console::use_json();
    }
}

fn is_requested(argv: &[String]) -> bool {
    let words: Vec<&str> = argv.iter().map(String::as_str).take_while(|word| *word != "--").collect();
    let (["agent" | "sidecar", flags @ ..] | ["snapshot", "agent", flags @ ..]) = &words[..] else { return false };
    let value = flags.iter().rev().find_map(|flag| flag.strip_prefix("--log-json"));
    matches!(value, Some("" | "=1" | "=t" | "=T" | "=true" | "=TRUE" | "=True"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_flag_of_a_command_that_logs_counts() {
        for (line, expected) in [
            ("agent --dev --log-json", true),
            ("snapshot agent --log-json=true", true),
            ("agent --log-json --log-json=false", false),
            ("sidecar -- program --log-json", false),
            ("monitor --log-json", false),
        ] {
            assert_eq!(
                super::is_requested(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()),
                expected,
                "{line}"
            );
        }
    }
}
