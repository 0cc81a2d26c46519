//! Discovery outside the mesh, for gRPC clients and plain Envoys, by state-of-the-world ADS.
//!
//! Pass a stream's bytes to [`Session::receive`], and watch the service behind each of [`Session::names`]. Whenever one
//! changes, pass [`Endpoints::of`] it to [`Session::update`]. After either, send what [`Session::response`] returns.

mod resources;
mod session;
#[cfg(test)]
mod tests;

pub use resources::Endpoints;
pub use session::Session;
