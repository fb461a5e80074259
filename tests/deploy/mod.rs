//! `muster deploy` with a current Compose, on a real engine and under requests.
//! `site.rs` has the project and the clients.

mod bad_input;
mod bad_versions;
mod interruptions;
mod kept;
mod links;
mod series;
mod site;
mod stop_first;
