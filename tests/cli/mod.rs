//! muster's own commands, and the program as a whole:
//! `up`, the web page, its help and its interface list.

mod connection;
mod conventions;
mod doctor;
mod huge_pages;
mod manual;
mod output;
mod overview;
mod password_file;
mod reference;
mod small_host;
mod terminal;
mod ui;
mod up;
