//! No node exceeds the limits on traffic and stored records.

use std::time::Duration;

use wattle_mesh_core::time::Time;

use super::{Oracle, OracleFindings, Scene};
use crate::scenario::Scenario;

/// The window over which traffic is averaged.
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Bounds {
    findings: OracleFindings,
    /// The start of the window, and the bytes that each node had sent by then.
    window: Option<(Time, Vec<u64>)>,
}

impl Oracle for Bounds {
    fn name(&self) -> &'static str {
        "bounds"
    }

    fn promise(&self, scenario: &Scenario) -> String {
        let expect = &scenario.expect;
        format!(
            "no honest node sends more than {} kB/s over a minute, or holds more than {} records",
            expect.bytes / 1000,
            expect.records
        )
    }

    fn look(&mut self, scene: &mut Scene<'_>) {
        let now = scene.mesh.now();
        let sent: Vec<u64> = (0..scene.mesh.len()).map(|n| scene.mesh.bytes_of(n)).collect();
        let Some((began, before)) = &self.window else {
            self.window = Some((now, sent));
            return;
        };
        let time = now.since(*began);
        if time < WINDOW {
            return;
        }
        let expect = &scene.scenario.expect;
        let seconds = time.as_secs().max(1);
        for (number, (sent, before)) in sent.iter().zip(before).enumerate() {
            if scene.mesh.is_hostile(number) {
                continue;
            }
            self.findings.checked();
            let rate = (sent - before) / seconds;
            let (records, _) = scene.mesh.records_size(number);
            let name = scene.mesh.name_of(number);
            if rate > expect.bytes {
                let text = format!("{name} sends {rate} bytes per second");
                self.findings.breach(now, number, None, text);
            }
            if records > expect.records {
                let text = format!("{name} holds {records} records");
                self.findings.breach(now, number, None, text);
            }
        }
        self.window = Some((now, sent));
    }

    fn findings(&self) -> &OracleFindings {
        &self.findings
    }
}
