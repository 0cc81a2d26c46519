//! Searches the files of a change log, from the newest line to the oldest. No lock is held meanwhile.

use super::{BEGUN, ChangeLog, FILE_MAX, LOST, Series, date, flush};
use lictor_api::http::audit::{Entry, Findings, Search, SearchError};
use lictor_base::sync::lock;
use memchr::memmem::Finder;
use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::Semaphore;

/// Limits the searches that read files at the same time.
static SEARCHES: Semaphore = Semaphore::const_new(2);
/// How long a search waits for its turn, and then for the lines that are queued.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// Maximum size of the lines in a result, in bytes.
const RESULT_MAX: usize = 4 << 20;
/// How often a search begins again because a file was rotated under it.
const ATTEMPTS_MAX: usize = 3;

impl ChangeLog {
    pub(in crate::telemetry) async fn search(&self, search: Search) -> Result<Findings, SearchError> {
        let Ok(Ok(permit)) = tokio::time::timeout(WAIT_MAX, SEARCHES.acquire()).await else {
            return Err(SearchError::Busy);
        };
        let shared = Arc::clone(&self.shared);
        let directory = self.directory.clone();
        let work = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            if !flush(&shared, WAIT_MAX) {
                return Err(SearchError::File("the disk is too slow for its last lines".to_owned()));
            }
            let last_loss = lock(&shared.0).last_loss.max(modified(&directory.join(LOST)).ok());
            let findings = find(&directory, &search, date()).map_err(|cause| SearchError::File(cause.to_string()))?;
            Ok(Findings { last_loss: last_loss.map(|time| age(time, date())), ..findings })
        });
        work.await.unwrap_or(Err(SearchError::Busy))
    }
}

fn find(directory: &Path, search: &Search, now: SystemTime) -> io::Result<Findings> {
    let whole_reach = age(modified(&directory.join(BEGUN))?, now);
    let start = search.since.and_then(|since| now.checked_sub(since)).unwrap_or(SystemTime::UNIX_EPOCH);
    let mut findings = Findings { reach: whole_reach, ..Findings::default() };
    let mut found = Vec::new();

    for series in Series::ALL.into_iter().filter(|series| (*series == Series::Denials) == search.is_for_denials) {
        let files = open(directory, series)?;
        // The oldest file of a full series has replaced an older one.
        let oldest = files.get(series.old_files()).and_then(Option::as_ref);
        let reach = oldest.map_or(Ok(whole_reach), |file| first_time(file).map(|time| age(time, now)))?;
        findings.reach = findings.reach.min(reach);
        if matches!(series, Series::People | Series::Denials) {
            findings.reach_of_people = reach.min(whole_reach);
        }
        found.extend(newest_matches(files.iter().flatten(), search, start)?);
    }

    found.sort_by_key(|(time, _)| Reverse(*time));
    let total = found.len();
    let mut size = 0;
    let fitting = found.into_iter().map(|(_, line)| line).take(search.limit()).take_while(|line| {
        size += line.len();
        size <= RESULT_MAX
    });
    findings.lines = fitting.collect();
    findings.is_truncated = findings.lines.len() < total;
    Ok(findings)
}

/// Opens the files of a series, the newest first. Open files keep their lines through later rotations.
fn open(directory: &Path, series: Series) -> io::Result<Vec<Option<File>>> {
    let paths = Vec::from_iter((0..=series.old_files()).map(|age| series.path(directory, age)));
    let dates = || Vec::from_iter(paths[1..].iter().map(|path| modified(path).ok()));
    for _ in 0..ATTEMPTS_MAX {
        let before = dates();
        let files = paths.iter().map(|path| match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => file.map(Some),
        });
        let files = files.collect();
        if dates() == before {
            return files;
        }
    }
    Err(io::Error::other("its files are rotated too often; try again"))
}

