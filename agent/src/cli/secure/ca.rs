//! Replaces the CA in the folder in two steps. Agents need none, since the old CA signs the new one.

use super::address::Address;
use super::files::{self, PRIVATE, PUBLIC};
use super::folder::{CROSS_SIGNED, Folder};
use super::{certificates, to_pem};
use crate::cli::tls::{authority_files, now, refused};
use crate::cli::verb::CommandError;
use lictor_api::ca::agents;

pub(super) const CA_DAYS: u32 = 3650;
/// Verifiers limit the length of a chain.
const CROSS_SIGNED_MAX: usize = 4;

/// Generates a CA that signs from now on. The old one stays trusted. Returns the next steps.
pub(super) fn add(folder: &Folder) -> Result<String, CommandError> {
    let old = folder.ca()?;
    let [ca_file, key_file] = folder.ca_files();
    if certificates(&old.certificate).len() > 1 {
        return Err(CommandError::Refused(format!(
            "{} has several CAs already. Run lictor secure renew, install the certificates on all servers, and then run lictor secure renew -drop-old-ca",
            ca_file.display()
        )));
    }
    let (new, cross_signed) = agents::generate_successor(&old, CA_DAYS, now()).map_err(refused)?;
    let mut chain = certificates(&(cross_signed + &folder.cross_signed()?));
    chain.truncate(CROSS_SIGNED_MAX);
    let [ca_name, key_name] = authority_files(&folder.cluster.domain);
    folder.keep_copy(&ca_file, &ca_name)?;
    folder.keep_copy(&key_file, &key_name)?;
    // The key comes last, so that the old CA still signs after an interruption.
    files::write(&folder.operator(), CROSS_SIGNED, PUBLIC, &to_pem(&chain))?;
    files::write(&folder.operator(), &ca_name, PUBLIC, &(new.certificate + &old.certificate))?;
    files::write(&folder.operator(), &key_name, PRIVATE, &new.key)?;
    Ok("==> A new CA has signed them. Once every server has its files, run: lictor secure renew -drop-old-ca\n"
        .to_owned())
}

/// Leaves only the CA that signs. `verified` lists the servers whose HTTPS port the folder's CAs verify at that moment.
/// Returns the next steps.
pub(super) fn drop_old(folder: &Folder, verified: impl Fn() -> Vec<Address>) -> Result<String, CommandError> {
    let all = folder.ca()?;
    if certificates(&all.certificate).len() == 1 {
        return Ok(
            "==> There was no old CA to drop. To replace the CA, begin with lictor secure renew -new-ca\n".to_owned()
        );
    }
    let current = agents::signing_certificate(&all).map_err(refused)?;
    let [ca_file, _] = folder.ca_files();
    let [ca_name, _] = authority_files(&folder.cluster.domain);
    let before = verified();
    folder.keep_copy(&ca_file, &ca_name)?;
    files::write(&folder.operator(), &ca_name, PUBLIC, &current)?;
    let after = verified();
    if let Some(server) = before.iter().find(|server| !after.contains(server)) {
        files::write(&folder.operator(), &ca_name, PUBLIC, &all.certificate)?;
        return Err(CommandError::Refused(format!(
            "{server} still presents a certificate of the old CA: install its new files, reload it, and repeat this"
        )));
    }
    Ok(format!(
        "==> Invited agents follow within an hour. Give {} to all other agents and HTTPS clients\n\
         ==> Replace the invitations of groups, which still trust the old CA\n",
        ca_file.display()
    ))
}
