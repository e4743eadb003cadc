//! The log in a simulation: no threads, an in-memory disk, and virtual time. Compiled only with `--cfg simulation`.
//!
//! Writes and fsyncs return at once, but each fsync completes at a later virtual time, and its callbacks run then. A
//! power failure discards everything from the first incomplete fsync on, and keeps or loses each unsynced sector at
//! random.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use parking_lot::{Mutex, MutexGuard};

use crate::disk::{self, File};
use crate::handle::Handle;
use crate::planted::{Bug, is_planted};
use crate::preparer::{Job, Preparer};
use crate::recovery;
use crate::shared::{Op, Shared};
use crate::sim::{Image, SimDisk};
use crate::writer::{Work, Writer};
use crate::{Done, OpenError, Options, Recovered, Vote, Wal};

/// Bugs of the log that can be planted.
pub const BUGS: &[Bug] = &[
    (
        "acknowledge-before-sync",
        "What is written counts as stored before it is synced.",
    ),
    ("vote-not-synced", "A vote counts as stored before it is synced."),
];

/// Virtual nanoseconds since the simulation began.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;
/// Returns the duration of the next fsync, in nanoseconds.
pub type Latency = Box<dyn FnMut() -> u64 + Send>;

/// One member's disk; it outlives the member.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<DiskState>>);

struct DiskState {
    sim: SimDisk,
    /// For each sync: how many events there were before it, and when it ends.
    syncs: Vec<(usize, u64)>,
    busy_until: u64,
    clock: Clock,
    latency: Latency,
    /// Extra latency of each fsync, in nanoseconds.
    slower_ns: u64,
    /// The newest vote submitted for storing, and when.
    vote: Option<(Vote, u64)>,
}

impl std::fmt::Debug for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Disk")
    }
}

impl Disk {
    /// An empty disk.
    #[must_use]
    pub fn new(clock: Clock, latency: Latency) -> Self {
        Self(Arc::new(Mutex::new(DiskState {
            sim: SimDisk::default(),
            syncs: Vec::new(),
            busy_until: 0,
            clock,
            latency,
            slower_ns: 0,
            vote: None,
        })))
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }

    /// Simulates a killed process or a power failure. `keep` decides for each unsynced sector whether it reached the
    /// disk; for a killed process it always returns true.
    pub fn cut(&self, keep: &mut dyn FnMut() -> bool) {
        let mut state = self.state();
        let now = (state.clock)();
        let image = {
            let sim = state.sim.lock();
            let unfinished = state.syncs.iter().find(|(_, ends)| *ends > now);
            let count = unfinished.map_or(sim.events.len(), |(before, _)| *before);
            sim.cut(count, keep)
        };
        state.sim = SimDisk::new(&image);
        state.syncs.clear();
        state.busy_until = now;
    }

    /// Erases the disk.
    pub fn empty(&self) {
        let mut state = self.state();
        state.sim = SimDisk::default();
        state.syncs.clear();
    }

