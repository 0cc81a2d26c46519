//! The two tiers of tests: `cargo test-quick`, and what `.ci/run` adds.

use super::check;
use lictor_harness::checkout::{self, root};
use std::collections::BTreeSet;
use std::process::Command;

fn cargo(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO")).args(args).arg("--offline").current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// The values of a flag in the commands of a file.
fn flag_values(path: &str, flag: &str) -> Vec<String> {
    let text = checkout::read(path);
    let words = Vec::from_iter(text.split([' ', '\n', '(', ')']));
    words.windows(2).filter(|pair| pair[0] == flag).map(|pair| pair[1].to_owned()).collect()
}

/// Each package of a build with its features.
fn features(selection: &[&str]) -> BTreeSet<String> {
    let tree = cargo(&[&["tree", "--no-default-features", "--prefix=none", "--format={p} {f}"], selection].concat());
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn the_quick_tests_share_the_build_of_the_program() {
    let excluded = flag_values(".cargo/config.toml", "--exclude");
    let exclusions = excluded.iter().flat_map(|name| ["--exclude", name]);
    let of_tests = features(&Vec::from_iter(exclusions.chain(["--workspace"])));
    let of_program = features(&["--edges=no-dev"]);
    // The top crate gains its features for tests, and the samples have no library.
    let is_expected = |line: &str| line.starts_with("lictor-agent ") || line.starts_with("lictor-examples ");
    let rebuilt = of_program.difference(&of_tests).filter(|line| !is_expected(line));
    check("the tests add features to these; name those in the top Cargo.toml:", &Vec::from_iter(rebuilt.cloned()));
}

#[test]
fn every_test_program_is_in_a_tier() {
    let programs = [".cargo/config.toml", ".ci/run"].map(|path| flag_values(path, "--test")).concat();
    let mut omitted = flag_values(".cargo/config.toml", "--exclude");
    omitted.retain(|name| !flag_values(".ci/run", "--package").contains(name));
    let metadata: serde_json::Value = cargo(&["metadata", "--no-deps", "--format-version=1"]).parse().unwrap();
    let mut missing = Vec::new();
    for package in metadata["packages"].as_array().unwrap() {
        for target in package["targets"].as_array().unwrap().iter().filter(|target| target["test"] == true) {
            let is_run = match target["kind"][0].as_str() {
                Some("test") => programs.iter().any(|name| target["name"] == *name),
                Some("lib") => !omitted.iter().any(|name| package["name"] == *name),
                _ => false,
            };
            if !is_run {
                missing.push(format!("{} of {}", target["name"], package["name"]));
            }
        }
    }
    check("add these to the alias in .cargo/config.toml, or to .ci/run:", &missing);
}
