//! Parses a page of the manual into commands for several machines and their expected output.

/// A command and its output in a `console` block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The machine at which it is typed: `till-1`, from the prompt `till-1$`.
    pub machine: String,
    /// The command.
    pub command: String,
    /// The expected output. `…` matches any text, or any lines if it is alone on a line. A number matches any
    /// number, and a space any run of spaces.
    pub output: Vec<String>,
    /// Whether it is then ended with Ctrl-C, which terminals show as `^C`.
    pub interrupted: bool,
}

/// The steps of a page in Markdown.
pub fn steps(page: &str) -> Vec<Step> {
    let blocks =
        page.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("console\n"));
    transcript(blocks.flat_map(|block| block.trim_end().lines()))
}

/// The steps in the lines of `console` blocks.
pub fn transcript<'t>(lines: impl IntoIterator<Item = &'t str>) -> Vec<Step> {
    let mut steps = Vec::<Step>::new();
    for line in lines.into_iter().map(str::trim) {
        match (prompt(line), steps.last_mut()) {
            (_, Some(step)) if step.command.ends_with('\\') => step.command.extend(["\n", line]),
            (Some((machine, command)), _) => steps.push(Step {
                machine: machine.into(),
                command: command.into(),
                output: Vec::new(),
                interrupted: false,
            }),
            (None, Some(step)) if line == "^C" => step.interrupted = true,
            (None, Some(step)) => step.output.push(line.into()),
            (None, None) => panic!("`{line}` is the output of no command"),
        }
    }
    steps
}

fn prompt(line: &str) -> Option<(&str, &str)> {
    line.split_once("$ ")
        .filter(|(machine, _)| machine.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
}

/// Whether `said` matches the expected output, or begins with it if the command has not ended.
pub fn is_shown(shown: &[String], said: &[&str], ended: bool) -> bool {
    match shown.split_first() {
        None => said.is_empty() || !ended,
        Some((line, rest)) if line == "…" => {
            (0..=said.len()).any(|skipped| is_shown(rest, &said[skipped..], ended))
        }
        Some((line, rest)) => said.split_first().is_some_and(|(first, after)| {
            is_like(&normalized(line), &normalized(first)) && is_shown(rest, after, ended)
        }),
    }
}

fn is_like(shown: &str, said: &str) -> bool {
    match shown.split_once('…') {
        None => shown.trim_end() == said.trim_end(),
        Some((before, after)) => said.strip_prefix(before).is_some_and(|rest| {
            let ends = rest.char_indices().map(|(at, _)| at).chain([rest.len()]);
            ends.into_iter().any(|at| is_like(after, &rest[at..]))
        }),
    }
}

/// Replaces each number with `0`, and each run of spaces with one: the width of a column depends on its numbers.
fn normalized(line: &str) -> String {
    let mut text = String::new();
    for c in line.split_whitespace().collect::<Vec<_>>().join(" ").chars() {
        if !c.is_ascii_digit() {
            text.push(c);
        } else if !text.ends_with('0') {
            text.push('0');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_read_as_people_follow_it() {
        let page = "Type:\n\n```console\nA$ wattle dev\nready\n^C\n   till-2$ echo $HOME\n```\n\n```\nB$ no\n```\n";
        let step = |machine: &str, command: &str, output: &[&str], interrupted| Step {
            machine: machine.into(),
            command: command.into(),
            output: output.iter().map(ToString::to_string).collect(),
            interrupted,
        };
        let expected =
            [step("A", "wattle dev", &["ready"], true), step("till-2", "echo $HOME", &[], false)];
        assert_eq!(steps(page), expected);
    }

    #[test]
    fn documented_output_must_match_except_for_ellipses_and_numbers() {
        let shown = |text: &str| text.lines().map(Into::into).collect::<Vec<String>>();
        let said = ["it took 0.31 s", "a", "b", "at http://10.77.0.1:8080/"];
        for (page, ended, is) in [
            ("it took 12.5 s\n…\nat http://192.0.2.1:80/", true, true),
            ("it took 0.31 s\na\nb\nat …/", true, true),
            ("it … s", false, true),
            ("it … s", true, false),
            ("it took 0 s\nb", false, false),
            ("it lasted 0.31 s\n…", true, false),
        ] {
            assert_eq!(is_shown(&shown(page), &said, ended), is, "{page}");
        }
    }
}
