//! Tests of the packages and of the documented setup commands, on hosts with systemd, and of the supervisor.

mod ansible;
mod audit;
mod backups;
mod containers;
mod contents;
mod credentials_and_leave;
mod encryption;
mod everything_on;
mod following;
#[path = "../hosts/mod.rs"]
mod hosts;
mod joining;
mod least_privilege;
mod major_upgrade;
mod migration;
mod new_addresses;
mod observed;
#[path = "../shared/once.rs"]
mod once;
mod packages;
mod quick_start;
mod repairs;
mod rolling_upgrade;
mod second_site;
mod shared_hosts;
#[path = "../shared/slots.rs"]
mod slots;
mod supervisor;
mod support;
mod units;
mod vip;
mod webhook;
mod witnesses;
