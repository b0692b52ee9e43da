//! The long operations on a whole cluster. They neither parse arguments nor print: an operation talks to the daemons through
//! [`client`], and to the operator through a [`dialog::Dialog`].

pub mod certificates;
pub mod claim;
pub mod client;
pub mod dialog;
pub mod former_manager;
pub mod leave;
pub mod locations;
pub mod restart;
pub mod restore;
pub mod rotate;
pub mod upgrade;
