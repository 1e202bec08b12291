//! Power cuts, failed syncs, damage and a full disk.

use super::ring::{RING_OFFSET, Ring};
use super::{End, Frame, HEAD_BYTES, Medium as _, Recovered, Replay, Wal, ZEROED_BYTES};
use crate::storage::testing::{Dice, Drive, Fate, rounds};
use std::io;
use std::sync::Arc;

/// The note, and the position and checksum of each frame.
#[derive(Debug, Clone, Default, PartialEq)]
struct Model {
    note: Vec<u8>,
    frames: Vec<(u64, u32)>,
}

fn read(drive: &Arc<Drive>) -> io::Result<(Model, Recovered)> {
    let (steps, replay) = (drive.steps(), Replay::begin(drive.clone())?);
    let mut model = Model { note: replay.note().to_vec(), frames: Vec::new() };
    let recovered = replay.run(|at, body| {
        model.frames.push((at, crc32fast::hash(body)));
        Ok(())
    });
    assert_eq!(drive.steps(), steps, "reading wrote");
    Ok((model, recovered?))
}

fn found(drive: &Arc<Drive>) -> Option<Model> {
    read(drive).ok().map(|(model, _)| model)
}

fn end(drive: &Arc<Drive>) -> Option<End> {
    read(drive).ok().map(|(_, recovered)| recovered.end)
}

/// One run of a process.
struct Run {
    drive: Arc<Drive>,
    wal: Wal,
    /// Includes an operation that failed.
    model: Model,
    dice: Dice,
}

impl Run {
    fn start(drive: Arc<Drive>, seed: u64) -> Self {
        let (model, recovered) = read(&drive).expect("it opens");
        Self { drive, wal: recovered.resume().expect("writable"), model, dice: Dice::new(seed) }
    }

    fn with_frames(sizes: &[u64]) -> Self {
        let mut run = Self::start(Drive::with_empty_log(), 1);
        sizes.iter().for_each(|size| run.commit(*size).expect("synced"));
        run
    }

    fn append(&mut self, size: u64) -> io::Result<u64> {
        let mut frame = Frame::new();
        frame.buffer().extend((0..size).map(|_| self.dice.below(256) as u8));
        self.model.frames.push((self.wal.end(), crc32fast::hash(frame.body())));
        self.wal.append(&mut frame)
    }

    fn commit(&mut self, size: u64) -> io::Result<()> {
        self.append(size).and_then(|_| self.wal.sync())
    }

    fn keep(&mut self, frames: usize) -> io::Result<()> {
        self.begin_to_keep(frames).and_then(|()| self.wal.finish_rewrite())
    }

    fn begin_to_keep(&mut self, frames: usize) -> io::Result<()> {
        self.model.frames.drain(..self.model.frames.len().saturating_sub(frames));
        // Large enough to tear a header.
        self.model.note = vec![self.dice.below(256) as u8; 700];
        let start = self.model.frames.first().map_or(self.wal.end(), |frame| frame.0);
        self.wal.begin_checkpoint(start, self.model.note.clone())
    }

    fn step(&mut self) -> io::Result<()> {
        let size = self.dice.below(30_000);
        match self.dice.below(40) {
            0 => self.wal.begin_growth(0),
            1..9 => self.keep(size as usize % 4),
            9..20 => self.commit(size % 40),
            _ => self.commit(size),
        }
    }
}

/// Runs, and crashes after each step. `depth` more runs follow some of the crashes. Until its start
/// is complete, a run may leave any log of `before`.
fn crash(mut run: Run, before: &[Model], operations: usize, depth: u32, path: &str) {
    let mut models = vec![run.model.clone()];
    run.drive.mark(1);
    for _ in 0..operations {
        run.step().expect("nothing fails");
        models.push(run.model.clone());
        run.drive.mark(models.len());
    }
    run.wal.close().expect("nothing fails");
    let dice = &mut run.dice;
    run.drive.replay(|step, moment| {
        let allowed = match moment.mark {
            0 => before,
            mark => &models[mark - 1..models.len().min(mark + 1)],
        };
        for percent in [None, Some(0), Some(40), Some(90)] {
            let drive = percent.map_or_else(|| moment.kill(), |it| moment.cut_keeping(it, dice));
            // A kill never leaves the end of the log uncertain.
            assert!(
                percent.is_some() || moment.mark == 0 || end(&drive) == Some(End::Mark),
                "{path} {step}"
            );
            let (path, model) = (format!("{path}, step {step} {percent:?}"), found(&drive));
            assert!(model.as_ref().is_some_and(|it| allowed.contains(it)), "{path}: {model:?}");
            if depth > 0 && dice.below(60) == 0 {
                crash(Run::start(drive, dice.below(1 << 40)), allowed, 2, depth - 1, &path);
            }
        }
    });
}

