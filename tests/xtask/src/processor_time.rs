//! Measures the processor time of the programs that each thread runs, including that of their own children.

use std::cell::Cell;
use std::io;
use std::process::{Child, ExitStatus};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

thread_local! {
    /// The time of all programs that this thread has waited for.
    static USED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Runs `step`, and returns its result with the processor time of the programs that it waited for with [`try_wait`].
pub(crate) fn of<T>(step: impl FnOnce() -> T) -> (T, Duration) {
    let before = USED.get();
    let result = step();
    (result, USED.get() - before)
}

/// [`Child::try_wait`], which adds the time of a program that has exited to that of this thread.
pub(crate) fn try_wait(child: &mut Child) -> io::Result<Option<ExitStatus>> {
    // The system keeps one sum for all children, which grows when one is waited for. So only one thread may do that at a time.
    static WAITING: Mutex<()> = Mutex::new(());
    let _only_one = WAITING.lock().unwrap_or_else(PoisonError::into_inner);

    let before = used_by(UsageWho::RUSAGE_CHILDREN)?;
    let status = child.try_wait()?;
    if status.is_some() {
        USED.set(USED.get() + used_by(UsageWho::RUSAGE_CHILDREN)?.saturating_sub(before));
    }
    Ok(status)
}

/// The processor time of this process, without its children.
pub(crate) fn of_self() -> io::Result<Duration> {
    used_by(UsageWho::RUSAGE_SELF)
}

fn used_by(who: UsageWho) -> io::Result<Duration> {
    let usage = getrusage(who)?;
    let micros = (usage.user_time() + usage.system_time()).num_microseconds();
    Ok(Duration::from_micros(micros.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::command;

    #[test]
    fn a_step_counts_its_own_programs_and_their_children_but_not_those_of_other_threads() {
        // The inner shell computes until it has used one second (proc(5)). A limit by `ulimit -t` is sampled, and can end
        // it much earlier on a busy machine.
        let compute = || {
            let script = "sh -c 'second=$(getconf CLK_TCK); while read -r stat </proc/$$/stat; set -- $stat; \
                          [ $((${14} + ${15})) -lt $second ]; do :; done'; true";
            command::run(Command::new("sh").args(["-c", script])).unwrap();
        };
        let ((), own) = of(compute);
        assert!(own >= Duration::from_millis(900), "{own:?}");

        let ((), own) = of(|| std::thread::spawn(compute).join().unwrap());
        assert_eq!(own, Duration::ZERO);
    }
}