    /// Writes this disk's files into a real directory, if that exists and has none.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn export(&self, directory: &Path) -> io::Result<()> {
        if !fs::read_dir(directory).is_ok_and(|mut files| files.next().is_none()) {
            return Ok(());
        }
        let mut files = self.sim().image().into_iter();
        files.try_for_each(|(name, bytes)| fs::write(directory.join(name), bytes))
    }

    /// Moves the files of a real directory onto this disk, in place of its own. An empty directory stands for this
    /// disk as it is, and a missing one for a disk without files.
    ///
    /// # Errors
    /// When a file cannot be read or removed.
    pub fn import(&self, directory: &Path) -> io::Result<()> {
        let (is_new, mut image) = (!directory.exists(), Image::new());
        fs::create_dir_all(directory)?;
        for file in fs::read_dir(directory)? {
            let file = file?;
            image.insert(
                file.file_name().to_string_lossy().into_owned(),
                fs::read(file.path())?,
            );
            #[expect(clippy::disallowed_methods, reason = "the file is now on the simulated disk")]
            fs::remove_file(file.path())?;
        }
        // Whether a real thread has prepared the next segment in time is not deterministic.
        image.retain(|_, bytes| bytes.iter().skip(4096).any(|byte| *byte != 0));
        if is_new || !image.is_empty() {
            let mut state = self.state();
            state.sim = SimDisk::new(&image);
            state.syncs.clear();
        }
        Ok(())
    }

    /// Makes the disk full, or gives it space again.
    pub fn set_full(&self, full: bool) {
        self.state().sim.lock().bytes_max = full.then_some(0);
    }

    /// Whether the disk is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.state().sim.lock().bytes_max.is_some()
    }

    /// Makes each sync take this many nanoseconds longer.
    pub fn set_slower(&self, by_ns: u64) {
        self.state().slower_ns = by_ns;
    }

    /// The newest vote that the member wanted to store, and when; it may not be stored yet.
    #[must_use]
    pub fn vote(&self) -> Option<(Vote, u64)> {
        self.state().vote
    }

    fn note_vote(&self, vote: Vote) {
        let mut state = self.state();
        let now = (state.clock)();
        state.vote = Some((vote, now));
    }

    /// Makes all syncs fail from the next one on, which ends a running member.
    pub fn fail_syncs(&self) {
        self.state().sim.lock().fail_sync_in = Some(0);
    }

    /// Makes fsyncs succeed again. A member that has no log yet survives a failed fsync, and retries.
    pub fn heal_syncs(&self) {
        self.state().sim.lock().fail_sync_in = None;
    }

    /// Corrupts one stored byte, chosen by the random number `place`. Returns false, and changes nothing, if
    /// recovery would not notice: the byte is unused, or the damage looks like a torn write.
    pub fn damage(&self, place: u64) -> bool {
        let mut state = self.state();
        let mut image = state.sim.image();
        let used: Vec<String> = image
            .keys()
            .filter(|name| name.ends_with(".wal"))
            .cloned()
            .collect();
        let mut candidates = Vec::new();
        for name in used {
            let bytes = &image[&name];
            // Salts are random, so the candidates must not depend on whether a byte of a checksum is zero.
            let used = bytes
                .chunks(8)
                .rposition(|word| word != [0; 8])
                .map_or(0, |last| 8 * last + 8);
            candidates.extend((0..32).chain(4096..used).map(|at| (name.clone(), at)));
        }
        if candidates.is_empty() {
            return false;
        }
        let at = usize::try_from(place % candidates.len() as u64).unwrap_or_default();
        let (name, at) = &candidates[at];
        if let Some(byte) = image.get_mut(name).and_then(|bytes| bytes.get_mut(*at)) {
            *byte ^= 0x10;
        }
        let options = Options {
            segment_bytes: 0,
            ..Options::default()
        };
        if recovery::recover(&SimDisk::new(&image), &options).is_ok() {
            return false;
        }
        state.sim = SimDisk::new(&image);
        state.syncs.clear();
        true
    }

    fn sim(&self) -> SimDisk {
        self.state().sim.clone()
    }

    fn busy_until(&self) -> u64 {
        let state = self.state();
        state.busy_until.max((state.clock)())
    }

    /// The present time of the disk's clock, in nanoseconds.
    #[must_use]
    pub fn now(&self) -> u64 {
        (self.state().clock)()
    }

    fn note_sync(&self, sim: &SimDisk) {
        let mut state = self.state();
        let began = state.busy_until.max((state.clock)());
        state.busy_until = began + (state.latency)() + state.slower_ns;
        let ends = state.busy_until;
        let events = sim.lock().events.len();
        state.syncs.push((events.saturating_sub(1), ends));
    }
}

struct TimedFile {
    disk: Disk,
    sim: SimDisk,
    file: Arc<dyn File>,
}

impl File for TimedFile {
    fn bytes(&self) -> io::Result<u64> {
        self.file.bytes()
    }