/// The newest matching lines of some files, each with its time: one more than a result can hold, if there are so many.
fn newest_matches<'a>(
    files: impl Iterator<Item = &'a File>,
    search: &Search,
    start: SystemTime,
) -> io::Result<Vec<(SystemTime, String)>> {
    let required = search.required_texts();
    let finders = Vec::from_iter(required.iter().map(Finder::new));
    let mut found = Vec::new();
    let mut size = 0;
    for file in files {
        if file.metadata()?.modified()? < start {
            break;
        }
        let content = read(file)?;
        let folded = content.to_ascii_lowercase();
        let mut end = content.len();
        for begin in memchr::memrchr_iter(b'\n', &content).map(|position| position + 1).chain([0]) {
            let range = begin..std::mem::replace(&mut end, begin.saturating_sub(1)).max(begin);
            if finders.iter().all(|finder| finder.find(&folded[range.clone()]).is_some())
                && let Ok(line) = str::from_utf8(&content[range])
                && let Ok(entry) = serde_json::from_str::<Entry>(line)
                && time_of(&entry) >= start
                && search.matches(&entry)
            {
                size += line.len();
                found.push((time_of(&entry), line.to_owned()));
                if found.len() > search.limit() || size > RESULT_MAX {
                    return Ok(found);
                }
            }
        }
    }
    Ok(found)
}

fn read(mut file: &File) -> io::Result<Vec<u8>> {
    io::Seek::rewind(&mut file)?;
    let mut content = Vec::with_capacity(FILE_MAX);
    file.take(FILE_MAX as u64).read_to_end(&mut content)?;
    Ok(content)
}

/// The time of a file's first line, or the file's own date if that line is damaged.
fn first_time(file: &File) -> io::Result<SystemTime> {
    let mut line = Vec::new();
    BufReader::new(file.take(FILE_MAX as u64)).read_until(b'\n', &mut line)?;
    serde_json::from_slice(&line).map_or_else(|_damaged| file.metadata()?.modified(), |entry| Ok(time_of(&entry)))
}

fn time_of(entry: &Entry) -> SystemTime {
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(entry.time_ms())).unwrap_or(SystemTime::UNIX_EPOCH)
}

fn modified(path: &Path) -> io::Result<SystemTime> {
    fs::metadata(path)?.modified()
}

fn age(time: SystemTime, now: SystemTime) -> Duration {
    now.duration_since(time).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_api::call::{Call, Method, Params};

    fn search(params: &[(&str, &str)]) -> Search {
        let mut call = Call::new(Method::Get, "/", Params::default());
        params.iter().for_each(|(name, value)| call.params.push(*name, *value));
        Search::of(&call).unwrap()
    }

    #[test]
    fn a_full_series_shortens_only_its_own_reach() {
        let scratch = tempfile::tempdir().unwrap();
        let now = date();
        let minutes_ago = |minutes| now - Duration::from_mins(minutes);
        let line = |who: &str, minutes| {
            let unix_ms = Some(age(SystemTime::UNIX_EPOCH, minutes_ago(minutes)).as_millis() as u64);
            Entry { unix_ms, description: who.to_owned(), ..Entry::default() }.text() + "\n"
        };
        File::create(scratch.path().join(BEGUN)).unwrap().set_modified(minutes_ago(100)).unwrap();
        // A power cut has left a part of a line.
        fs::write(Series::People.path(scratch.path(), 0), line("Ops", 90) + "{\"time\":").unwrap();
        for age in 0..=Series::Changes.old_files() {
            fs::write(Series::Changes.path(scratch.path(), age), line("job", age as u64 + 1)).unwrap();
        }

        let found = find(scratch.path(), &search(&[("who", "oPs")]), now).unwrap();
        assert_eq!(found.lines, [line("Ops", 90).trim_end()]);
        assert_eq!([found.reach, found.reach_of_people], [12, 100].map(Duration::from_mins));

        let found = find(scratch.path(), &search(&[("limit", "2")]), now).unwrap();
        assert_eq!(found.lines, [line("job", 1).trim_end(), line("job", 2).trim_end()]);
        assert!(found.is_truncated);
        let found = find(scratch.path(), &search(&[("since", "5m30s")]), now).unwrap();
        assert_eq!((found.lines.len(), found.is_truncated), (5, false));
    }
}
