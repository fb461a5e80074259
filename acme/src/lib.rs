//! Orders and renews certificates by ACME.
