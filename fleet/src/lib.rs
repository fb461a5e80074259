//! Several hosts under `muster up`: invitations, the table of hosts, and the store's voters.

pub mod voters;
