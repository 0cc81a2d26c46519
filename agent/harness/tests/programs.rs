//! Runs the drills and benchmarks briefly, and checks their output.

use lictor_harness::example::{check, example, output};

#[tokio::test]
async fn proxies_get_only_the_endpoints_that_change() {
    let text = output(example("proxies", None, &["--streams", "20"]), 2).await;
    assert!(text.contains("one change to the last of 20 streams"), "{text}");
}

#[tokio::test]
async fn growth_prints_a_line_for_each_watcher() {
    let text = output(example("growth", None, &["200", "2"]), 2).await;
    check(
        &text,
        &["200 nodes", "full reads", "no watcher", "everywhere?passing, gzip", "asked by DNS", "is down", "troubles"],
    );
}

#[tokio::test]
async fn figures_are_measured() {
    let text = output(example("figures", None, &["1"]), 6).await;
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 8, "{text}");
    assert!(lines[..6].iter().all(|line| line.contains(" median ")), "{text}");
    assert!(lines[6..].iter().all(|line| line.ends_with(" MiB")), "{text}");
}

#[tokio::test]
async fn a_short_drill_passes() {
    let text = output(example("drills", None, &["--steps", "rotate-key,restore,recover,restart-all"]), 10).await;
    check(&text, &["seed 1, 3 servers: rotate-key,restore,recover,restart-all: passed", "1 of 1 drills passed"]);
}

#[tokio::test]
async fn all_recipes_hold_while_servers_are_killed() {
    let text = output(example("coordination", None, &["10", "8"]), 4).await;
    check(
        &text,
        &[
            "kill -9 server",
            "the lock of a lost agent has passed on",
            " kills in ",
            "lock: increments",
            "election: leaders",
            "barrier: passes",
            "queue: items taken",
        ],
    );
}
