//! Finds where the bytes of a blob are while a state is read, written or changed.
//!
//! Serde passes no context to a type's own code. So the thread notes what it is doing, and each blob looks there. Outside
//! of these scopes, a new blob simply stays in memory.

use std::cell::{self, RefCell};
use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::sync::Arc;

use postcard::de_flavors::{Flavor, Slice};
use serde::de::DeserializeOwned;

use super::cell::{CACHED_BYTES_MAX, Cell, Copies, Place, SMALL_BYTES_MAX};

thread_local! {
    static SCOPE: RefCell<Scope> = const { RefCell::new(Scope::None) };
    /// The offset in the file that this thread has reached through a [`Counted`].
    static POSITION: cell::Cell<u64> = const { cell::Cell::new(0) };
}

enum Scope {
    None,
    Changing(Created),
    Reading { file: Arc<File>, cache: Cache },
    Writing(Written),
}

/// The large blobs that a change of a state has created.
#[derive(Default)]
pub(crate) struct Created {
    pub(super) cells: Vec<Arc<Cell>>,
    /// The addresses of the large byte strings in the command, in its order.
    pub(super) strings: Vec<Range<usize>>,
}

/// Keeps the blobs of a file in memory if all of them fit. A part would save few reads, and could not replace a damaged file.
#[derive(Default)]
struct Cache {
    cells: Vec<Arc<Cell>>,
    bytes: usize,
}

impl Cache {
    /// Counts the next blob, and says whether it may stay in memory.
    fn admits(&mut self, len: usize) -> bool {
        self.bytes += len;
        if self.bytes > CACHED_BYTES_MAX {
            for cell in std::mem::take(&mut self.cells) {
                cell.copies.lock().bytes = None;
            }
        }
        self.bytes <= CACHED_BYTES_MAX
    }
}

/// The large blobs in a file, with their offsets.
#[derive(Default)]
pub(crate) struct Written(Vec<(Arc<Cell>, u64)>);

impl Written {
    /// Makes `file` the place of these blobs, which releases their former files.
    pub(crate) fn move_to(self, file: &Arc<File>) {
        let bytes: usize = self.0.iter().map(|(cell, _)| cell.len as usize).sum();
        for (cell, offset) in self.0 {
            let file = file.clone();
            cell.move_to(Place { file, offset }, bytes <= CACHED_BYTES_MAX);
        }
    }
}

/// Runs `work` in a scope, and returns that too.
fn within<T>(scope: Scope, work: impl FnOnce() -> T) -> (T, Scope) {
    /// A pool's thread outlives a panic.
    struct Leave;
    impl Drop for Leave {
        fn drop(&mut self) {
            SCOPE.set(Scope::None);
        }
    }
    SCOPE.set(scope);
    let _leave = Leave;
    (work(), SCOPE.replace(Scope::None))
}

/// Collects the blobs that `change` creates.
pub(crate) fn changing<T>(change: impl FnOnce() -> T) -> (T, Created) {
    match within(Scope::Changing(Created::default()), change) {
        (result, Scope::Changing(created)) => (result, created),
        (result, _) => (result, Created::default()),
    }
}

/// Lets `read` decode what `from` yields, which is `file` from `offset` on. The decoder must not read beyond a blob before
/// it has decoded it.
pub(crate) fn reading<T>(
    (file, offset): (Arc<File>, u64),
    from: impl Read,
    read: impl FnOnce(&mut dyn Read) -> T,
) -> T {
    POSITION.set(offset);
    let cache = Cache::default();
    within(Scope::Reading { file, cache }, || read(&mut Counted(from))).0
}

/// Collects the blobs that `write` encodes into a [`Counted`], which must get all bytes of a new file.
pub(crate) fn writing<T>(write: impl FnOnce() -> T) -> (T, Written) {
    POSITION.set(0);
    match within(Scope::Writing(Written::default()), write) {
        (result, Scope::Writing(written)) => (result, written),
        (result, _) => (result, Written::default()),
    }
}

/// The cell of a new blob; `None` if it stays in memory.
pub(super) fn created(bytes: &Arc<[u8]>) -> Option<Arc<Cell>> {
    if bytes.len() <= SMALL_BYTES_MAX {
        return None;
    }
    SCOPE.with_borrow_mut(|scope| {
        let Scope::Changing(created) = scope else {
            return None;
        };
        let copies = || Copies {
            bytes: Some(bytes.clone()),
            place: None,
        };
        Cell::of(bytes, copies).inspect(|cell| created.cells.push(cell.clone()))
    })
}

/// The cell of a blob that has just been read from a file; `None` if it stays in memory, or no file is being read.
pub(super) fn decoded(bytes: &[u8]) -> Option<Arc<Cell>> {
    SCOPE.with_borrow_mut(|scope| {
        let Scope::Reading { file, cache } = scope else {
            return None;
        };
        let cell = Cell::of(bytes, || {
            let (file, offset) = (file.clone(), POSITION.get() - bytes.len() as u64);
            Copies {
                bytes: cache.admits(bytes.len()).then(|| bytes.into()),
                place: Some(Place { file, offset }),
            }
        })?;
        if cache.bytes <= CACHED_BYTES_MAX {
            cache.cells.push(cell.clone());
        }
        Some(cell)
    })
}

/// Notes where `write` has put a blob's bytes, unless it has encoded them into something other than the file.
pub(super) fn written<T>(cell: &Arc<Cell>, write: impl FnOnce() -> T) -> T {
    let before = POSITION.get();
    let result = write();
    let offset = POSITION.get().checked_sub(cell.len.into());
    SCOPE.with_borrow_mut(|scope| {
        if let (Scope::Writing(Written(all)), Some(offset)) = (scope, offset.filter(|at| *at > before)) {
            all.push((cell.clone(), offset));
        }
    });
    result
}

/// A reader or writer whose bytes advance the thread's position.
pub(crate) struct Counted<T>(pub(crate) T);

fn advance(bytes: usize) {
    POSITION.set(POSITION.get() + bytes as u64);
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).inspect(|bytes| advance(*bytes))
    }

    fn read_exact(&mut self, into: &mut [u8]) -> io::Result<()> {
        self.0.read_exact(into).inspect(|()| advance(into.len()))
    }
}

impl<W: Write> Write for Counted<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|bytes| advance(*bytes))
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).inspect(|()| advance(bytes.len()))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Like `postcard::from_bytes`. Within [`changing`], it also notes where the command's large byte strings are.
pub(crate) fn decode_command<T: DeserializeOwned>(command: &[u8]) -> postcard::Result<T> {
    T::deserialize(&mut postcard::Deserializer::from_flavor(Noting(Slice::new(
        command,
    ))))
}

struct Noting<'a>(Slice<'a>);

impl<'a> Flavor<'a> for Noting<'a> {
    type Remainder = &'a [u8];
    type Source = &'a [u8];

    #[inline]
    fn pop(&mut self) -> postcard::Result<u8> {
        self.0.pop()
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }

    #[inline]
    fn try_take_n(&mut self, count: usize) -> postcard::Result<&'a [u8]> {
        let string = self.0.try_take_n(count)?;
        if count > SMALL_BYTES_MAX {
            let start = string.as_ptr().addr();
            SCOPE.with_borrow_mut(|scope| {
                if let Scope::Changing(created) = scope {
                    created.strings.push(start..start + count);
                }
            });
        }
        Ok(string)
    }

    fn finalize(self) -> postcard::Result<&'a [u8]> {
        self.0.finalize()
    }
}
