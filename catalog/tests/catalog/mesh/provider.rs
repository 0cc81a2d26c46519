//! A root whose key an external provider holds.

use super::*;
use lictor_catalog::Authority;
use lictor_catalog::command::{CaUpdate, PROVIDER_LEVEL, Successor};
use lictor_catalog::replication::Intermediate;

fn update(predecessor: &'static str, id: &'static str, key: &'static str) -> Box<CaUpdate> {
    let root = Authority { id: id.into(), key: key.into(), ..Authority::default() };
    let signing = root.signing.clone();
    let successor =
        Successor { predecessor: predecessor.into(), root, cross_signed: "".into(), trust_predecessor_until_ms: 9 };
    Box::new(CaUpdate { signing, config: "{}".into(), forced: false, successor: Some(successor) })
}

fn delegated() -> (Mesh, MeshCommand) {
    let authority = Arc::new(Authority { key: "signing key".into(), ..Authority::default() });
    let provider = "credentials".to_owned().into();
    let intermediate = Intermediate { root: "a".into(), authority };
    let mut mesh = Mesh::new();
    let command = MeshCommand::DelegateCa { update: update("", "a", ""), provider, intermediate, cas: None };
    mesh.apply(Command::FeatureLevel(PROVIDER_LEVEL));
    mesh.write(command.clone()).expect("the first root");
    (mesh, command)
}

#[test]
fn the_formats_stay() {
    let (mesh, command) = delegated();
    let stored = [
        Entry { time_ms: 1, id: 2, command: Command::Mesh(command) }.encode().to_vec(),
        mesh.0.chunks().flatten().collect(),
    ];
    assert!(Restore::whole(&stored[1]) == Ok(mesh.0));
    let found = stored.map(|bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()).join(" ");
    assert_eq!(found, include_str!("../../stored/provider.11.hex").trim());
}

#[test]
fn an_outdated_change_is_refused_and_a_built_in_root_drops_the_secrets() {
    let (mut mesh, command) = delegated();
    assert!(mesh.write(command).expect_err("outdated").contains("came first"));
    assert_eq!(mesh.0.signer().expect("a signer").key, "signing key");
    mesh.write(MeshCommand::ConfigureCa(update("a", "b", "root key"))).expect("a successor");
    assert_eq!(mesh.0.signer().expect("a signer").key, "root key");
    assert_eq!(Vec::from_iter(mesh.0.retired_intermediates().map(|one| one.authority.key.len())), [0]);
    assert_eq!(mesh.0.ca_provider(), None);
}
