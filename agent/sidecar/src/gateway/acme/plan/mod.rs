//! Decides which certificates to order, and what a row holds after each step. It has no I/O.
//!
//! Dates are the CA's, in seconds since 1970, so that a gateway's own clock decides nothing.

use lictor_catalog::acme::{AcmeCertificate, AcmeFailure, AcmeRow, LETS_ENCRYPT};

const HOUR: u64 = 60 * 60;
/// The seconds after a row's last write at which its claim lapses.
pub(super) const CLAIM_TIME: u64 = 30;
/// Let's Encrypt allows five failures of a host in an hour, and pauses a host that keeps failing.
const DELAY_MIN: u64 = 5 * 60;
const DELAY_MAX: u64 = 6 * HOUR;
/// The wait after the first failures that are not the host's, such as a lost connection.
const BRIEF_DELAY: u64 = 15;
const BRIEF_ATTEMPTS_MAX: u32 = 2;
/// The longest `Retry-After` that is obeyed. No documented limit lasts longer.
pub(super) const RETRY_AFTER_MAX: u64 = 7 * 24 * HOUR;
/// The earliest renewal, whatever a CA suggests. Let's Encrypt issues five certificates for a host in a week.
const RENEWAL_AGE_MIN: u64 = 34 * HOUR;
/// Let's Encrypt allows an account 300 orders in this time.
const ORDER_WINDOW: u64 = 3 * HOUR;
const ORDERS_KEPT: usize = 8;
/// An order is given up after this many attempts, since only that one may be stuck.
const RESUMPTIONS_MAX: u32 = 4;

/// What is known of one host.
#[derive(Clone, Copy)]
pub(super) struct Host<'a> {
    /// An empty row if the host has none yet.
    pub(super) row: &'a AcmeRow,
    /// The seconds since the row's last write.
    pub(super) age: u64,
    /// The date at which the CA suggests the renewal of the row's certificate.
    pub(super) suggested: Option<u64>,
}

/// Why a host needs work, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Resumption,
    Renewal,
    First,
    Retry,
}

impl Host<'_> {
    pub(super) fn need(&self, now: u64) -> Option<Need> {
        let AcmeRow { certificate, claim, attempts, order, failure, written_at, .. } = self.row;
        let need = match certificate {
            _ if order.is_some() => Need::Resumption,
            Some(certificate) if *attempts <= 1 && now < certificate.validity.1 => Need::Renewal,
            _ if *attempts == 0 => Need::First,
            _ => Need::Retry,
        };
        let is_due = match (claim, failure, certificate) {
            // Gateways that keep dying before they store their order must not use up the CA's limits.
            (Some(_), ..) if order.is_none() && *attempts > BRIEF_ATTEMPTS_MAX => self.age >= delay(*attempts),
            (Some(_), ..) => self.age >= CLAIM_TIME,
            (None, Some(failure), _) => self.age >= failure.delay,
            (None, None, Some(AcmeCertificate { validity: (start, end), .. })) => {
                let quarter = end.saturating_sub(*start) / 4;
                let date =
                    self.suggested.map_or_else(|| default_renewal((*start, *end)), |date| date.min(end - quarter));
                now >= date.max(written_at + RENEWAL_AGE_MIN.min(end.saturating_sub(*written_at) / 4))
            }
            (None, None, None) => true,
        };
        is_due.then_some(need)
    }
}

/// The date from which a third of a certificate's lifetime is left.
pub(super) const fn default_renewal((start, end): (u64, u64)) -> u64 {
    end - end.saturating_sub(start) / 3
}

/// A date within the window that a CA suggests. It is spread over the certificates, and equal at all gateways.
pub(super) fn date_within((start, end): (u64, u64), certificate: &AcmeCertificate) -> u64 {
    start + u64::from(crc32c::crc32c(certificate.chain.as_bytes())) % end.saturating_sub(start).max(1)
}

/// The positions of the hosts of one CA that need work, the most urgent first. Also returns whether further ones wait for
/// the CA's limit of orders.
pub(super) fn choose(directory: &str, hosts: &[Host<'_>], recent_orders: usize, now: u64) -> (Vec<usize>, bool) {
    let mut due = Vec::from_iter((0..).zip(hosts).filter_map(|(position, host)| Some((host.need(now)?, position))));
    due.sort_by_key(|(need, position)| (*need, hosts[*position].row.written_at));

    let is_limited = directory.starts_with(LETS_ENCRYPT);
    let count = due.len();
    let mut orders = recent_orders;
    // Failing hosts leave room for new ones, and those for renewals.
    due.retain(|(need, _)| {
        let orders_max = match need {
            Need::Resumption => return true,
            Need::Renewal => 280,
            Need::First => 240,
            Need::Retry => 150,
        };
        let fits = !is_limited || orders < orders_max;
        orders += usize::from(fits);
        fits
    });
    (due.iter().map(|(_, position)| *position).collect(), due.len() < count)
}

/// The number of orders in these rows that count against the account's limit.
pub(super) fn recent_orders<'a>(rows: impl Iterator<Item = &'a AcmeRow>, now: u64) -> usize {
    rows.flat_map(|row| &row.ordered_at).filter(|date| now.saturating_sub(**date) <= ORDER_WINDOW).count()
}

fn delay(attempts: u32) -> u64 {
    (DELAY_MIN << attempts.saturating_sub(1).min(10)).min(DELAY_MAX)
}

/// Claims a row. Its last failure stays, so that the trouble lasts until there is a certificate.
pub(super) fn begin(row: &mut AcmeRow, claim: u64, now: u64) {
    row.claim = Some(claim);
    row.attempts = row.attempts.saturating_add(1);
    if row.order.is_none() {
        row.ordered_at.insert(0, now);
        row.ordered_at.truncate(ORDERS_KEPT);
    }
}

pub(super) fn succeed(row: &mut AcmeRow, certificate: AcmeCertificate) {
    row.certificate = Some(certificate);
    row.claim = None;
    row.attempts = 0;
    row.order = None;
    row.failure = None;
}

/// Ends a claim with a failure. `retry_after` is the CA's demand, in seconds.
pub(super) fn fail(row: &mut AcmeRow, cause: String, retry_after: u64, is_temporary: bool) {
    row.claim = None;
    if !is_temporary || row.attempts.is_multiple_of(RESUMPTIONS_MAX) {
        row.order = None;
    }
    let delay = if is_temporary && row.attempts <= BRIEF_ATTEMPTS_MAX { BRIEF_DELAY } else { delay(row.attempts) };
    row.failure = Some(AcmeFailure { cause, delay: delay.max(retry_after) });
}

#[cfg(test)]
mod tests;
