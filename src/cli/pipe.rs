//! Standard output for commands. A reader may stop early, so a closed pipe is not an error. It ends only commands whose
//! remaining work is output.

use std::io::{self, Write};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether standard output is reserved for one document.
static RESERVED: AtomicBool = AtomicBool::new(false);

/// Standard output, with colours if it is a terminal.
type Stdout = anstream::AutoStream<Box<dyn Write>>;

/// Returns standard output.
pub fn stdout() -> Pipe<Stdout> {
    match RESERVED.load(Ordering::Relaxed) {
        true => Pipe::new(Stdout::new(Box::new(io::stderr()), anstream::AutoStream::choice(&io::stderr()))),
        false => Pipe::new(coloured(io::stdout())),
    }
}

/// Reserves standard output for [`print_document`]. From now on, [`stdout`] writes to standard error.
pub(crate) fn reserve_stdout() {
    RESERVED.store(true, Ordering::Relaxed);
}

/// Prints to standard output even if that is reserved.
pub(crate) fn print_document(text: &str) -> io::Result<()> {
    let mut out = Pipe::new(io::stdout());
    writeln!(out, "{text}").and_then(|()| out.flush())
}

/// Returns the standard output for a child process, which is where [`stdout`] writes.
pub(crate) fn for_child() -> Stdio {
    if RESERVED.load(Ordering::Relaxed) { io::stderr().into() } else { Stdio::inherit() }
}

/// Prints a line and ignores errors. Neither a closed pipe nor a full disk may abort the command's work.
pub(crate) fn say(line: &str) {
    let mut out = stdout();
    let _ignored = writeln!(out, "{line}").and_then(|()| out.flush());
}

/// Prints a warning on standard error.
pub(crate) fn warn(warning: &str) {
    pgfo_system::eprint_line!("warning: {warning}");
}

/// Returns buffered standard output for large amounts of text. Nothing is visible until it is flushed.
pub fn buffered() -> Stdout {
    coloured(io::BufWriter::new(io::stdout()))
}

fn coloured(raw: impl Write + 'static) -> Stdout {
    anstream::AutoStream::new(Box::new(raw), anstream::AutoStream::choice(&io::stdout()))
}

/// A writer that discards all output once its reader has closed the pipe.
pub struct Pipe<W> {
    to: W,
    closed: bool,
}

impl<W: Write> Pipe<W> {
    pub(crate) const fn new(to: W) -> Self {
        Self { to, closed: false }
    }

    /// Returns whether the reader has closed the pipe.
    pub const fn is_closed(&self) -> bool {
        self.closed
    }

    fn unless_closed<T>(&mut self, done: io::Result<T>, gone: T) -> io::Result<T> {
        match done {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.closed = true;
                Ok(gone)
            }
            other => other,
        }
    }
}

impl<W: Write> Write for Pipe<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.closed {
            return Ok(bytes.len());
        }
        let done = self.to.write(bytes);
        self.unless_closed(done, bytes.len())
    }

    fn write_fmt(&mut self, text: std::fmt::Arguments<'_>) -> io::Result<()> {
        self.write_all(pgfo_system::advice::completed(&text.to_string()).as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.closed {
            return Ok(());
        }
        let done = self.to.flush();
        self.unless_closed(done, ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Gone(io::ErrorKind);

    impl Write for Gone {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(self.0.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_is_gone_is_no_error_and_a_full_disk_is_one() {
        let mut pipe = Pipe::new(Gone(io::ErrorKind::BrokenPipe));
        assert!(!pipe.is_closed());
        writeln!(pipe, "one").unwrap();
        assert!(pipe.is_closed());
        writeln!(pipe, "another").unwrap();
        let mut full = Pipe::new(Gone(io::ErrorKind::StorageFull));
        assert!(writeln!(full, "one").is_err());
        assert!(!full.is_closed());
    }
}
