//! Runs the agent as a Windows service, if the service control manager has started this process.
//!
//! Another thread receives the service's controls, and passes them on as signals.

use super::signals::Signal;
use lictor_base::sync::lock;
use lictor_catalog::Status;
use std::io;
use std::process::ExitCode;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use windows_service::service::{
    ServiceAccess, ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus, ServiceType,
};
use windows_service::service_control_handler::{self, ServiceControlHandlerResult, ServiceStatusHandle};
use windows_service::service_dispatcher;
use windows_service::service_manager::{ServiceManager, ServiceManagerAccess};
use winsafe::{HEVENTLOG, co};

/// The source name in the event log. A service with its own process may be installed under any name.
const NAME: &str = "lictor";
/// How long an agent that serves waits for its first join before it reports that it is running.
const JOIN_WAIT: Duration = Duration::from_secs(5);
/// A service that is still starting cannot be stopped, so one that waits for servers counts as running after this time.
const START_MAX: Duration = Duration::from_secs(20);
/// How long the manager should expect a start or a stop to take.
const WAIT_HINT: Duration = Duration::from_secs(30);

struct Service {
    handle: ServiceStatusHandle,
    state: ServiceState,
    is_stop_requested: bool,
    subscribers: Vec<(Signal, mpsc::Sender<()>)>,
}

/// This process's Windows service. `None` if it does not run as one.
static SERVICE: Mutex<Option<Service>> = Mutex::new(None);
/// Whether it is known if this process is a service.
static IS_DECIDED: (Mutex<bool>, Condvar) = (Mutex::new(false), Condvar::new());

impl Service {
    /// Reports `state` to the service control manager, unless a later state was reported already.
    fn report(&mut self, state: ServiceState, exit_code: ServiceExitCode) {
        use ServiceState::{Running, StartPending, StopPending, Stopped};
        let position = |state| [StartPending, Running, StopPending, Stopped].iter().position(|other| *other == state);
        if position(state) < position(self.state) {
            return;
        }
        self.state = state;

        let controls = ServiceControlAccept::STOP | ServiceControlAccept::SHUTDOWN | ServiceControlAccept::PARAM_CHANGE;
        let is_pending = matches!(state, StartPending | StopPending);
        let _ = self.handle.set_service_status(ServiceStatus {
            service_type: ServiceType::OWN_PROCESS,
            current_state: state,
            controls_accepted: if state == Running { controls } else { ServiceControlAccept::empty() },
            exit_code,
            checkpoint: is_pending.into(),
            wait_hint: if is_pending { WAIT_HINT } else { Duration::ZERO },
            process_id: None,
        });
    }

    /// Passes a signal to the agent. Returns false if the agent does not handle that signal yet.
    fn send(&self, signal: Signal) -> bool {
        let subscriber = self.subscribers.iter().find(|(subscribed, _)| *subscribed == signal);
        // A full channel has the same request already.
        subscriber.map(|(_, sender)| sender.try_send(())).is_some()
    }
}

fn report(state: ServiceState) {
    if let Some(service) = &mut *lock(&SERVICE) {
        service.report(state, ServiceExitCode::NO_ERROR);
    }
}

/// Runs the agent of this process, and reports its end to the manager.
pub fn run(agent: impl FnOnce() -> ExitCode) -> ExitCode {
    // The dispatcher blocks while the service runs, and fails at once in any other process.
    let dispatcher = std::thread::Builder::new().name("service".to_owned()).spawn(|| {
        let _ = service_dispatcher::start(NAME, service_main);
        decide();
    });
    if dispatcher.is_ok() {
        let (is_decided, changed) = &IS_DECIDED;
        drop(changed.wait_while(lock(is_decided), |is_decided| !*is_decided).unwrap_or_else(PoisonError::into_inner));
    }
    let code = agent();
    if let Some(service) = &mut *lock(&SERVICE) {
        // A requested stop is no failure, even if the agent could not leave: the manager would start it again.
        let has_failed = code != ExitCode::SUCCESS && !service.is_stop_requested;
        let exit_code = if has_failed { ServiceExitCode::ServiceSpecific(1) } else { ServiceExitCode::NO_ERROR };
        service.report(ServiceState::Stopped, exit_code);
    }
    code
}

fn decide() {
    *lock(&IS_DECIDED.0) = true;
    IS_DECIDED.1.notify_all();
}

