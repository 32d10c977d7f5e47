//! Converts Spin's cron triggers, whose expressions begin with seconds and are in UTC, to timers.

use wattle_contracts::id::LocalName;
use wattle_contracts::record::{CatchUp, TimerSpec};
use wattle_contracts::schedule::Schedule;

use crate::import::draft::numbered;
use crate::import::{Draft, ImportError};

pub(super) fn timer(
    draft: &mut Draft,
    component: &LocalName,
    expression: &str,
) -> Result<(), ImportError> {
    let mut number = 1;
    let mut name = component.clone();
    while draft.manifest.timers.iter().any(|timer| timer.name == name) {
        number += 1;
        name = numbered(component.as_str(), number)?;
    }
    let mut timer = TimerSpec {
        name,
        component: component.clone(),
        every_millis: None,
        cron: None,
        zone: None,
        during_partition: Default::default(),
        // Spin skips the times at which it was not running.
        catch_up: CatchUp::None,
    };
    let fields: Vec<&str> = expression.split_whitespace().collect();
    let change = if let Some((first, step)) = interval(&fields) {
        timer.every_millis = Some(u64::from(step) * 1000);
        (first != 0 || 60 % step != 0).then(|| format!("at each multiple of {step} s"))
    } else if let Some((second, pattern)) = pattern(&fields) {
        timer.cron = Some(pattern);
        (second != 0).then(|| format!("{second} s earlier, at the start of the minute"))
    } else {
        draft.note(component, format!("its schedule `{expression}` is left out: add a [[timer]] with an interval (`every`), \
                 or a `cron` of five fields, without seconds and years"));
        return Ok(());
    };
    if let Some(change) = change {
        draft.note(component, format!("its schedule `{expression}` now runs {change}"));
    }
    draft.manifest.timers.push(timer);
    Ok(())
}

/// The first second and the step of an expression that repeats within every minute.
fn interval(fields: &[&str]) -> Option<(u8, u8)> {
    let [seconds, "*", "*", "*" | "?", "*", "*" | "?"] = without_year(fields) else { return None };
    let (first, step) = if *seconds == "*" { ("*", "1") } else { seconds.split_once('/')? };
    let (first, step) = (if first == "*" { 0 } else { first.parse().ok()? }, step.parse().ok()?);
    (first < step && step <= 60).then_some((first, step))
}

/// The second and the five other fields of an expression that is due at most once a minute.
fn pattern(fields: &[&str]) -> Option<(u8, String)> {
    let (second, pattern) = match *without_year(fields) {
        [nickname] => (0, nickname.to_owned()),
        [second, minute, hour, day, month, weekday] => {
            let fields = [(minute, 59), (hour, 23), (day, 31), (month, 12), (weekday, 7)];
            let [minute, hour, day, month, weekday] = fields.map(|(text, last)| field(text, last));
            // In Spin, both the day and the weekday must match.
            let both = if day != "*" && weekday != "*" { "+" } else { "" };
            (second.parse().ok()?, format!("{minute} {hour} {day} {month} {both}{weekday}"))
        }
        _ => return None,
    };
    let is_valid = second < 60 && Schedule::cron(&pattern, Schedule::DEFAULT_ZONE).is_ok();
    is_valid.then_some((second, pattern))
}

/// Rewrites `?` and open ranges such as `5/10`, which crontab lacks.
fn field(text: &str, last: u8) -> String {
    let item = |item: &str| match item.split_once('/') {
        Some((first, step)) if first.parse::<u8>().is_ok() => format!("{first}-{last}/{step}"),
        _ => item.replace('?', "*"),
    };
    text.split(',').map(item).collect::<Vec<_>>().join(",")
}

fn without_year<'a>(fields: &'a [&'a str]) -> &'a [&'a str] {
    match fields {
        [rest @ .., "*"] if rest.len() == 6 => rest,
        _ => fields,
    }
}
