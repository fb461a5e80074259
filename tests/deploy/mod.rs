//! `muster deploy` with a current Compose, on a real engine and under requests.
//! `site.rs` has the project and the clients, and `stand_in.rs` the image for projects of several services.

mod bad_input;
mod bad_versions;
mod builds;
mod differential;
mod external_store;
mod images;
mod interruptions;
mod kept;
mod links;
mod names;
mod own_proxy;
mod plan;
mod project;
mod readiness;
mod recipes;
mod series;
mod site;
mod stand_in;
mod stop_first;
mod waiting;
mod way_back;
