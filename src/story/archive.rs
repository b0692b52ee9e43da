//! Describes what a member has done about the WAL archive (A1, E13).

use super::{Description, Level, description};
use pgfo_events::ArchiveAction;

pub(super) fn handled(me: &str, action: ArchiveAction) -> Description {
    let (level, text) = match action {
        ArchiveAction::RestoreLimited { stray: Some(stray) } => (
            Level::Warning,
            format!(
                "{me} restores only the cluster's timelines: the WAL archive has timeline {}, which the cluster never had",
                stray.0
            ),
        ),
        ArchiveAction::RestoreLimited { stray: None } => (
            Level::Info,
            format!(
                "{me} restores only the cluster's timelines until it streams and has checked the WAL archive"
            ),
        ),
        ArchiveAction::RestoreReleased => (
            Level::Info,
            format!("{me} uses its own restore_command again: the WAL archive has no other timeline"),
        ),
        ArchiveAction::GapFound { segments } => (
            Level::Info,
            format!(
                "{me} archives the WAL from before its promotion that the former primary may not have archived (segments: {segments})"
            ),
        ),
        ArchiveAction::GapFilled { segments, left } => (
            Level::Info,
            format!(
                "WAL segments from before the failover are in the archive now (segments: {segments}, still missing: {left})"
            ),
        ),
        ArchiveAction::GapDismissed { segments, by_backup } => {
            let why = if by_backup { "a newer base backup exists" } else { "the operator acknowledged that" };
            let what = "no longer reports that the WAL archive lacks segments";
            (Level::Warning, format!("{me} {what}, because {why} (segments: {segments})"))
        }
        ArchiveAction::LeftoversDismissed => (
            Level::Info,
            format!(
                "{me} marked its remaining WAL segments as archived, because the primary has archived them"
            ),
        ),
    };
    description(level, "WAL archive", text)
}
