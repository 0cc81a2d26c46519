"""Tests compare.py on a workspace whose crate `top` re-exports from the crates `first` and `second`."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

HERE = Path(__file__).parent
STAYING = "pub struct Lower; pub trait Base {}"
SPLIT = "pub struct Upper; impl Base for Upper {} impl From<Lower> for Upper { fn from(_: Lower) -> Self { Self } }"

# (released, current, what is reported). All released items are in `first`. The current ones are in `second`,
# except for `STAYING`.
CASES = [
    ("pub struct Moved; pub fn moved(a: Moved) {}", "mod m { pub struct N; } pub use m::N as Moved; pub fn moved(b: m::N) {}", None),
    ("pub struct Old; pub fn calls(f: impl Fn(Old)) {}", "pub struct New; pub use New as Old; pub fn calls(f: impl Fn(New)) {}", None),
    ("pub fn callback(f: impl Fn(u8)) {}", "pub fn callback(f: impl Fn(u16)) {}", "callback has another signature"),
    ("pub enum Grows { A }", "pub enum Grows { A, B(u8) }", None),
    ("pub struct Private(u8);", "pub struct Private { a: u8, b: u8 }", None),
    ("pub trait Optional { fn a(); }", "pub trait Optional { fn a() {} fn b() {} }", None),
    ("#[doc(hidden)] pub fn internal() {}", "", None),
    ("pub fn gains_const() {}", "pub const fn gains_const() {}", None),
    (SPLIT, SPLIT, None),
    ("pub fn removed() {}", "", "removed is removed or hidden"),
    ("pub fn hidden() {}", "#[doc(hidden)] pub fn hidden() {}", "hidden is removed or hidden"),
    ("pub mod module { pub fn a() {} }", "", "module is removed or hidden"),
    ("pub fn parameter() {}", "pub fn parameter(a: u8) {}", "parameter has another signature"),
    ("pub fn other(a: Grows) {}", "pub fn other(a: Moved) {}", "other has another signature"),
    ("pub fn bound<T>(a: T) {}", "pub fn bound<T: Send>(a: T) {}", "bound has another signature"),
    ("pub const fn constant() {}", "pub fn constant() {}", "constant has lost its const"),
    ("pub const WIDER: u8 = 1;", "pub const WIDER: u16 = 1;", "WIDER has another type"),
    ("pub struct Method; impl Method { pub fn a() {} }", "pub struct Method; impl Method { fn a() {} }", "Method::a is removed"),
    ("pub struct Field { pub a: u8 }", "pub struct Field { pub a: u8, pub b: u8 }", "Field has another complete list of fields"),
    ("pub struct Open;", "#[non_exhaustive] pub struct Open;", "Open has lost its complete list of fields"),
    ("pub enum Shrinks { A, B }", "pub enum Shrinks { A }", "Shrinks::B is removed"),
    ("pub enum Payload { A(u8) }", "pub enum Payload { A(u16) }", "Payload::A::0 has another type"),
    ("#[derive(Clone)] pub struct Derive;", "pub struct Derive;", "Derive has lost its implementation of core::clone::Clone"),
    ("pub struct Local(u8);", "pub struct Local(std::marker::PhantomPinned);", "Local has lost its implementation of core::marker::Unpin"),
    ("pub struct Bound<T>(T); impl<T> Bound<T> { pub fn a() {} }", "pub struct Bound<T>(T); impl<T: Copy> Bound<T> { pub fn a() {} }", "Bound::a has another impl header"),
    ("pub fn optional() {}", '#[cfg(feature = "extra")] pub fn optional() {}', "optional is removed or hidden (without default features)"),
    ("pub trait Demands {}", "pub trait Demands { fn a(&self); }", "Demands has the new required item a"),
]


def describe(root, first, second):
    sources = {
        "first": "pub mod inner { pub use crate::items::*; }\nmod items {\n" + "\n".join([STAYING, *first]) + "\n}",
        "second": "pub mod outer { pub use first::inner::*;\n" + "\n".join(second) + "\n}",
        "top": "pub use second::outer as api;",
    }
    dependencies = {"first": "", "second": 'first.path = "../first"', "top": 'second.path = "../second"'}
    for name, source in sources.items():
        (root / name / "src").mkdir(parents=True)
        (root / name / "src/lib.rs").write_text("#![allow(warnings)]\n" + source)
        manifest = f'[package]\nname = "{name}"\nedition = "2024"\n[features]\nextra = []\n[dependencies]\n{dependencies[name]}'
        (root / name / "Cargo.toml").write_text(manifest)
    (root / "Cargo.toml").write_text('[workspace]\nresolver = "3"\nmembers = ["first", "second", "top"]')
    subprocess.run(["cargo", "generate-lockfile", "--quiet", "--offline"], cwd=root, check=True)
    subprocess.run([HERE / "describe.sh", root, root / "target"], check=True)
    return root / "target/api"


class ApiTest(unittest.TestCase):
    def test_only_breaking_changes_are_reported(self):
        with tempfile.TemporaryDirectory() as directory:
            released = describe(Path(directory, "released"), [case[0] for case in CASES], [])
            current = describe(Path(directory, "current"), [], [case[1] for case in CASES])
            command = [sys.executable, HERE / "compare.py", released, current, "top"]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
        expected = sorted(f"top::api::{case[2]}" for case in CASES if case[2])
        reported = result.stdout.splitlines()[:-1]
        self.assertEqual((result.returncode, len(reported)), (1, len(expected)), result.stdout + result.stderr)
        for line, start in zip(reported, expected):
            self.assertTrue(line.startswith(start), f"{line!r} instead of {start!r}")


if __name__ == "__main__":
    unittest.main()
