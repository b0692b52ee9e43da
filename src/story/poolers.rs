//! Describes the state changes of connection poolers.

use super::{Level, Scene, Told, told};
use crate::events::{PoolerDeed, PoolerReport};

pub(super) fn seen(scene: &Scene<'_>, report: &PoolerReport) -> Told {
    let (me, pooler, took) = (scene.me(), &report.pooler, report.took);
    let (level, text) = match &report.deed {
        PoolerDeed::Paused { all: true } => {
            (Level::Info, format!("PgBouncer {pooler} paused its clients for the switchover in {took}"))
        }
        PoolerDeed::Paused { all: false } => {
            let text = format!(
                "PgBouncer {pooler} paused its clients for the switchover; transactions that did not finish within \
                 {took} will be terminated"
            );
            (Level::Warning, text)
        }
        PoolerDeed::NotPaused { why } => (
            Level::Warning,
            format!("PgBouncer {pooler} did not pause its clients for the switchover: {why}"),
        ),
        PoolerDeed::Led { resumed } => {
            let resumed = if *resumed { ", and resumed its clients" } else { "" };
            (Level::Info, format!("PgBouncer {pooler} was redirected to {me} in {took}{resumed}"))
        }
        PoolerDeed::Lost { why } => {
            (Level::Warning, format!("PgBouncer {pooler} could not be redirected to {me}: {why}"))
        }
        PoolerDeed::Found => (Level::Info, format!("PgBouncer {pooler} points to {me}")),
    };
    told(level, "pooler", text)
}
