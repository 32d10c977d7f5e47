use std::time::Duration;

use wattle_sdk::{Result, testing};

use crate::readings::record;

fn escalations() -> usize {
    testing::published().iter().filter(|message| message.subject == "escalations").count()
}

#[test]
fn a_sensor_that_stays_too_hot_escalates_once_after_the_delay() -> Result<()> {
    testing::migrate("../sql")?;
    testing::use_outbox();
    testing::set_config("max-celsius", "250");
    testing::set_config("escalate-seconds", "120");

    for celsius in [250.0, 251.0, 260.0] {
        record("oven", celsius)?;
    }
    testing::advance(Duration::from_secs(119));
    assert_eq!(escalations(), 0);
    testing::advance(Duration::from_secs(2));
    assert_eq!(escalations(), 1);
    Ok(())
}
