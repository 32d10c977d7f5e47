//! Converts between a manifest's cron pattern, which means what it does in crontab(5), and the form in an app's
//! record.
//!
//! In crontab, day and weekday must both match if either starts with `*`. The `croner` library
//! treats a step such as `*/2` as a restricted field and accepts either match, unless the weekday
//! starts with `+`. Records hold the library's form, so nodes of all versions compute the same
//! days, and a recorded timer keeps its schedule through an upgrade.

/// The recorded form of a manifest's pattern.
pub fn to_recorded(pattern: &str) -> String {
    match ambiguous_fields(pattern) {
        Some([minute, hour, day, month, weekday]) => {
            format!("{minute} {hour} {day} {month} +{weekday}")
        }
        None => pattern.to_owned(),
    }
}

/// Converts a recorded pattern to a manifest's pattern with the same days. The two differ only for
/// some patterns that version 0.2 recorded.
pub fn from_recorded(pattern: &str) -> String {
    let Some([minute, hour, day, month, weekday]) = ambiguous_fields(pattern) else {
        return pattern.to_owned();
    };
    let (day, weekday) = (day.replace('*', "1-31"), weekday.replace('*', "0-7"));
    format!("{minute} {hour} {day} {month} {weekday}")
}

/// The fields of a pattern whose days crontab and the library combine differently.
fn ambiguous_fields(pattern: &str) -> Option<[&str; 5]> {
    let fields: [&str; 5] = pattern.split_whitespace().collect::<Vec<_>>().try_into().ok()?;
    let [_, _, day, _, weekday] = fields;
    let is_wildcard = |field: &str| matches!(field.split(',').next(), Some("*" | "?"));
    let needs_both = day.starts_with('*') || weekday.starts_with('*');
    let takes_either = !is_wildcard(day) && !is_wildcard(weekday) && !weekday.starts_with('+');
    (needs_both && takes_either).then_some(fields)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::schedule::Schedule;
    use crate::trust::UnixMillis;

    const DAY: u64 = 86_400_000;
    /// Thursday, 1 January 2026, in days since 1970.
    const NEW_YEAR: u64 = 20_454;

    /// A field, and the values that crontab(5) gives it.
    type Field = (&'static str, fn(u64) -> bool);

    const DAYS: &[Field] = &[
        ("*", |_| true),
        ("*/1", |_| true),
        ("*/2", |day| day % 2 == 1),
        ("*/10,4", |day| day % 10 == 1 || day == 4),
        ("4,*/10", |day| day % 10 == 1 || day == 4),
        ("1-7", |day| day <= 7),
        ("1-31", |_| true),
        ("2-20/6,31", |day| [2, 8, 14, 20, 31].contains(&day)),
    ];

    const WEEKDAYS: &[Field] = &[
        ("*", |_| true),
        ("*/2", |day| day % 2 == 0),
        ("*/7", |day| day == 0),
        ("0", |day| day == 0),
        ("7", |day| day == 0),
        ("sun", |day| day == 0),
        ("0-7", |_| true),
        ("5-7", |day| day == 0 || day >= 5),
        ("1-7/3", |day| [1, 4, 0].contains(&day)),
        ("Mon-FRI/2", |day| day % 2 == 1),
        ("SAT-SUN,wed", |day| day % 3 == 0),
    ];

    /// The times at which a recorded pattern is due in January 2026.
    fn january(pattern: &str) -> Vec<u64> {
        let schedule = Schedule::cron(pattern, "UTC").unwrap();
        let next = |at: &u64| schedule.next_after(UnixMillis(*at)).map(|next| next.0);
        let all = std::iter::successors(Some(NEW_YEAR * DAY - 1), next).skip(1);
        all.take_while(|at| *at < (NEW_YEAR + 31) * DAY).collect()
    }

    #[test]
    fn names_steps_and_nicknames_are_those_of_crontab() {
        for (pattern, same) in [
            ("@hourly", "0 * * * *"),
            ("@daily", "0 0 * * *"),
            ("@midnight", "0 0 * * *"),
            ("@weekly", "0 0 * * 0"),
            ("@monthly", "0 0 1 * *"),
            ("@yearly", "0 0 1 1 *"),
            ("@annually", "0 0 1 1 *"),
            ("*/25 8-18/5 2 jan-Mar *", "0,25,50 8,13,18 2 1 *"),
            ("0 0 2 */3 *", "0 0 2 1 *"),
        ] {
            assert_eq!(january(&to_recorded(pattern)), january(same), "{pattern}");
        }
        for pattern in ["@reboot", "0 0 * * 8", "0 0 0 * *", "*/0 * * * *", "0 0 * * FRI-MON"] {
            Schedule::cron(&to_recorded(pattern), "UTC").unwrap_err();
        }
    }

    proptest! {
        #[test]
        fn day_and_weekday_combine_as_in_crontab(
            (day, is_day) in select(DAYS),
            (weekday, is_weekday) in select(WEEKDAYS),
        ) {
            let pattern = format!("0 0 {day} * {weekday}");
            let needs_both = day.starts_with('*') || weekday.starts_with('*');
            let is_due = |date: &u64| {
                let (day, weekday) = (is_day(*date), is_weekday((date + 3) % 7));
                if needs_both { day && weekday } else { day || weekday }
            };
            let expected = (1..=31).filter(is_due).map(|date| (NEW_YEAR + date - 1) * DAY);
            prop_assert_eq!(january(&to_recorded(&pattern)), expected.collect::<Vec<_>>());
            // Recorded by version 0.2, it keeps its days when it is written as a manifest and read again.
            prop_assert_eq!(january(&to_recorded(&from_recorded(&pattern))), january(&pattern));
        }

        #[test]
        fn a_recorded_pattern_is_written_and_read_unchanged(pattern in r"([*?+/,12é]{1,3}\s){4,6}") {
            let recorded = to_recorded(&pattern);
            prop_assert_eq!(to_recorded(&from_recorded(&recorded)), recorded);
        }
    }
}
