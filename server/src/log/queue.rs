//! A bounded queue of log lines, and the loop that writes them. Whoever logs never waits for the
//! output: a line that does not fit, or that cannot be written, is dropped and counted.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind, Write},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Time between two attempts to write to a full output that is in non-blocking mode.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

pub struct Queue {
    bytes_max: usize,
    state: Mutex<State>,
    added: Condvar,
    emptied: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<String>,
    /// The size of `lines` and of the line that is being written.
    bytes: usize,
    dropped: u64,
}

impl Queue {
    pub fn new(bytes_max: usize) -> Queue {
        Queue { bytes_max, state: Mutex::default(), added: Condvar::new(), emptied: Condvar::new() }
    }

    /// Adds a line with its line end, or drops it.
    pub fn push(&self, line: String) {
        self.push_within(line, self.bytes_max);
    }

    /// Adds the last line of the process, even if the queue is full.
    pub fn push_last(&self, line: String) {
        self.push_within(line, usize::MAX);
    }

    fn push_within(&self, line: String, bytes_max: usize) {
        let mut state = self.state();
        if state.bytes + line.len() > bytes_max {
            state.dropped += 1;
            return;
        }
        state.bytes += line.len();
        state.lines.push_back(line);
        self.added.notify_one();
    }

    /// The number of lines that were lost.
    pub fn dropped(&self) -> u64 {
        self.state().dropped
    }

    /// Waits until no line is left, for at most `limit`. Returns whether none is.
    pub fn flush(&self, limit: Duration) -> bool {
        let waited = self.emptied.wait_timeout_while(self.state(), limit, |s| s.bytes > 0);
        waited.unwrap_or_else(PoisonError::into_inner).0.bytes == 0
    }

    /// Writes lines until the process exits. When the output has caught up after a loss, `report`
    /// gets the number of lost lines.
    pub fn write_to(&self, mut output: impl Write, report: impl Fn(u64)) -> ! {
        let mut reported = 0;
        loop {
            let waited = self.added.wait_while(self.state(), |s| s.lines.is_empty());
            let line = waited.unwrap_or_else(PoisonError::into_inner).lines.pop_front();
            let line = line.unwrap_or_default();
            let is_written = write_line(&mut output, line.as_bytes()).is_ok();
            let mut state = self.state();
            state.bytes -= line.len();
            state.dropped += u64::from(!is_written);
            let (is_empty, dropped) = (state.bytes == 0, state.dropped);
            drop(state);
            if is_empty && is_written && dropped > reported {
                report(dropped - std::mem::replace(&mut reported, dropped));
            }
            if is_empty {
                self.emptied.notify_all();
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// As `write_all`, but waits for an output in non-blocking mode too, so that no line is cut.
fn write_line(output: &mut impl Write, mut rest: &[u8]) -> io::Result<()> {
    while !rest.is_empty() {
        match output.write(rest) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(n) => rest = &rest[n..],
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) if e.kind() == ErrorKind::WouldBlock => std::thread::sleep(RETRY_INTERVAL),
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::{BufRead, BufReader},
        os::unix::net::UnixStream,
        sync::Arc,
    };

    const PATIENCE: Duration = Duration::from_secs(60);

    fn start(output: UnixStream) -> Arc<Queue> {
        let queue = Arc::new(Queue::new(64 << 10));
        let own = queue.clone();
        std::thread::spawn(move || own.write_to(output, |n| own.push(format!("lost {n}\n"))));
        queue
    }

    #[test]
    fn a_stalled_reader_costs_lines_and_learns_how_many() {
        for is_non_blocking in [false, true] {
            let (output, reader) = UnixStream::pair().expect("sockets");
            output.set_nonblocking(is_non_blocking).expect("a mode");
            reader.set_read_timeout(Some(PATIENCE)).expect("a timeout");
            let (queue, line) = (start(output), "x".repeat(999));
            let mut pushed = 0;
            while queue.dropped() == 0 || queue.flush(Duration::from_millis(20)) {
                (0..100).for_each(|_| queue.push(format!("{line}\n")));
                pushed += 100;
            }
            let (mut lines, mut lost) = (BufReader::new(reader).lines(), 0);
            while pushed > 0 {
                let read = lines.next().expect("a line").expect("in time");
                match read.strip_prefix("lost ") {
                    Some(n) => {
                        let n: u64 = n.parse().expect("a number");
                        (lost, pushed) = (lost + n, pushed - n);
                    }
                    None => {
                        assert_eq!(read, line);
                        pushed -= 1;
                    }
                }
            }
            assert_eq!(lost, queue.dropped());
        }
    }

    #[test]
    fn lines_for_a_closed_output_are_counted() {
        let (output, _) = UnixStream::pair().expect("sockets");
        output.shutdown(std::net::Shutdown::Write).expect("closed");
        let queue = start(output);
        (0..3).for_each(|_| queue.push("a\n".into()));
        assert!(queue.flush(PATIENCE));
        assert_eq!(queue.dropped(), 3);
    }

    #[test]
    fn the_last_line_has_room_and_flush_has_a_time_limit() {
        let queue = Queue::new(2);
        ["a\n", "b\n"].into_iter().for_each(|line| queue.push(line.into()));
        queue.push_last("why\n".into());
        assert!(!queue.flush(Duration::from_millis(1)));
        assert_eq!(queue.state().lines, ["a\n", "why\n"]);
    }
}
