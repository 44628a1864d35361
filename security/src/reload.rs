//! Values that are made from files, and made again when the files change.

use crate::FileError;
use sha2::{Digest, Sha256};
use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError, RwLock},
    time::{Duration, Instant},
};
use tokio::sync::Notify;

/// Makes a value from the contents of the files. It gets the value in use too, if there is one.
type Parser<T> = dyn Fn(&[Vec<u8>], Option<&T>) -> Result<T, FileError> + Send + Sync;
type Hash = [u8; 32];

/// A file that has not changed for this long is no longer being written.
pub const SETTLED_AFTER: Duration = Duration::from_secs(2);

/// A value that follows its files.
pub struct Reloaded<T> {
    files: Vec<PathBuf>,
    parse: Box<Parser<T>>,
    seen: Mutex<Seen>,
    current: RwLock<Arc<T>>,
    changed: Notify,
}

/// What earlier calls have read.
struct Seen {
    /// For each file, the hash of the content that is in use.
    in_use: Vec<Hash>,
    /// Why the last contents are not in use.
    refused: Option<FileError>,
    /// The hashes of those contents, and when they were first read.
    refused_since: Option<(Vec<Hash>, Instant)>,
}

impl<T> Reloaded<T> {
    /// Reads the files. `parse` gets their contents in the same order.
    pub fn open(
        files: Vec<PathBuf>,
        parse: impl Fn(&[Vec<u8>], Option<&T>) -> Result<T, FileError> + Send + Sync + 'static,
    ) -> Result<Self, FileError> {
        let contents = files.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        let current = RwLock::new(Arc::new(parse(&contents, None)?));
        let seen =
            Mutex::new(Seen { in_use: hashes(&contents), refused: None, refused_since: None });
        Ok(Self { files, parse: Box::new(parse), seen, current, changed: Notify::new() })
    }

    pub fn get(&self) -> Arc<T> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Calls `find` with the value, now and after each change, until it finds something.
    pub async fn wait_for<R>(&self, find: impl Fn(&T) -> Option<R>) -> R {
        loop {
            // Created first, so that no change is missed.
            let changed = self.changed.notified();
            if let Some(found) = find(&self.get()) {
                return found;
            }
            changed.await;
        }
    }

    /// Reads the files again. If they cannot be used, the current value stays, the reason is logged
    /// once, and the changed files are returned. They may be usable later, as a certificate that
    /// begins tomorrow.
    pub fn reload(&self) -> Vec<PathBuf> {
        self.reload_or_salvage(Instant::now(), |_, _| None)
    }

    /// As [`reload`](Self::reload). Once refused contents have not changed for [`SETTLED_AFTER`],
    /// `salvage` gets them and the current value, and can return a replacement.
    pub(crate) fn reload_or_salvage(
        &self,
        now: Instant,
        salvage: impl FnOnce(&[Vec<u8>], &T) -> Option<T>,
    ) -> Vec<PathBuf> {
        let contents: Vec<_> = self.files.iter().map(read).collect();
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let changed: Vec<PathBuf> = (self.files.iter().zip(&contents).zip(&seen.in_use))
            .filter(|((_, content), in_use)| !content.as_ref().is_ok_and(|c| hash(c) == **in_use))
            .map(|((file, _), _)| file.clone())
            .collect();
        if changed.is_empty() && seen.refused.is_none() {
            return changed;
        }
        let contents = contents.into_iter().collect::<Result<Vec<_>, _>>();
        let parse = |c: &Vec<_>| Ok(((self.parse)(c, Some(&self.get()))?, hashes(c)));
        match contents.as_ref().map_err(FileError::clone).and_then(parse) {
            Ok((value, in_use)) => {
                self.set(value);
                *seen = Seen { in_use, refused: None, refused_since: None };
                tracing::info!(files = ?self.files, "reloaded changed files");
                Vec::new()
            }
            Err(error) => {
                if seen.refused.as_ref() != Some(&error) {
                    tracing::warn!(
                        %error,
                        "cannot reload a changed file, keeping the previous content"
                    );
                }
                seen.refused = Some(error);
                if let Some(contents) = seen.settled(contents.ok(), now)
                    && let Some(value) = salvage(&contents, &self.get())
                {
                    self.set(value);
                }
                changed
            }
        }
    }

    fn set(&self, value: T) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(value);
        self.changed.notify_waiters();
    }
}

impl Seen {
    /// Notes refused contents, and returns them if they have settled. None: they are unreadable.
    fn settled(&mut self, contents: Option<Vec<Vec<u8>>>, now: Instant) -> Option<Vec<Vec<u8>>> {
        let (earlier, contents) = (self.refused_since.take(), contents?);
        let hashes = hashes(&contents);
        let since = earlier.filter(|(same, _)| *same == hashes).map_or(now, |(_, since)| since);
        self.refused_since = Some((hashes, since));
        (now.duration_since(since) >= SETTLED_AFTER).then_some(contents)
    }
}

fn read(file: &PathBuf) -> Result<Vec<u8>, FileError> {
    std::fs::read(file).map_err(|e| FileError(format!("cannot read {}: {e}", file.display())))
}

fn hash(content: &[u8]) -> Hash {
    Sha256::digest(content).into()
}

fn hashes(contents: &[Vec<u8>]) -> Vec<Hash> {
    contents.iter().map(|content| hash(content)).collect()
}
