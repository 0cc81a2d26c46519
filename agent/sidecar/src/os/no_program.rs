//! Supervision needs signals, so no sidecar starts on Windows, and these types have no values.

use crate::environment::Variables;
use crate::error::Error;
use crate::settings::Settings;
use lictor_runtime::os::open_files::OpenFiles;
use lictor_runtime::os::signals::Signal;
use std::io;
use std::time::Duration;

pub(crate) enum Program {}

impl Program {
    pub(crate) fn find(_settings: &Settings, _open_files: Option<OpenFiles>) -> Result<Option<Self>, Error> {
        Err(Error::system("run a sidecar on Windows")(io::ErrorKind::Unsupported.into()))
    }

    pub(crate) const fn start(&self, _grace: Duration, _variables: &Variables) -> Result<Child, Error> {
        match *self {}
    }
}

pub(crate) enum Child {}

impl Child {
    pub(crate) async fn wait(&mut self) -> Result<u8, Error> {
        match *self {}
    }

    pub(crate) const fn signal(&self, _signal: Signal) {}

    pub(crate) const fn stop(&mut self, _signal: Signal) {}

    pub(crate) const fn kill(&self) {}

    pub(crate) async fn stop_group(&self, _grace: Duration) {}
}
