//! `pgfo rotate`: replaces the role's password, a member's certificate or the certificate authority while the cluster runs.

mod authority;
mod certificate;
mod cluster;
mod password;

use super::report::{Key, Report};
use super::{host, load};
use cluster::Cluster;
use pgfo_config::{Config, read_duration};
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_peer::Fingerprint;
use pgfo_set_up::files::AUTHORITY;
use pgfo_system::finding::Check;
use std::path::PathBuf;
use std::time::Duration;

const FINDINGS_WAIT_MAX: Duration = Duration::from_secs(5);

/// Arguments of `pgfo rotate`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 2 no such member; 5 refused, and nothing was changed; 6 unfinished, run the command again; \
         7 the daemon is unreachable."
)]
pub struct RotateArgs {
    #[command(subcommand)]
    command: RotateCommand,
    /// Checks every member and shows what would change, without changing anything.
    #[arg(long, global = true)]
    dry_run: bool,
    /// How long to wait for the members at each step.
    #[arg(long, global = true, value_name = "TIME", default_value = "30s", value_parser = read_duration)]
    timeout: Nanos,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Configuration file of the member whose daemon to contact.
    #[arg(long, short, global = true, value_name = "FILE", default_value = super::DEFAULT_CONFIG)]
    config: PathBuf,
}

#[derive(clap::Subcommand, Debug)]
enum RotateCommand {
    /// Gives the database role a new random password, and writes it to the password files of all members.
    Password,
    /// Gives members a new key and certificate, and retires their previous keys.
    Certificate {
        /// Names of the members. The default is this member.
        names: Vec<String>,
        /// Renews the certificates of all members.
        #[arg(long, conflicts_with = "names")]
        all: bool,
        /// Directory of the certificate authority.
        #[arg(long, value_name = "DIR", default_value = AUTHORITY)]
        authority: PathBuf,
    },
    /// Replaces the certificate authority, and the certificates of all members. Without the current authority's key, root on each
    /// other member must accept the new one.
    Authority {
        /// Directory of the current certificate authority, which the new one replaces.
        #[arg(long, value_name = "DIR", default_value = AUTHORITY)]
        authority: PathBuf,
        /// Only lets this member accept the new authority with this key, which the command on another member has printed.
        #[arg(long, value_name = "KEY")]
        accept: Option<Fingerprint>,
    },
}

/// Changes the role's password, and returns the notes for the operator.
pub(super) fn password(config: &Config, timeout: Duration) -> Result<Vec<String>, Refusal> {
    Ok(password::rotate(&Cluster::inspect(config, timeout, false)?)?.notes)
}

/// Runs the command.
pub fn run(args: &RotateArgs) -> anyhow::Result<Exit> {
    let config = load(&args.config)?;
    let mut report = Report::new(args.json, args.dry_run, &[Key::Changed]);
    if let RotateCommand::Authority { accept: Some(key), .. } = args.command {
        report.changed = !args.dry_run && authority::accept(&args.config, key)?;
        let verb = if args.dry_run { "would accept" } else { "accepts" };
        report
            .lines
            .push(format!("{} {verb} the certificate authority with the key {key}", config.node.name));
        return report.finish(Ok(Exit::Ok));
    }
    let rotated =
        Cluster::inspect(&config, Duration::from_nanos(args.timeout.0), args.dry_run).and_then(|cluster| {
            match &args.command {
                RotateCommand::Password => password::rotate(&cluster),
                RotateCommand::Certificate { names, all, authority } => {
                    certificate::rotate(&cluster, names, *all, authority)
                }
                RotateCommand::Authority { authority, .. } => {
                    authority::rotate(&cluster, authority, &args.config)
                }
            }
        });
    report.changed =
        !args.dry_run && rotated.as_ref().err().is_none_or(|refusal| refusal.exit == Exit::Unknown);
    match rotated {
        Ok(rotation) => rotation.describe(&mut report),
        Err(refusal) => {
            report.set("error", &refusal.why);
            return report.finish(Err(refusal));
        }
    }
    if !args.dry_run {
        // The members' findings follow within moments, and a script may run `pgfo status` next.
        let _shown_by_status = host::await_report(&config, FINDINGS_WAIT_MAX, |status| {
            status
                .findings
                .iter()
                .all(|finding| finding.check != Check::Rotation.name())
                .then_some(())
                .ok_or_else(String::new)
        });
    }
    report.finish(Ok(Exit::Ok))
}
