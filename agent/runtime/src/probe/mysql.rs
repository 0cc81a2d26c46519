//! The logins of MySQL checks. A denied login counts against its account: MySQL may lock that, or delay each further login
//! by another second, during which it holds a connection even if the client has gone.
//!
//! So a user that was denied is replaced by the checks' default user, and the checks of one account share one login.
//! The login runs in its own task, and can outlast the run that began it.

use super::dialogue::{DialogueResult, End, Response, converse};
use super::{Execution, failed};
use crate::net::dial;
use crate::os::socket::keep_alive;
use crate::os::{clock, task};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::health::Contact;
use lictor_local::checks::Outcome;
use lictor_local::checks::database::{Database, Login};
use lictor_local::checks::protocol::RESPONSE_MAX;
use socket2::SockRef;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

/// Maximum number of remembered accounts. Beyond it, the one that was used least recently is forgotten.
const ACCOUNTS_MAX: usize = 16 << 10;
/// Timeout of an account's first login. It is long: denials before the agent's start may have raised MySQL's delay.
const FIRST_WAIT: Duration = Duration::from_secs(600);
/// Added to the duration of the previous login to get the timeout of the next one.
const WAIT_MARGIN: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(86_400);
/// While a login waits, `KEEP_ALIVE_PROBES` TCP keepalive probes, `KEEP_ALIVE_INTERVAL` apart, notice a dead machine.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_PROBES: u32 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct AccountKey {
    /// The server's resolved address, since checks may spell one server in several ways.
    address: Option<SocketAddr>,
    user: Vec<u8>,
    /// Separates monitors from local checks: a monitor must not see results for an address that it may not connect to.
    is_monitored: bool,
}

/// The accounts that checks have tried, each with the time of its last use.
#[derive(Debug, Default)]
pub(super) struct Accounts(Mutex<HashMap<AccountKey, (Arc<Account>, Instant)>>);

impl Accounts {
    fn get(&self, database: &Database, peers: &[SocketAddr], is_monitored: bool) -> Arc<Account> {
        let key = AccountKey { address: peers.iter().min().copied(), user: database.user(), is_monitored };
        let now = clock::now();
        let mut accounts = lock(&self.0);

        if accounts.len() >= ACCOUNTS_MAX
            && !accounts.contains_key(&key)
            && let Some(oldest) = accounts.iter().min_by_key(|(_, (_, used))| *used).map(|(key, _)| key.clone())
        {
            accounts.remove(&oldest);
        }

        let (account, used) = accounts.entry(key).or_insert_with(|| (Arc::default(), now));
        *used = now;
        Arc::clone(account)
    }
}

#[derive(Debug, Default)]
struct Account {
    /// Held during a login, so that an account has only one at a time.
    turn: Arc<tokio::sync::Mutex<()>>,
    history: Mutex<History>,
}

#[derive(Debug)]
struct History {
    was_denied: bool,
    /// The number of logins that have ended (`logins`), and the result of the latest (`last`).
    logins: u64,
    last: Option<DialogueResult>,
    /// The result for runs that time out while a login is pending. It passes only if a denial may explain the delay.
    interim: DialogueResult,
    /// The timeout of the next login.
    wait: Duration,
}

impl Default for History {
    fn default() -> Self {
        let interim = Ok(Outcome::Denied("the login is delayed, as after earlier denials".to_owned()));
        Self { was_denied: false, logins: 0, last: None, interim, wait: FIRST_WAIT }
    }
}

impl History {
    fn record(&mut self, result: DialogueResult, login: Login, duration: Duration) {
        let sufficient = (duration + WAIT_MARGIN).min(WAIT_MAX);
        match login {
            Login::Unsent => {}
            // Double the timeout: MySQL's delay may be longer than expected, and abandoned logins must not pile up.
            Login::Unanswered if duration >= self.wait => {
                self.interim.clone_from(&result);
                self.wait = (self.wait * 2).min(WAIT_MAX);
            }
            // The connection ended early. The next login may wait as long, since MySQL can delay its refusals too.
            Login::Unanswered => {
                self.interim.clone_from(&result);
                self.wait = self.wait.max(sufficient);
            }
            Login::Accepted => {
                self.interim = Err((End::TimedOut.to_string(), Contact::Responds));
                self.wait = sufficient;
            }
            Login::Denied => {
                self.interim.clone_from(&result);
                self.wait = sufficient;
                self.was_denied = true;
            }
        }

        self.logins += 1;
        self.last = Some(result);
    }

    /// The last result, if more than this number of logins have ended.
    fn result_after(&self, logins: u64) -> Option<DialogueResult> {
        if self.logins > logins { self.last.clone() } else { None }
    }
}

impl Account {
    /// Completes a login whose server has sent its greeting.
    async fn log_in(
        self: Arc<Self>,
        mut response: Response,
        database: Database,
        limit: Duration,
        _turn: OwnedMutexGuard<()>,
    ) -> DialogueResult {
        let start = clock::now();
        response.deadline = response.deadline.max(start + lock(&self.history).wait);

        let (result, login) = converse(response, &database, limit).await;
        lock(&self.history).record(result.clone(), login, clock::now().since(start));
        result
    }

    fn interim(&self) -> DialogueResult {
        lock(&self.history).interim.clone()
    }
}

impl Execution<'_> {
    /// Runs a MySQL check. The outer error is an outcome that says nothing about the server.
    pub(super) async fn check_mysql(
        &self,
        mut database: Database,
        limit: Duration,
        deadline: Instant,
    ) -> Result<DialogueResult, Outcome> {
        let address = database.address().to_owned();
        let not_connected = |error: io::Error| match failed(&format!("dial tcp {address}"), ": connect", &error) {
            Outcome::Failure { cause, contact } => Ok(Err((cause, contact))),
            other => Err(other),
        };
        let peers = match self.resolve(&address, limit / 2).await {
            Ok(peers) => peers,
            Err(error) => return not_connected(error),
        };

        let accounts = &self.shared.mysql_accounts;
        let mut account = accounts.get(&database, &peers, self.monitor.is_some());
        let mut logins = lock(&account.history).logins;
        if lock(&account.history).was_denied {
            database.use_own_user();
            account = accounts.get(&database, &peers, self.monitor.is_some());
            logins = lock(&account.history).logins;
        }

        let Ok(turn) = timeout(deadline.since(clock::now()), Arc::clone(&account.turn).lock_owned()).await else {
            return Ok(account.interim());
        };
        if let Some(result) = lock(&account.history).result_after(logins) {
            return Ok(result);
        }

        let mut response = match dial_mysql(&peers, deadline).await {
            Ok(response) => response,
            Err(error) => return not_connected(error),
        };
        // Wait for the greeting within the check's deadline. Only the login that follows may take longer.
        while database.exchange(&response.bytes) == database.exchange(&[]) {
            if let Err(end) = response.read_more().await {
                return Ok(Err((end.to_string(), response.contact())));
            }
        }

        let login = task::spawn(Arc::clone(&account).log_in(response, database, limit, turn));
        match timeout(deadline.since(clock::now()), login).await {
            Ok(result) => result.or(Err(Outcome::Stopped)),
            Err(_) => Ok(account.interim()),
        }
    }
}

async fn dial_mysql(peers: &[SocketAddr], deadline: Instant) -> io::Result<Response> {
    let stream = dial::any(peers).await?;
    keep_alive(&SockRef::from(&stream), KEEP_ALIVE_INTERVAL, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_PROBES)?;
    Ok(Response::new(Box::new(stream), RESPONSE_MAX, deadline))
}
