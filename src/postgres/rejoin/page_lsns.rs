//! Reads the LSN of every table and index page. The pages show which changes the data has if its WAL no longer does.

use super::error::{RejoinError, at};
use super::primary::Primary;
use super::progress::Meter;
use super::saved;
use pgfo_events::Lsn;
use pgfo_events::rejoin::{News, Step};
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::Path;

/// The progress is reported after each file that crosses a multiple of this size.
const PROGRESS_BYTES: u64 = 64 << 20;

/// Returns a file with a page that was changed after `limit`, and the LSN of that page.
pub(super) fn find_later(
    data: &Path,
    page_bytes: usize,
    limit: Lsn,
    primary: &Primary<'_>,
    on_news: &mut dyn FnMut(News),
) -> Result<Option<(String, Lsn)>, RejoinError> {
    on_news(News::Note(format!("reading all pages, to verify that none was changed after {limit}")));
    let mut files = saved::files(data).map_err(at("could not list the files in", data))?;
    files.retain(|(name, _)| is_main_fork(name));
    let total_bytes = files.iter().map(|(_, size)| size).sum();
    let mut meter = Meter::new(Step::Settle);
    let mut done_bytes = 0;
    for (name, size) in files {
        let path = data.join(&name);
        let latest = latest_lsn(&path, size, page_bytes).map_err(at("could not read", &path))?;
        // An index build or a table rewrite fills a new file without flushing its WAL first.
        if latest > limit && primary.has_file(&name)? {
            return Ok(Some((name, latest)));
        }
        done_bytes += size;
        if done_bytes % PROGRESS_BYTES < size {
            on_news(News::Progress(meter.progress(done_bytes, total_bytes)));
        }
    }
    Ok(None)
}

fn is_main_fork(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    ["base/", "global/", "pg_tblspc/"].iter().any(|dir| path.starts_with(dir))
        && name.split('.').all(|number| number.parse::<u32>().is_ok())
}

fn latest_lsn(path: &Path, size: u64, page_bytes: usize) -> io::Result<Lsn> {
    let mut file = BufReader::with_capacity(1 << 20, File::open(path)?);
    let mut page = vec![[0; 4]; page_bytes / 4];
    let mut latest = 0;
    for _ in 0..size / page_bytes as u64 {
        file.read_exact(page.as_flattened_mut())?;
        // A page begins with the two halves of `pd_lsn`.
        let [high, low] = [page[0], page[1]].map(|half| u64::from(u32::from_ne_bytes(half)));
        latest = latest.max(high << 32 | low);
    }
    Ok(Lsn(latest))
}