/// The operations of a run before its first crash.
const FIRST_RUN_OPERATIONS: usize = 60;

/// Whether the first run of this seed grows the file, and then wraps around its end.
fn grows_and_wraps(seed: u64) -> bool {
    let mut run = Run::start(Drive::with_empty_log(), seed);
    let first_bytes = run.wal.header.ring.file_bytes();
    for _ in 0..FIRST_RUN_OPERATIONS {
        run.step().expect("nothing fails");
    }
    run.wal.close().expect("nothing fails");
    let last_bytes = run.wal.header.ring.file_bytes();
    first_bytes < last_bytes && last_bytes < run.wal.end()
}

#[test]
fn three_crashes_in_a_row_lose_no_commit() {
    let first_seed = (0..100).find(|seed| grows_and_wraps(*seed)).expect("a seed does both");
    for seed in first_seed..first_seed + rounds(1, 100) {
        let run = Run::start(Drive::with_empty_log(), seed);
        crash(run, &[Model::default()], FIRST_RUN_OPERATIONS, 2, &format!("seed {seed}"));
    }
}

#[test]
fn a_start_survives_a_crash_after_each_step_of_each_operation() {
    let operations: [fn(&mut Run) -> io::Result<()>; 3] =
        [|run| run.commit(70_000), |run| run.keep(1), |run| run.wal.close()];
    for operation in operations {
        let mut run = Run::with_frames(&[900, 900]);
        let (first, before) = (run.drive.steps(), run.model.clone());
        operation(&mut run).expect("nothing fails");
        let allowed = [before, run.model];
        run.drive.replay(|step, moment| {
            if step >= first {
                for drive in [moment.kill(), moment.cut(|| Fate::Garbage)] {
                    crash(Run::start(drive, step as u64), &allowed, 1, 0, &format!("step {step}"));
                }
            }
        });
    }
}

#[test]
fn a_frame_across_the_wrap_counts_only_with_all_its_sectors() {
    let mut run = Run::with_frames(&[64_000, 700]);
    run.keep(1).expect("written");
    let before = run.model.clone();
    run.append(2_000).expect("written");
    assert!(RING_OFFSET + run.wal.end() > run.wal.header.ring.file_bytes());
    // The tag is a write of its own.
    for combination in 0..3_usize.pow(6) {
        let mut fates = (0..6).map(|sector| combination / 3_usize.pow(sector) % 3);
        let fate = || [Fate::Kept, Fate::Lost, Fate::Garbage][fates.next().expect("six parts")];
        let expected = if combination == 0 { &run.model } else { &before };
        assert_eq!(found(&run.drive.now().cut(fate)).as_ref(), Some(expected), "{combination}");
    }
}

#[test]
fn the_tag_of_a_torn_frame_does_not_complete_an_earlier_one() {
    // The next frame has its tag in one sector, and the rest in another.
    let mut run = Run::with_frames(&[512 - 8 - HEAD_BYTES as u64]);
    let before = run.model.clone();
    for (seed, tag, rest) in [(2, Fate::Lost, Fate::Kept), (3, Fate::Kept, Fate::Lost)] {
        run.append(100).expect("written");
        let mut fates = [rest, tag].into_iter();
        run = Run::start(run.drive.now().cut(|| fates.next().unwrap_or(rest)), seed);
        assert_eq!(run.model, before);
    }
}

