//! The steps of a test run: their results and times, and the summary at the end.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::processor_time;

/// Maximum number of lines of a failed test that the summary repeats.
const MAX_PANIC_LINES: usize = 10;

/// The result and the times of a test program or another step.
pub(crate) struct Outcome {
    name: String,
    took: Duration,
    /// The processor time of the programs that it ran.
    processor: Duration,
    tests: TestCounts,
    /// The first lines of each panic in its output.
    panics: Vec<String>,
    result: Result<()>,
}

impl Outcome {
    /// Runs and times `step`.
    pub(crate) fn of(name: &str, step: impl FnOnce() -> Result<()>) -> Self {
        let begun = Instant::now();
        let (result, processor) = processor_time::of(step);
        let tests = TestCounts::default();
        Self {
            name: name.into(),
            took: begun.elapsed(),
            processor,
            tests,
            panics: Vec::new(),
            result,
        }
    }

    /// Runs and times a `step` whose value later steps need.
    pub(crate) fn with_value<T>(name: &str, step: impl FnOnce() -> Result<T>) -> (Option<T>, Self) {
        let mut value = None;
        let outcome = Self::of(name, || step().map(|made| value = Some(made)));
        (value, outcome)
    }

    /// Adds the numbers of tests and the panics from the `output` of a test program.
    pub(crate) fn with_tests(self, output: &str) -> Self {
        Self { tests: TestCounts::of(output), panics: panics_in(output), ..self }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.result.is_err()
    }
}

/// The numbers with which a test program ends.
#[derive(Debug, Default, PartialEq, Eq)]
struct TestCounts {
    passed: usize,
    failed: usize,
    filtered: usize,
}

impl TestCounts {
    fn of(output: &str) -> Self {
        // The last such line, because a failed test may have printed the output of another test program.
        let result = output.lines().rev().find_map(|line| line.strip_prefix("test result: "));
        let count = |kind: &str| {
            let before = result?.split(';').find_map(|part| part.strip_suffix(kind))?;
            before.split_whitespace().last()?.parse().ok()
        };
        let [passed, failed, filtered] =
            ["passed", "failed", "filtered out"].map(|kind| count(kind).unwrap_or(0));
        Self { passed, failed, filtered }
    }
}

/// The first lines of each panic in the `output` of a test program.
fn panics_in(output: &str) -> Vec<String> {
    let panics = output.split("\nthread ").skip(1).map(|text| {
        let lines = text.lines().take_while(|line| !line.is_empty() && !line.starts_with("---"));
        Vec::from_iter(lines.take(MAX_PANIC_LINES)).join("\n")
    });
    panics.filter(|text| text.contains(" panicked at ")).collect()
}

/// Lists the steps with their times, and returns an error that names the failed ones.
pub(crate) fn conclude(mut outcomes: Vec<Outcome>) -> Result<()> {
    outcomes.sort_by_key(|outcome| Reverse(outcome.processor));
    println!("\nprocessor  elapsed  step (some ran in parallel)");
    for Outcome { name, took, processor, .. } in &outcomes {
        println!("{:>7.0} s {:>6.0} s  {name}", processor.as_secs_f64(), took.as_secs_f64());
    }
    let processor: Duration = outcomes.iter().map(|outcome| outcome.processor).sum();
    println!("{:>7.0} s           in all\n", processor.as_secs_f64());

    let sum = |count: fn(&TestCounts) -> usize| -> usize {
        outcomes.iter().map(|outcome| count(&outcome.tests)).sum()
    };
    println!("tests: {} passed, {} failed", sum(|it| it.passed), sum(|it| it.failed));
    let filtered = sum(|it| it.filtered);
    if filtered > 0 {
        println!("{filtered} more run with `cargo xtask test --all`");
    }

    // The full output is thousands of lines above, where a truncated log has lost it.
    for panic in outcomes.iter().filter(|it| it.has_failed()).flat_map(|it| &it.panics) {
        println!("\n{panic}");
    }

    let failure = |Outcome { name, result, .. }| Some(format!("{name}: {:#}", result.err()?));
    let failed: Vec<String> = outcomes.into_iter().filter_map(failure).collect();
    ensure!(failed.is_empty(), "these steps failed:\n  {}", failed.join("\n  "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn tests_are_counted_from_the_last_result_of_a_program() {
        let output = "test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0s\n\
                      test result: FAILED. 12 passed; 3 failed; 1 ignored; 0 measured; 40 filtered out; finished in 9s\n";
        assert_eq!(TestCounts::of(output), TestCounts { passed: 12, failed: 3, filtered: 40 });
        assert_eq!(TestCounts::of("it crashed"), TestCounts::default());
    }

    #[test]
    fn a_panic_is_repeated_without_the_logs_that_follow_it() {
        let output = "---- sale stdout ----\n\nthread 'sale' panicked at a.rs:1:\nno receipt\n--- the end of till.log\nready\n";
        assert_eq!(panics_in(output), ["'sale' panicked at a.rs:1:\nno receipt"]);
    }

    #[test]
    fn a_run_fails_with_the_names_of_its_failed_steps() {
        let steps = vec![Outcome::of("good", || Ok(())), Outcome::of("bad", || bail!("why"))];
        assert_eq!(conclude(steps).unwrap_err().to_string(), "these steps failed:\n  bad: why");
    }
}
