//! Replaces the CA in the folder of `secure init` in two repeatable steps: add the new CA, then drop the old one.
//! Agents need no manual step, since the old CA signs the new one.

use super::certificates;
use super::files::{self, PRIVATE, PUBLIC};
use super::folder::{CROSS_SIGNED, Folder};
use super::handshake::is_signed_by;
use crate::cli::tls::{authority_files, now, refused};
use crate::cli::verb::CommandError;
use lictor_api::ca::agents;
use lictor_api::ca::pem;

pub(super) const CA_DAYS: u32 = 3650;
/// Maximum number of cross-signed CA certificates that are kept, since verifiers limit the length of a chain.
const CROSS_SIGNED_MAX: usize = 4;

/// Generates a CA that signs from now on, unless a replacement has begun. The old one stays trusted. Returns the next steps.
pub(super) fn add(folder: &Folder) -> Result<String, CommandError> {
    let old = folder.ca()?;
    let steps =
        format!("==> A new CA has signed them. Once every server has its files, run: {}\n", drop_command(folder));
    let trusted = certificates(&old.certificate);
    if folder.is_replacing_ca()
        && trusted.starts_with(&certificates(&agents::signing_certificate(&old).map_err(refused)?))
    {
        return Ok(format!("==> This continues an unfinished replacement, so no further CA was generated\n{steps}"));
    }

    let (new, cross_signed) = agents::generate_successor(&old, CA_DAYS, now()).map_err(refused)?;
    let mut chain = certificates(&(cross_signed + &folder.cross_signed()?));
    chain.truncate(CROSS_SIGNED_MAX);

    let [ca_file, key_file] = folder.ca_files();
    let [ca_name, key_name] = authority_files(&folder.cluster.domain);
    folder.keep_copy(&ca_file, &ca_name)?;
    folder.keep_copy(&key_file, &key_name)?;
    // The key comes last, so that the old CA still signs after an interruption.
    files::write(&folder.operator(), CROSS_SIGNED, PUBLIC, &pem::certificates(&chain))?;
    files::write(&folder.operator(), &ca_name, PUBLIC, &(new.certificate + &old.certificate))?;
    files::write(&folder.operator(), &key_name, PRIVATE, &new.key)?;
    Ok(steps)
}

/// Removes all CAs but the signing one, unless a server still needs another. Returns the next steps.
pub(super) fn drop_old(folders: &[Folder]) -> Result<String, CommandError> {
    let folder = &folders[0];
    let all = folder.ca()?;
    let [ca_file, _] = folder.ca_files();
    let steps = format!(
        "==> Invited agents follow within an hour. Give {} to all other agents and HTTPS clients\n\
         ==> Replace the invitations of groups, which still trust the old CA\n",
        ca_file.display()
    );
    if !folder.is_replacing_ca() {
        let begin = folder.command("renew -new-ca");
        return Ok(format!("==> There was no old CA left to drop. A replacement begins with: {begin}\n{steps}"));
    }

    let current = agents::signing_certificate(&all).map_err(refused)?;
    let presented = Vec::from_iter(folders.iter().flat_map(Folder::presented));
    for (server, certificate) in &presented {
        if is_signed_by(certificate, &all.certificate) && !is_signed_by(certificate, &current) {
            return Err(CommandError::Refused(format!(
                "{server} still presents a certificate of the old CA: install its new files, reload it, and repeat this"
            )));
        }
    }

    let [ca_name, _] = authority_files(&folder.cluster.domain);
    folder.keep_copy(&ca_file, &ca_name)?;
    files::write(&folder.operator(), &ca_name, PUBLIC, &current)?;

    let servers = folders.iter().flat_map(|folder| folder.servers().into_values());
    let unseen = servers.filter(|server| !presented.iter().any(|(seen, _)| seen == server));
    let note = |server| {
        format!(
            "==> {server} was not checked. With a certificate of the old CA, it stays outside until it has its files\n"
        )
    };
    Ok(unseen.map(note).chain([steps]).collect())
}

/// A reminder to drop the old CA; empty unless a CA replacement is unfinished.
pub(super) fn replacement_note(folder: &Folder) -> String {
    if !folder.is_replacing_ca() {
        return String::new();
    }
    let command = drop_command(folder);
    format!("==> These files still trust an old CA. Once no server has a certificate of it, run: {command}\n")
}

fn drop_command(folder: &Folder) -> String {
    folder.command("renew -drop-old-ca")
}
