//! Processes items on several threads and delivers the results in the order of the items. Each free thread takes the next item.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError, mpsc};

/// Processes each item on `threads` threads. `each` receives the results in the order of the items, and decides whether to
/// continue.
pub(crate) fn in_order<I, T: Send, F: FnMut(I) -> T>(
    threads: usize,
    items: impl Iterator<Item = I> + Send,
    worker: impl Fn() -> F + Sync,
    mut each: impl FnMut(T) -> bool,
) {
    let items = Mutex::new(items.enumerate());
    let (sender, receiver) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            let (sender, items, worker) = (sender.clone(), &items, &worker);
            scope.spawn(move || {
                let mut make = worker();
                let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
                while let Some((at, item)) = next() {
                    if sender.send((at, make(item))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        // Results that finished before the result of an earlier item. There are few, because each thread takes the next item.
        let mut early = BTreeMap::new();
        let mut due = 0;
        for (at, made) in receiver {
            early.insert(at, made);
            while let Some(made) = early.remove(&due) {
                due += 1;
                if !each(made) {
                    return;
                }
            }
        }
    });
}

/// Processes every item as [`in_order`] does, calls `done` after each, and returns all results.
pub(crate) fn all_in_order<I, T: Send>(
    threads: usize,
    items: impl Iterator<Item = I> + Send,
    make: impl Fn(I) -> T + Sync,
    mut done: impl FnMut(),
) -> Vec<T> {
    let mut all = Vec::new();
    let keep = |made| {
        all.push(made);
        done();
        true
    };
    in_order(threads, items, || &make, keep);
    all
}
