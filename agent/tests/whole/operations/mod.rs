//! The commands and metrics with which an operator observes a cluster.

mod cli;
mod dashboard;
mod debug;
mod disruptions;
mod doctor;
mod notifications;
mod operate;
mod troubles;
mod verdicts;