#[test]
fn a_failed_sync_stops_all_writes_and_the_next_start_trusts_no_cache() {
    for good in 0..40 {
        let mut run = Run::with_frames(&[60_000]);
        *run.drive.good_syncs.lock() = Some(good);
        let mut before = run.model.clone();
        while run.step().is_ok() {
            before = run.model.clone();
        }
        let (steps, allowed) = (run.drive.steps(), [before, run.model.clone()]);
        for refused in [run.commit(1), run.wal.grow(0), run.keep(0), run.wal.close()] {
            assert!(refused.expect_err("it stopped").to_string().contains("the drive failed"));
        }
        assert_eq!(run.drive.steps(), steps);
        let mut next = Run::start(run.drive.now().kill(), 2);
        assert!(allowed.contains(&next.model), "sync {good}");
        next.commit(10).expect("synced");
        assert_eq!(found(&next.drive.now().cut(|| Fate::Lost)), Some(next.model), "sync {good}");
    }
}

fn flipped(drive: &Drive, at: u64) -> Arc<Drive> {
    let mut image = drive.now().cache;
    image[at as usize] ^= 1 << (at % 8);
    Drive::holding(image)
}

#[test]
fn damage_passes_as_a_torn_write_only_in_the_last_frame_of_a_crash() {
    let mut run = Run::with_frames(&[40, 0, 600, 24]);
    let (crashed, mut torn) = (run.drive.now().kill(), run.model.clone());
    let (last, _) = torn.frames.pop().expect("four frames");
    let restarted = Run::start(crashed.now().kill(), 2).drive;
    run.wal.close().expect("written");
    for at in 0..run.wal.end() + 64 {
        let after = |drive| found(&flipped(drive, RING_OFFSET + at));
        let whole = (at >= run.wal.end()).then(|| run.model.clone());
        assert_eq!(after(&run.drive), whole, "{at}");
        assert_eq!(after(&restarted), whole, "{at}");
        assert_eq!(after(&crashed), whole.or_else(|| (at >= last).then(|| torn.clone())), "{at}");
    }
}

#[test]
fn no_damage_that_costs_a_synced_frame_leaves_the_end_mark() {
    let run = Run::with_frames(&[40, 0, 600, 24]);
    assert_eq!(end(&run.drive), Some(End::Mark));
    for at in 0..run.wal.end() {
        let mut zeroed = run.drive.now().cache;
        zeroed[(RING_OFFSET + at) as usize..].fill(0);
        for drive in [flipped(&run.drive, RING_OFFSET + at), Drive::holding(zeroed)] {
            assert_ne!(end(&drive), Some(End::Mark), "{at}");
        }
    }
}

#[test]
fn a_long_hole_or_a_shorter_file_is_refused() {
    let mut image = Run::with_frames(&[300_000, 300_000, 8]).drive.now().cache;
    for size in [0, 100, RING_OFFSET as usize, image.len() - 1] {
        assert_eq!(found(&Drive::holding(image[..size].to_vec())), None);
    }
    image[RING_OFFSET as usize..][..600_000].fill(0);
    assert_eq!(found(&Drive::holding(image)), None);
}

#[test]
fn one_damaged_header_is_repaired_and_two_are_refused() {
    let mut run = Run::with_frames(&[60_000, 100]);
    run.keep(1).and_then(|()| run.commit(30_000)).expect("it reuses the space");
    for at in (0..80).flat_map(|at| [at, at + RING_OFFSET / 2]) {
        let (drive, other) = (flipped(&run.drive, at), (at + RING_OFFSET / 2) % RING_OFFSET);
        assert_eq!(found(&flipped(&drive, other)), None);
        assert_eq!(Run::start(drive.clone(), 2).model, run.model);
        assert_eq!(found(&flipped(&drive, other)).as_ref(), Some(&run.model));
    }
}

#[test]
fn a_full_disk_leaves_every_spare_byte_usable() {
    let mut run = Run::with_frames(&[100]);
    *run.drive.full.lock() = true;
    run.wal.grow(1).expect_err("the disk is full");
    run.commit(run.wal.spare_bytes() - HEAD_BYTES as u64).expect("it fits exactly");
    let acknowledged = run.model.clone();
    assert_eq!(run.commit(0).expect_err("no space").kind(), io::ErrorKind::StorageFull);
    let mut run = Run::start(run.drive, 2);
    assert_eq!(run.model, acknowledged);
    run.keep(1).and_then(|()| run.commit(100)).expect("a checkpoint frees space");
    assert_eq!(found(&run.drive), Some(run.model));
}

