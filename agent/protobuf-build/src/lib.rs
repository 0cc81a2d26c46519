//! Replaces the crate of this name in raft-proto's build script, which otherwise needs `protoc` 3.
//!
//! The generated parsers decode an unknown enum value as the default. They only read what this process has encoded:
//! bytes from disk or network go through `lictor_consensus::raft::codec`, which rejects unknown types.

use protobuf_codegen_pure::Codegen;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// Generates Rust code from raft-proto's schema. It has only the methods that raft-proto 0.7 calls.
#[derive(Default)]
pub struct Builder(Codegen);

impl Builder {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn search_dir_for_protos(&mut self, directory: &str) -> &mut Self {
        self.0.input(Path::new(directory).join("eraftpb.proto"));
        self
    }

    pub fn includes(&mut self, directories: &[String]) -> &mut Self {
        self.0.includes(directories);
        self
    }

    /// Does nothing, since the parser has Google's `.proto` files built in.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    pub fn generate(&mut self) {
        let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it for build scripts")).join("protos");
        fs::create_dir_all(&out).expect("OUT_DIR is writable");
        self.0.out_dir(&out).run().expect("raft-proto's schema is valid");
        fs::write(out.join("mod.rs"), "pub mod eraftpb;\n").expect("OUT_DIR is writable");
    }
}
