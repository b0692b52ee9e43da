//! Lengthens the guard's reserve for a primary with many sessions, so that the guard begins earlier (L14). The reserve stays within
//! what `fencing.reserve` may be set to, so the lease still outlasts one lost heartbeat. If that is too short, a fault says so.

use super::guard::set_reserve;
use super::runner::{Context, Task};
use pgfo_actors::GuardSeen;
use pgfo_config::{Config, FencingMode};
use pgfo_core::Nanos;
use pgfo_postgres::Postmaster;
use pgfo_postgres::guard::SuspensionCost;
use pgfo_postgres::guard::protocol::ProcessId;
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use std::time::Duration;
use tokio::sync::watch;

/// A suspension has half of the reserve, and may take twice as long on a busy host.
const RESERVE_PER_COST: u64 = 4;

pub(crate) struct ReserveTask {
    guard: watch::Receiver<GuardSeen>,
    cost: Option<SuspensionCost>,
    /// The last reserve that this task has sent, or tried to send.
    sent: Option<Nanos>,
}

impl ReserveTask {
    pub(crate) const fn new(guard: watch::Receiver<GuardSeen>) -> Self {
        Self { guard, cost: None, sent: None }
    }

    /// A longer reserve is sent every time, because a new guard starts with the configured one.
    async fn send(&mut self, context: &Context) -> anyhow::Result<()> {
        let config = context.config.borrow().clone();
        let reserve = reserve_for(&config, self.cost);
        if reserve > config.fencing.reserve || self.sent.is_some_and(|sent| sent != reserve) {
            let guard = self.guard.borrow().clone();
            // After a failure, the guard's reserve is unknown, and equals none that could be wanted.
            self.sent = Some(Nanos(0));
            set_reserve(&config, &guard, reserve).await?;
            self.sent = Some(reserve);
        }
        Ok(())
    }
}

impl Task for ReserveTask {
    const NAME: &'static str = "fencing reserve";

    fn interval(&self) -> Duration {
        Duration::from_secs(10)
    }

    fn failed(why: &str) -> Finding {
        let what = format!("the daemon cannot adjust fencing.reserve to the number of sessions: {why}");
        Finding::new(
            Check::FencingTime,
            what,
            "check that the guard is running, and the daemon's access to /proc",
        )
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        // A shorter lease needs its shorter reserve at once, even if the measurement fails or waits for the disk.
        self.send(context).await?;
        let (before, measured) = (self.cost, measure(context).await?);
        self.cost = steadied(before, measured);
        if self.cost != before {
            self.send(context).await?;
        }
        Ok(self.cost.and_then(|cost| fault(&context.config.borrow(), cost)).into_iter().collect())
    }
}

async fn measure(context: &Context) -> anyhow::Result<Option<SuspensionCost>> {
    let data_dir = {
        let (config, view) = (context.config.borrow(), context.view.borrow());
        let is_guarded = config.fencing.mode != FencingMode::Off && view.primary() == Some(view.me());
        config.postgres.as_ref().filter(|_| is_guarded).map(|postgres| postgres.data_directory.clone())
    };
    let Some(data_dir) = data_dir else { return Ok(None) };
    blocking(move || {
        // The postmaster's monitor reports why there is none.
        let Ok(postmaster) = Postmaster::open(&data_dir) else { return Ok(None) };
        SuspensionCost::measure(&data_dir, ProcessId(postmaster.pid()))
    })
    .await
}

/// Keeps the earlier measurement if the new one is close to it, so that noise changes neither the reserve nor the status.
fn steadied(before: Option<SuspensionCost>, measured: Option<SuspensionCost>) -> Option<SuspensionCost> {
    let new = measured?;
    before.filter(|old| (old.takes.0 / 2..=old.takes.0 + old.takes.0 / 4).contains(&new.takes.0)).or(measured)
}

const fn needed(cost: SuspensionCost) -> Nanos {
    Nanos::from_millis(cost.takes.as_millis().saturating_mul(RESERVE_PER_COST))
}

fn reserve_for(config: &Config, cost: Option<SuspensionCost>) -> Nanos {
    cost.map_or(Nanos(0), needed).min(config.longest_reserve()).max(config.fencing.reserve)
}

fn fault(config: &Config, cost: SuspensionCost) -> Option<Finding> {
    let (needed, longest) = (needed(cost).as_millis(), config.longest_reserve().as_millis());
    (needed > longest).then(|| {
        let what = format!(
            "fencing PostgreSQL's {} processes needs a reserve of {needed} ms on this host, but the lease allows only {longest} ms",
            cost.processes
        );
        let remedy = "choose a slower timing preset, raise lease.duration, or reduce the number of sessions";
        Finding::new(Check::FencingTime, what, remedy)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_config::LeaseTimes;

    const fn cost(millis: u64) -> SuspensionCost {
        SuspensionCost { processes: 2_000, takes: Nanos::from_millis(millis) }
    }

    #[test]
    fn the_reserve_grows_only_as_far_as_the_lease_outlasts_a_lost_heartbeat() {
        for (preset, longest) in [("fast", 235), ("default", 919), ("tolerant", 4_799)] {
            let text = format!(
                "[cluster]\nname = 'c'\n[node]\nname = 'n'\n[timing]\npreset = '{preset}'\n[postgres]\nconninfo = 'host=h'\n\
                 data_directory = '/d'\nbin_directory = '/b'\n[[member]]\nname = 'n'\naddress = '127.0.0.1:1'\nconninfo = 'host=h'\n"
            );
            let config = Config::parse("pgfo.toml".as_ref(), &text).unwrap().0;
            assert_eq!(reserve_for(&config, None), config.fencing.reserve);
            assert_eq!(reserve_for(&config, Some(cost(1))), config.fencing.reserve);

            let (fits, too_slow) = (cost(longest / 4), cost(longest / 4 + 1));
            assert_eq!(reserve_for(&config, Some(fits)).as_millis(), longest / 4 * 4);
            assert!(fault(&config, fits).is_none() && fault(&config, too_slow).is_some());

            let reserve = reserve_for(&config, Some(cost(60_000)));
            assert_eq!(reserve.as_millis(), longest);
            let (heartbeat, timeout) = (config.heartbeat.interval, config.heartbeat.timeout);
            let times = LeaseTimes { lease: config.lease.duration, reserve, heartbeat, timeout };
            assert!(times.reserve_fits().is_ok() && times.outlasts_one_lost_heartbeat().is_ok());
        }
    }

    #[test]
    fn noise_does_not_change_the_cost() {
        let after = |millis| steadied(Some(cost(100)), Some(cost(millis))).unwrap().takes.as_millis();
        assert_eq!([40, 60, 120, 130].map(after), [40, 100, 100, 130]);
        assert_eq!(steadied(Some(cost(100)), None), None);
    }
}