#[test]
fn a_commit_is_its_frame_its_tag_and_one_sync() {
    let mut run = Run::with_frames(&[100]);
    let (steps, size) = (run.drive.steps(), run.drive.size().ok());
    run.commit(5_000).expect("synced");
    assert_eq!((run.drive.steps(), run.drive.size().ok()), (steps + 3, size));
}

#[test]
fn the_syncs_of_three_commits_make_a_growth_and_those_of_two_a_checkpoint() {
    let begin_growth: fn(&mut Run) -> io::Result<()> = |run| run.wal.begin_growth(0);
    for (begin, commits) in [(begin_growth, 3), (|run| run.begin_to_keep(1), 2)] {
        let mut run = Run::with_frames(&[30_000, 900]);
        *run.drive.good_syncs.lock() = Some(commits);
        let first_step = run.drive.steps();
        let mut old = run.model.clone();
        let spare_bytes = run.wal.spare_bytes();
        begin(&mut run).expect("it needs no sync");
        for acknowledged in 1..=commits {
            assert!(run.wal.spare_bytes() <= spare_bytes, "one header may still be the old one");
            run.commit(900).expect("it needs one sync");
            old.frames.extend(run.model.frames.last());
            run.drive.mark(acknowledged);
        }
        assert!(run.wal.spare_bytes() > spare_bytes);

        // After any crash, either header finds every acknowledged frame.
        let mut dice = Dice::new(1);
        run.drive.replay(|step, moment| {
            let unacknowledged = commits - moment.mark;
            let is_allowed = |found: &Model| {
                [&old, &run.model].iter().any(|model| {
                    let at_least = model.frames.len() - unacknowledged;
                    let is_prefix = model.frames.starts_with(&found.frames);
                    model.note == found.note && is_prefix && found.frames.len() >= at_least
                })
            };
            if step < first_step {
                return;
            }
            for percent in (0..=100).step_by(5) {
                let model = found(&moment.cut_keeping(percent, &mut dice));
                assert!(model.as_ref().is_some_and(is_allowed), "step {step}: {model:?}");
            }
        });
    }
}

#[test]
fn a_growth_and_a_checkpoint_that_meet_both_take_effect() {
    let begin_growth: fn(&mut Run) -> io::Result<()> = |run| run.wal.begin_growth(0);
    let begin_checkpoint = |run: &mut Run| run.begin_to_keep(1);
    for [first, second] in [[begin_growth, begin_checkpoint], [begin_checkpoint, begin_growth]] {
        let mut run = Run::with_frames(&[30_000, 900]);
        let spare_bytes = run.wal.spare_bytes();
        first(&mut run).and_then(|()| run.commit(900)).expect("synced");
        second(&mut run).and_then(|()| run.wal.finish_rewrite()).expect("synced");
        assert!(run.wal.spare_bytes() > spare_bytes + (64 << 10) + 20_000);
        run.commit(run.wal.spare_bytes() - HEAD_BYTES as u64).expect("it fits exactly");
        assert_eq!(found(&run.drive.now().cut(|| Fate::Lost)), Some(run.model));
    }
}

#[test]
fn new_space_is_zeroed_ahead_of_the_frames_and_only_once() {
    let mut run = Run::with_frames(&[]);
    run.wal.grow(4 * ZEROED_BYTES).expect("there is space");
    let lap = run.wal.spare_bytes() / 4_096;
    let mut zeroings = || {
        let zeroes = |_: &u64| {
            let steps = run.drive.steps();
            run.commit(4_096 - HEAD_BYTES as u64).expect("synced");
            // A frame across the wrap takes one more write.
            run.drive.steps() > steps + 4
        };
        let count = (0..lap).filter(zeroes).count();
        assert_eq!(found(&run.drive).as_ref(), Some(&run.model));
        run.keep(0).expect("written");
        count
    };
    assert_eq!([zeroings(), zeroings()], [5, 0]);
}

#[test]
fn the_extents_of_a_huge_file_fit_half_a_header() {
    let (mut ring, mut dice) = (Ring::default(), Dice::new(1));
    while ring.file_bytes() < 1 << 40 {
        ring.grow(0);
        (0..9).for_each(|_| ring.free_before(ring.start + dice.below(ring.limit() - ring.start)));
    }
    postcard::to_slice(&ring, &mut [0; RING_OFFSET as usize / 4]).expect("they fit");
}
