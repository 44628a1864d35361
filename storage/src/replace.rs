//! Opens a sled database, and replaces it by a copy if its files have grown far beyond its content.
//!
//! sled writes a page of more than 128 KiB to a file of its own in `blobs/`. It notes only in memory
//! which of these files it may delete, so the others are left over after a restart.

use crate::{Batches, Kv, SledKv};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

/// The files of a database may have this multiple of the size of its content, plus [`FLOOR`].
const FACTOR: u64 = 5;
const FLOOR: u64 = 16 << 20;
/// Values above this size can make a page so large that it gets a file of its own.
const LARGE: usize = 6 << 10;
/// Space for the copy of each byte, and space that stays free.
const COPY_FACTOR: u64 = 4;
const MIN_FREE_BYTES: u64 = 64 << 20;

/// Opens the database at `path`.
///
/// A copy is complete and durable before it gets the name of the database. A crash between the two
/// renames leaves no database at `path`; the next start then takes the old one back.
pub(crate) fn open(path: &Path) -> io::Result<SledKv> {
    let [copy, old] = ["copy.tmp", "old.tmp"].map(|end| sibling(path, end));
    if !path.exists() && old.exists() {
        rename(&old, path)?;
    }
    remove(&copy)?;
    remove(&old)?;
    let kv = SledKv::open(path)?;
    let (content, large) = match size(path)? {
        0..=FLOOR => return Ok(kv),
        _ => content_size(&kv)?,
    };
    let has_space = kv.free_bytes()? > COPY_FACTOR * content + MIN_FREE_BYTES;
    let is_oversized = size(&path.join("blobs"))? > 2 * large + FLOOR / 4
        || size(path)? > FACTOR * content + FLOOR;
    if !is_oversized || !has_space {
        return Ok(kv);
    }
    write_copy(&kv, &copy)?;
    drop(kv);
    // sled finds its files by their path, so nothing may use the old ones any more.
    wait_until_closed(path)?;
    wait_until_closed(&copy)?;
    rename(path, &old)?;
    rename(&copy, path)?;
    remove(&old)?;
    SledKv::open(path)
}

/// The path with an additional extension.
pub(crate) fn sibling(path: &Path, end: &str) -> PathBuf {
    let name = path.file_name().map_or("state".into(), |n| n.to_string_lossy());
    path.with_file_name(format!("{name}.{end}"))
}

/// The size of all pairs, and that of the large values among them.
fn content_size(kv: &SledKv) -> io::Result<(u64, u64)> {
    let (mut all, mut large) = (0, 0);
    kv.visit(&[], &[], &mut |k, v| {
        all += (k.len() + v.len()) as u64;
        large += if v.len() > LARGE { v.len() as u64 } else { 0 };
        Ok(())
    })?;
    Ok((all, large))
}

/// Writes the content of a database to a new one and makes that durable.
fn write_copy(from: &SledKv, to: &Path) -> io::Result<()> {
    let copy = SledKv::open(to)?;
    let mut batches = Batches::new(&copy);
    from.visit(&[], &[], &mut |k, v| batches.put(k.to_vec(), v.to_vec()))?;
    batches.finish(Vec::new())?;
    copy.flush()?;
    sync(to)
}

/// Waits until sled has closed a database. It continues to work in the background, and its last
/// sync may take long.
fn wait_until_closed(path: &Path) -> io::Result<()> {
    File::open(path.join("db"))?.lock()
}

/// The files and directories below `path`, and `path` itself.
fn walk(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = vec![path.to_path_buf()];
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            found.extend(walk(&entry?.path())?);
        }
    }
    Ok(found)
}

fn size(path: &Path) -> io::Result<u64> {
    let files = walk(path)?.into_iter().filter(|f| f.is_file());
    files.map(|f| Ok(fs::metadata(f)?.len())).sum()
}

/// Makes all files below a directory durable. sled does not sync those in `blobs/`.
fn sync(path: &Path) -> io::Result<()> {
    walk(path)?.iter().try_for_each(|f| File::open(f)?.sync_all())
}

/// Renames a file or directory, durably.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    match to.parent().filter(|p| !p.as_os_str().is_empty()) {
        Some(parent) => File::open(parent)?.sync_all(),
        None => File::open(".")?.sync_all(),
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_close_only_delays_the_replacement() {
        let dir = std::env::temp_dir().join(format!("baton-slow-close-{}", std::process::id()));
        let kv = SledKv::open(&dir).unwrap();
        std::thread::spawn(move || {
            std::thread::sleep(std::time::Duration::from_secs(4));
            drop(kv);
        });
        wait_until_closed(&dir).unwrap();
        File::open(dir.join("db")).unwrap().try_lock().expect("the database is closed");
        let _ = fs::remove_dir_all(&dir);
    }
}
