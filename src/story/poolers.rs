//! Describes the state changes of connection poolers.

use super::{Description, Level, Scene, description};
use pgfo_events::{PoolerAction, PoolerReport};

pub(super) fn seen(scene: &Scene<'_>, report: &PoolerReport) -> Description {
    let (me, pooler, took) = (scene.me(), &report.pooler, report.took);
    let (level, text) = match &report.action {
        PoolerAction::Paused { all: true } => {
            (Level::Info, format!("PgBouncer {pooler} paused its clients for the switchover in {took}"))
        }
        PoolerAction::Paused { all: false } => {
            let text = format!(
                "PgBouncer {pooler} paused its clients for the switchover; transactions that did not finish within \
                 {took} will be terminated"
            );
            (Level::Warning, text)
        }
        PoolerAction::NotPaused { why } => (
            Level::Warning,
            format!("PgBouncer {pooler} did not pause its clients for the switchover: {why}"),
        ),
        PoolerAction::Led { resumed } => {
            let resumed = if *resumed { ", and resumed its clients" } else { "" };
            (Level::Info, format!("PgBouncer {pooler} was redirected to {me} in {took}{resumed}"))
        }
        PoolerAction::Lost { why } => {
            (Level::Warning, format!("PgBouncer {pooler} could not be redirected to {me}: {why}"))
        }
        PoolerAction::Found => (Level::Info, format!("PgBouncer {pooler} points to {me}")),
    };
    description(level, "pooler", text)
}
