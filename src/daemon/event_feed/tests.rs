//! Derives events from recorded logs, and from records that repeat or that a restarted daemon writes.

use super::feed::Feed;
use pgfo_actors::DurableRecords;
use pgfo_api::cluster_events::derive::Deriver;
use pgfo_core::BootNanos;
use pgfo_events::{Decision, Event, FenceReason, GuardReport, Observation, Record, Settings, Term};
use pgfo_log::{Durability, EventLog, LogOptions, LogReader};
use pgfo_replay::{Seq, WallNanos};
use std::sync::Arc;

fn recorded(name: &str) -> (Settings, Vec<Record>) {
    let path = format!("{}/../../tests/golden/logs/{name}.log", env!("CARGO_MANIFEST_DIR"));
    let records: Vec<Record> = LogReader::<Event>::open(path).unwrap().map(Result::unwrap).collect();
    let Event::Observed(Observation::ProcessStarted(start)) = &records[0].event else { panic!("{name}") };
    (start.settings.clone(), records)
}

fn record(seq: u64, event: Event) -> Record {
    Record { seq: Seq(seq), boot: BootNanos(seq), wall: WallNanos(0), actor: 0, cause: None, event }
}

/// Returns each event with its reason.
fn words(deriver: &mut Deriver, records: &[Record]) -> Vec<String> {
    let events = records.iter().flat_map(|record| deriver.derive(record));
    events
        .map(|it| format!("{} {}", it.event.word(), it.reason.unwrap_or_default()).trim().to_owned())
        .collect()
}

#[test]
fn recorded_logs_give_each_event_once() {
    let standby = "start, new-primary adoption, follow adoption";
    for (name, expected) in [
        (
            "revision_5_node1",
            "start, promote adoption, primary-down, fence postgres-down, new-primary failover, disconnect"
                .to_owned(),
        ),
        ("revision_5_node2", format!("{standby}, primary-down, promote failover")),
        (
            "revision_5_node3",
            format!("{standby}, primary-down, new-primary failover, follow failover, disconnect, disconnect"),
        ),
        ("revision_7_forwarded_switchover", format!("{standby}, new-primary switchover, follow switchover")),
        (
            "revision_7_automatic_rejoin",
            "start, promote adoption, disconnect, disconnect, fence lease-expired, primary-down, reconnect, \
             new-primary failover, reconnect, rejoin follow, follow failover"
                .to_owned(),
        ),
    ] {
        let (settings, records) = recorded(name);
        assert_eq!(words(&mut Deriver::new(settings), &records).join(", "), expected, "{name}");
    }
}

#[test]
fn a_tenure_ends_with_one_fence() {
    let (settings, mut records) = recorded("revision_5_node1");
    let announced =
        records.iter().position(|it| matches!(it.event, Event::Decided(Decision::PrimaryAnnounced(_))));
    records.truncate(announced.unwrap() + 1);
    let mut primary = Deriver::new(settings);
    words(&mut primary, &records);
    let term = Term(1);
    let ordered = |term, why| record(1, Event::Decided(Decision::FenceOrdered { term, why }));
    let released = record(1, Event::Decided(Decision::LeaseReleased { term, last_number: 1 }));
    let by_guard = record(1, Event::Observed(Observation::GuardReported(GuardReport::Fenced { term })));
    let of = |records: &[Record]| words(&mut primary.clone(), records);

    let repeated = [
        ordered(term, FenceReason::NotServing),
        ordered(term, FenceReason::PostmasterGone),
        released.clone(),
    ];
    assert_eq!(of(&repeated), ["fence not-serving"]);
    // The guard fenced while the daemon was down, and PostgreSQL is either still stopped or already a standby.
    assert_eq!(
        of(&[by_guard.clone(), ordered(term, FenceReason::FoundDown), released.clone()]),
        ["fence lease-expired"]
    );
    assert_eq!(
        of(&[by_guard.clone(), released.clone(), by_guard, released.clone()]),
        ["fence lease-expired"]
    );
    assert_eq!(
        of(&[released.clone(), ordered(Term(0), FenceReason::NoLease)]),
        ["fence demoted", "fence not-elected"]
    );
}

#[tokio::test]
async fn the_feed_reads_from_the_log_what_the_stream_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let log = Arc::new(EventLog::<Event>::open(dir.path(), LogOptions::default()).unwrap().log);
    let stream = DurableRecords::new(Seq(1));
    // Every hundredth record is an event.
    let append = async |seqs: std::ops::RangeInclusive<u64>| {
        let event = |seq| match seq % 100 {
            0 => Event::Decided(Decision::FenceOrdered { term: Term(seq), why: FenceReason::LeaseExpired }),
            _ => Event::Observed(Observation::LogRecovered),
        };
        let batch: Vec<Record> = seqs.map(|seq| record(seq, event(seq))).collect();
        stream.appended(&batch);
        stream.flushed(log.append(batch, Durability::Flushed).unwrap().await.unwrap());
    };
    append(1..=250).await;
    let mut feed = Feed::new(stream.subscribe(), Arc::clone(&log), recorded("revision_5_node1").0, Seq(101));
    append(251..=300).await;
    let mut events = feed.past(usize::MAX).await.unwrap().events;
    for first in (301..3000).step_by(300) {
        append(first..=first + 299).await;
    }
    while feed.through() < 3000 {
        events.extend(feed.next().await.unwrap().unwrap().events);
    }
    let records: Vec<u64> = events.iter().filter_map(|event| event.record).collect();
    assert_eq!(records, (200..=3000).step_by(100).collect::<Vec<_>>());
}