/// The service's entry point. It ignores the arguments of `sc start`: the agent reads its own command line.
extern "system" fn service_main(_count: u32, _arguments: *mut *mut u16) {
    if let Ok(handle) = service_control_handler::register(NAME, handle_control) {
        let state = ServiceState::StartPending;
        *lock(&SERVICE) = Some(Service { handle, state, is_stop_requested: false, subscribers: Vec::new() });
        report(state);
    }
    decide();
    #[expect(clippy::disallowed_methods, reason = "the thread has nothing else to do")]
    std::thread::sleep(START_MAX);
    ready();
}

fn handle_control(control: ServiceControl) -> ServiceControlHandlerResult {
    let Some(service) = &mut *lock(&SERVICE) else { return ServiceControlHandlerResult::NotImplemented };
    match control {
        ServiceControl::Stop | ServiceControl::Shutdown => {
            service.is_stop_requested = true;
            service.report(ServiceState::StopPending, ServiceExitCode::NO_ERROR);
            // As Ctrl-C does, this ends an agent that still waits for an address or for servers.
            if !service.send(Signal::SIGINT) {
                std::thread::spawn(|| {
                    report(ServiceState::Stopped);
                    std::process::exit(1)
                });
            }
        }
        ServiceControl::ParamChange => _ = service.send(Signal::SIGHUP),
        ServiceControl::Interrogate => {}
        _ => return ServiceControlHandlerResult::NotImplemented,
    }
    ServiceControlHandlerResult::NoError
}

pub(super) fn is_service() -> bool {
    lock(&SERVICE).is_some()
}

/// Returns a channel that receives the service controls which stand for `signal`.
pub(super) fn subscribe(signal: Signal) -> mpsc::Receiver<()> {
    let (sender, receiver) = mpsc::channel(1);
    if let Some(service) = &mut *lock(&SERVICE) {
        service.subscribers.push((signal, sender));
    }
    receiver
}

pub(crate) fn has_stderr() -> bool {
    !is_service()
}

/// A service has no standard error, so the reason for its end goes to the event log.
pub fn report_failure(text: &str) {
    if !is_service() {
        return;
    }
    let text = lictor_base::redact::urls(text);
    if let Ok(log) = HEVENTLOG::RegisterEventSource(None, NAME) {
        let _ = log.ReportEvent(co::EVENTLOG::ERROR_TYPE, 0, 1, None, &[text], &[]);
    }
}

/// The status of a check of another service, and its state in words.
pub(crate) fn state_of(service: &str) -> io::Result<(Status, &'static str)> {
    let status = ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CONNECT)
        .and_then(|manager| manager.open_service(service, ServiceAccess::QUERY_STATUS)?.query_status());
    let missing = co::ERROR::SERVICE_DOES_NOT_EXIST.raw().cast_signed();
    Ok(match status.map(|status| status.current_state) {
        Ok(ServiceState::Running) => (Status::Passing, "running"),
        Ok(ServiceState::Stopped) => (Status::Critical, "stopped"),
        Ok(ServiceState::Paused) => (Status::Critical, "paused"),
        Ok(ServiceState::StartPending | ServiceState::ContinuePending) => (Status::Warning, "starting"),
        Ok(ServiceState::StopPending | ServiceState::PausePending) => (Status::Warning, "stopping"),
        Err(windows_service::Error::Winapi(error)) if error.raw_os_error() == Some(missing) => {
            (Status::Critical, "not installed")
        }
        Err(windows_service::Error::Winapi(error)) => return Err(error),
        Err(error) => return Err(io::Error::other(error)),
    })
}

/// Reports that the service is running.
pub fn ready() {
    report(ServiceState::Running);
}

/// Reports that the agent runs even if it reaches no member: it answers from its cache, and the boot must go on.
pub(crate) async fn ready_without_join() {
    tokio::time::sleep(JOIN_WAIT).await;
    ready();
}

pub fn stopping() {
    report(ServiceState::StopPending);
}

// The manager has no use for the following reports.

pub(crate) const fn silence_agent() {}

pub const fn sidecar_ready() {}

pub const fn sidecar_waits(_limit: Duration) {}

pub(crate) const fn loading() {}

pub fn start_failed(_lacks_address: impl FnOnce() -> bool) {}

pub const fn reloading() {}

pub const fn reloaded() {}

pub(crate) const fn watchdog_timeout() -> Option<Duration> {
    None
}

pub(crate) const fn notify_watchdog() {}
