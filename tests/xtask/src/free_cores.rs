//! Finds out whether other programs leave the tests the two cores that their schedule assumes.

use std::io;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use crate::processor_time;

/// With fewer free cores than this, the machine is busy. Two busy loops on two cores leave at most 1.33.
const MIN_FREE_CORES: f64 = 1.5;

const SAMPLE_TIME: Duration = Duration::from_millis(400);

/// A machine is busy only if this many samples agree, so a short burst does not slow the whole run.
const SAMPLES: usize = 5;

static ARE_SCARCE: OnceLock<bool> = OnceLock::new();

/// Measures the machine. Call it before the run has started programs of its own.
pub(crate) fn measure() {
    if *ARE_SCARCE.get_or_init(|| are_too_few(sample)) {
        println!("Fewer than {MIN_FREE_CORES} cores are free, so fewer tests run at once.");
    }
}

/// Whether [`measure`] has found the machine busy.
pub(crate) fn are_scarce() -> bool {
    ARE_SCARCE.get() == Some(&true)
}

fn are_too_few(mut sample: impl FnMut() -> io::Result<f64>) -> bool {
    (0..SAMPLES).all(|_| sample().is_ok_and(|cores| cores < MIN_FREE_CORES))
}

/// The number of cores that two computing threads get.
fn sample() -> io::Result<f64> {
    let before = processor_time::of_self()?;
    let begun = Instant::now();
    let compute = || while begun.elapsed() < SAMPLE_TIME {};
    thread::scope(|scope| {
        scope.spawn(compute);
        compute();
    });
    Ok(processor_time::of_self()?.saturating_sub(before).div_duration_f64(begun.elapsed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_busy_only_if_every_sample_says_so() {
        assert!(are_too_few(|| Ok(1.33)));

        let mut after_a_burst = [0.9, 1.0, 1.9].into_iter();
        assert!(!are_too_few(|| Ok(after_a_burst.next().unwrap())));
        assert!(!are_too_few(|| Err(io::ErrorKind::Unsupported.into())));
    }
}