    fn set_bytes(&self, bytes: u64) -> io::Result<()> {
        self.file.set_bytes(bytes)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_at(buffer, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()?;
        self.disk.note_sync(&self.sim);
        Ok(())
    }

    fn forget_cached(&self) {}
}

impl Disk {
    fn timed(&self, sim: SimDisk, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(TimedFile {
            disk: self.clone(),
            sim,
            file,
        })
    }
}

impl disk::Disk for Disk {
    fn names(&self) -> io::Result<Vec<String>> {
        self.sim().names()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let sim = self.sim();
        let file = sim.open(name)?;
        Ok(self.timed(sim, file))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let sim = self.sim();
        let file = sim.create(name)?;
        Ok(self.timed(sim, file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.sim().rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.sim().remove(name)
    }

    fn sync_names(&self) -> io::Result<()> {
        let sim = self.sim();
        sim.sync_names()?;
        self.note_sync(&sim);
        Ok(())
    }
}

/// A pending callback, and the virtual time at which it is due.
pub struct Completion {
    /// When the data counts as stored, in nanoseconds of the disk's clock.
    pub at: u64,
    /// Runs the caller's callback.
    pub done: Box<dyn FnOnce() + Send>,
}

type CompletedCallbacks = Arc<Mutex<Vec<(io::Result<()>, Done)>>>;

/// Replaces the log's two threads: runs the writer and the preparer on each call of `Wal::step`.
pub(crate) struct Stepper {
    writer: Mutex<Writer>,
    preparer: Mutex<Preparer>,
    /// The callbacks that the writer completed in this step, with their results.
    answers: CompletedCallbacks,
    disk: Disk,
    wake: Box<dyn Fn() + Send + Sync>,
}

impl Stepper {
    /// Frees and prepares segments until nothing is left to do. After a failure the rest waits for the next
    /// call.
    pub(crate) fn prepare(&self, shared: &Shared) {
        let mut preparer = self.preparer.lock();
        let next = || Job::take(&mut shared.lock());
        while let Some(job) = next() {
            if preparer.carry_out(job).is_err() {
                return;
            }
        }
    }

    fn write(&self, shared: &Shared, idle: bool) {
        let mut state = shared.lock();
        let moved = state.committed != state.committed_taken && state.failed.is_none();
        if state.queue.is_empty() && !(idle && moved) {
            return;
        }
        let work = Work::take(&mut state);
        drop(state);
        let mut writer = self.writer.lock();
        writer.round(work);
    }
}

impl Shared {
    /// Called for each queued request. Wakes the task that calls [`Wal::step`], and routes the callback through it,
    /// because the callback is due only when the simulated fsync completes.
    pub(crate) fn enqueued(&self, op: &Op, done: Done) -> Done {
        let Some(stepper) = self.stepper.get() else {
            return done;
        };
        (stepper.wake)();
        if let Op::Vote(vote) = op {
            stepper.disk.note_vote(*vote);
            if is_planted("vote-not-synced") {
                done(Ok(()));
                return Box::new(|_| ());
            }
        }
        let answers = stepper.answers.clone();
        Box::new(move |result| {
            let mut answers = answers.lock();
            answers.push((result, done));
        })
    }
}

impl Wal {
    /// Opens the log on a simulated disk. It has no threads: `wake` is called when there is work for
    /// [`Wal::step`].
    ///
    /// # Errors
    ///
    /// See [`OpenError`].
    pub fn open_simulated(
        disk: &Disk,
        options: Options,
        wake: Box<dyn Fn() + Send + Sync>,
    ) -> Result<(Self, Recovered), OpenError> {
        let mut found = recovery::recover(disk, &options)?;
        let recovered = found.recovered();
        let shared = Arc::new(Shared::new(&mut found, options, Arc::new(disk.clone())));
        let writer = Writer::new(shared.clone(), &found).map_err(|source| OpenError::Io {
            doing: "read a segment's length".to_owned(),
            source,
        })?;
        shared.stepper.get_or_init(|| Stepper {
            writer: Mutex::new(writer),
            preparer: Mutex::new(Preparer::new(shared.clone(), found.spares)),
            answers: Arc::default(),
            disk: disk.clone(),
            wake,
        });
        let threads = Vec::new();
        let handle = Arc::new(Handle { shared, threads });
        Ok((Self { handle }, recovered))
    }

    /// Writes the queued operations. With `idle`, also writes a changed commit index on its own. Returns the callbacks
    /// with the times at which they are due.
    #[must_use]
    pub fn step(&self, idle: bool) -> Vec<Completion> {
        let shared = &self.handle.shared;
        let Some(stepper) = shared.stepper.get() else {
            return Vec::new();
        };
        // The real preparer ends with the member's last handle. This one would add segments to a repaired log.
        if Arc::strong_count(&self.handle) > 1 {
            stepper.prepare(shared);
        }
        stepper.write(shared, idle);
        let at = if is_planted("acknowledge-before-sync") {
            stepper.disk.now()
        } else {
            stepper.disk.busy_until()
        };
        let mut answers = stepper.answers.lock();
        let completion = |(result, done): (io::Result<()>, Done)| Completion {
            at,
            done: Box::new(move || done(result)),
        };
        answers.drain(..).map(completion).collect()
    }
}
