//! One agent and its machine: files, limits, logs and reloads.

mod full_disk;
mod host;
mod json_log;
mod limits;
mod reload;
mod restart;
mod sockets_and_files;
