//! Every stored input gets the verdict of its folder, within the limits of its decoder.

use lictor_agent::malformed::{DECODERS, Decoder, Verdict, judge};
use lictor_harness::checkout;
use std::fs;
use std::sync::LazyLock;

/// One stored input.
pub(crate) struct Input {
    pub(crate) name: String,
    pub(crate) good: bool,
    pub(crate) bytes: Vec<u8>,
}

const CORPUS: &str = "agent/tests/malformed/corpus/";

/// A decoder's corpus, by name.
pub(crate) fn inputs(decoder: &Decoder) -> Vec<Input> {
    let mut inputs = Vec::new();
    for kind in ["good", "bad"] {
        let paths = checkout::files(&format!("{CORPUS}{}/{kind}/", decoder.name));
        assert!(!paths.is_empty(), "add an input in {CORPUS}{}/{kind} to Git", decoder.name);
        for path in paths {
            let name = path.strip_prefix(CORPUS).unwrap().to_owned();
            inputs.push(Input { name, good: kind == "good", bytes: fs::read(checkout::root().join(path)).unwrap() });
        }
    }
    inputs.sort_by(|a, b| a.name.cmp(&b.name));
    inputs
}

/// Initializes what is created once per process, so that its cost is not counted for any input.
static WARM: LazyLock<()> = LazyLock::new(|| {
    for decoder in DECODERS {
        for input in inputs(decoder).iter().filter(|input| input.good) {
            let _ = judge(decoder, &input.bytes);
        }
    }
});

/// Runs a property, and checks its allocations.
pub(crate) fn measured(decoder: &Decoder, bytes: &[u8]) -> Verdict {
    LazyLock::force(&WARM);
    let mut result = Ok(Ok(()));
    // A panic would leave the counter nested, and it aborts the process when shrinking has done that 64 times.
    let spent = allocation_counter::measure(|| result = std::panic::catch_unwind(|| judge(decoder, bytes)));
    let verdict = result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let allowed = decoder.cost.fixed + decoder.cost.per_byte * bytes.len() as u64;
    let name = decoder.name;
    let length = bytes.len();
    assert!(
        spent.bytes_total <= allowed,
        "{name}: {} bytes allocated for {length}: {allowed} allowed\n{}",
        spent.bytes_total,
        bytes.escape_ascii()
    );
    verdict
}

#[test]
fn stored_inputs_are_judged_as_they_are_filed() {
    let mut misfiled = Vec::new();
    for decoder in DECODERS {
        let inputs = inputs(decoder);
        for input in &inputs {
            let verdict = measured(decoder, &input.bytes);
            if verdict.is_ok() != input.good {
                misfiled.push(format!("{}: {verdict:?}", input.name));
            }
        }
        assert!(inputs.iter().any(|input| input.good), "{}: something is accepted", decoder.name);
        assert!(inputs.iter().any(|input| !input.good), "{}: something is refused", decoder.name);
    }
    assert!(misfiled.is_empty(), "misfiled:\n{}", misfiled.join("\n"));
}

#[test]
fn what_the_encoders_write_is_stored() {
    let store = std::env::var_os("STORE_SEEDS").is_some();
    for decoder in DECODERS {
        for (name, bytes) in (decoder.seeds)() {
            let path = checkout::root().join(format!("{CORPUS}{}/good/{name}.bin", decoder.name));
            if store && fs::read(&path).ok().as_ref() != Some(&bytes) {
                assert!(!path.exists(), "{} holds an older form: keep it under another name", path.display());
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(&path, &bytes).unwrap();
            }
            assert_eq!(fs::read(&path).ok(), Some(bytes), "{}", path.display());
        }
    }
}

#[test]
fn the_corpora_stay_small() {
    let total: usize = DECODERS.iter().flat_map(inputs).map(|input| input.bytes.len()).sum();
    assert!(total < 300 << 10, "{total} bytes: what is large is made by a test, not stored");
}
