//! Replaces the CA in the folder in two steps. Agents need none, since the old CA signs the new one.

use super::certificates;
use super::files::{self, PRIVATE, PUBLIC};
use super::folder::{CROSS_SIGNED, Folder};
use crate::cli::tls::{authority_files, now, refused};
use crate::cli::verb::CommandError;
use lictor_api::ca::{agents, pem};

pub(super) const CA_DAYS: u32 = 3650;
/// Verifiers limit the length of a chain.
const CROSS_SIGNED_MAX: usize = 4;

/// Generates a CA that signs from now on. The old one stays trusted. Returns the next steps.
pub(super) fn add(folder: &Folder) -> Result<String, CommandError> {
    let old = folder.ca()?;
    let [ca_file, key_file] = folder.ca_files();
    if certificates(&old.certificate).len() > 1 {
        return Err(CommandError::Refused(format!(
            "{} has several CAs already. Install the certificates on all servers, and then run lictor secure renew -drop-old-ca",
            ca_file.display()
        )));
    }
    let (new, cross_signed) = agents::generate_successor(&old, CA_DAYS, now()).map_err(refused)?;
    let chain = certificates(&(cross_signed + &folder.cross_signed()?));
    let chain: String = chain.iter().take(CROSS_SIGNED_MAX).map(|certificate| pem::certificate(certificate)).collect();
    let [ca_name, key_name] = authority_files(&folder.cluster.domain);
    folder.keep_copy(&ca_file, &ca_name)?;
    folder.keep_copy(&key_file, &key_name)?;
    // The key comes last, so that the old CA still signs after an interruption.
    files::write(&folder.operator(), CROSS_SIGNED, PUBLIC, &chain)?;
    files::write(&folder.operator(), &ca_name, PUBLIC, &(new.certificate + &old.certificate))?;
    files::write(&folder.operator(), &key_name, PRIVATE, &new.key)?;
    Ok("==> A new CA has signed them. Once every server has its files, run: lictor secure renew -drop-old-ca\n"
        .to_owned())
}

/// Leaves only the CA that signs. Returns the next steps.
pub(super) fn drop_old(folder: &Folder) -> Result<String, CommandError> {
    let current = agents::signing_certificate(&folder.ca()?).map_err(refused)?;
    let [ca_file, _] = folder.ca_files();
    let [ca_name, _] = authority_files(&folder.cluster.domain);
    folder.keep_copy(&ca_file, &ca_name)?;
    files::write(&folder.operator(), &ca_name, PUBLIC, &current)?;
    Ok(format!(
        "==> Invited agents follow within an hour. Give {} to all other agents and HTTPS clients\n\
         ==> Replace the invitations of groups, which still trust the old CA\n",
        ca_file.display()
    ))
}
