//! The bodies of the requests to webhooks.
//!
//! The names of sites and nodes are chosen by people and machines far from the office. Each chat format therefore uses the
//! means that its tool has to show text as it is, without markup, links or mentions.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use wattle_contracts::record::AlertFormat;
use wattle_contracts::trust::UnixMillis;

use super::{Change, Notification};
use crate::health::list;
use crate::problems::{Incident, Severity};

/// Interval at which Alertmanager gets the firing alerts again, since it forgets them when it restarts.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The time after which Alertmanager resolves an alert that was not repeated. An outage of the sender must not do that.
const LEASE: Duration = Duration::from_secs(24 * 3600);

/// The time for which a test fires in Alertmanager: longer than its usual `group_wait`.
const TEST_DURATION: Duration = Duration::from_secs(120);

/// Maximum number of problems of one kind that a chat message describes one by one.
const MAX_DESCRIBED: usize = 3;

/// Maximum length of a chat message, in UTF-16 code units. Discord takes 2,000.
const MAX_TEXT: usize = 1800;

/// Maximum length of one of its lines. One line for each of the four headings always fits.
const MAX_LINE: usize = 420;

const TEST_TEXT: &str = "This is a test of Wattle's alerts. Nothing needs to be done.";

/// The format of the webhook at `host` and `path`, if only one tool has such URLs.
pub fn guess_format(host: &str, path: &str) -> Option<AlertFormat> {
    let host = host.to_ascii_lowercase();
    let is_below = |domain: &str| {
        host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    if path.ends_with("/api/v2/alerts") {
        Some(AlertFormat::Alertmanager)
    } else if is_below("hooks.slack.com") && path.starts_with("/services/") {
        Some(AlertFormat::Slack)
    } else if ["discord.com", "discordapp.com"].into_iter().any(is_below) {
        Some(if path.ends_with("/slack") { AlertFormat::Slack } else { AlertFormat::Discord })
    } else if ["webhook.office.com", "api.powerplatform.com"].into_iter().any(is_below) {
        Some(AlertFormat::Teams)
    } else {
        None
    }
}

/// Builds the requests for one webhook at one moment.
pub struct Formatter<'a> {
    /// The webhook's format.
    pub format: AlertFormat,
    /// The id of the mesh, which tells the alerts of two meshes apart.
    pub mesh: &'a str,
    /// The present time.
    pub wall: UnixMillis,
    /// Formats milliseconds since the Unix epoch as RFC 3339.
    pub date: fn(u64) -> String,
}

impl Formatter<'_> {
    /// The request that delivers `notification`.
    pub fn notification(&self, notification: &Notification) -> Value {
        if self.format != AlertFormat::Alertmanager {
            let lines: Vec<String> =
                self.lines(notification).iter().map(|line| one_line(line)).collect();
            let length: usize = lines.iter().map(|line| line.encode_utf16().count() + 1).sum();
            return self.chat(&if length <= MAX_TEXT { lines } else { counts(notification) });
        }

        let mut alerts = Vec::new();
        for change in &notification.changes {
            // The labels identify an alert, so one with another severity is another alert.
            if let Change::Worsened(incident) = change {
                let mut former = self.ended_now(incident);
                former.problem.severity = Severity::Warning;
                alerts.push(self.alert(&former));
            }
            alerts.push(self.alert(change.incident()));
        }
        alerts.into()
    }

    /// The request that repeats the `firing` incidents, if the webhook needs that.
    pub fn refresh<'i>(&self, firing: impl Iterator<Item = &'i Incident>) -> Option<Value> {
        let is_needed = self.format == AlertFormat::Alertmanager;
        is_needed.then(|| firing.map(|incident| self.alert(incident)).collect())
    }

    /// The request that withdraws the `firing` incidents from a removed destination, if the webhook needs that.
    pub fn farewell<'i>(&self, firing: impl Iterator<Item = &'i Incident>) -> Option<Value> {
        let ended: Vec<Incident> = firing.map(|incident| self.ended_now(incident)).collect();
        self.refresh(ended.iter()).filter(|_| !ended.is_empty())
    }

    /// The request of `wattle alert test`.
    pub fn test(&self) -> Value {
        if self.format != AlertFormat::Alertmanager {
            return self.chat(&[TEST_TEXT.into()]);
        }
        json!([{
            "labels": { "alertname": "test", "id": "test", "severity": "warning", "mesh": self.mesh },
            "annotations": { "summary": TEST_TEXT },
            "startsAt": (self.date)(self.wall.0),
            "endsAt": (self.date)(self.wall.plus(TEST_DURATION).0),
        }])
    }

    fn ended_now(&self, incident: &Incident) -> Incident {
        Incident { end: Some(self.wall.max(incident.start)), ..incident.clone() }
    }

    fn alert(&self, incident: &Incident) -> Value {
        let Incident { problem, start, end } = incident;
        let subject = &problem.subject;
        let mut labels = BTreeMap::from([
            ("alertname", problem.kind.name()),
            ("id", problem.id.as_str()),
            ("severity", problem.severity.name()),
            ("mesh", self.mesh),
        ]);
        labels.extend(subject.site.as_ref().map(|site| ("site", site.value.as_str())));
        labels.extend(subject.app.as_ref().map(|app| ("app", app.as_str())));

        let end = end.unwrap_or(self.wall.max(*start).plus(LEASE));
        json!({
            "labels": labels,
            "annotations": { "summary": problem.text, "description": problem.advice() },
            "startsAt": (self.date)(start.0),
            "endsAt": (self.date)(end.0),
        })
    }

    /// The lines of a chat message: critical problems, warnings, and then ends.
    fn lines(&self, notification: &Notification) -> Vec<String> {
        let mut groups = BTreeMap::<_, Vec<&Incident>>::new();
        for change in &notification.changes {
            let incident = change.incident();
            groups.entry((heading(change), incident.problem.kind)).or_default().push(incident);
        }

        let mut lines = Vec::new();
        for (((_, heading), kind), incidents) in groups {
            if incidents.len() > MAX_DESCRIBED {
                let texts: Vec<&str> =
                    incidents.iter().map(|it| it.problem.text.as_str()).collect();
                let count = texts.len();
                let kind = kind.name();
                lines.push(format!("{heading}: {count} times {kind}: {}", list(&texts)));
                if incidents.iter().any(|incident| incident.end.is_none()) {
                    lines.push("  to list them: wattle status --check".into());
                }
                continue;
            }
            for Incident { problem, start, end } in incidents {
                let start = (self.date)(start.0);
                lines.push(format!("{heading}: {} ({})", problem.text, problem.id));
                lines.push(match end {
                    Some(end) => format!("  from {start} to {}", (self.date)(end.0)),
                    None => format!("  since {start}; to do: {}", problem.advice()),
                });
            }
        }
        lines
    }

    fn chat(&self, lines: &[String]) -> Value {
        let text = lines.join("\n");
        // Nothing in a code block is markup or a mention, and only a backtick could end it.
        let block = || format!("```\n{}\n```", text.replace('`', "'"));
        match self.format {
            AlertFormat::Slack => {
                let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                json!({ "text": text, "mrkdwn": false, "parse": "none", "unfurl_links": false })
            }
            AlertFormat::Discord => {
                json!({ "content": block(), "allowed_mentions": { "parse": [] } })
            }
            AlertFormat::Teams => {
                // Unlike a text block, a text run has no Markdown.
                let paragraph = |line: &String| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": line }] });
                let body: Vec<Value> = lines.iter().map(paragraph).collect();
                let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": body });
                let kind = "application/vnd.microsoft.card.adaptive";
                json!({ "type": "message", "attachments": [{ "contentType": kind, "content": card }] })
            }
            AlertFormat::Mattermost | AlertFormat::Alertmanager => json!({ "text": block() }),
        }
    }
}

/// The heading of a change in a chat, with its place in the message.
fn heading(change: &Change) -> (u8, &'static str) {
    match (change, change.incident().problem.severity) {
        (Change::Ended(_), _) => (3, "RESOLVED"),
        (Change::Worsened(_), _) => (1, "NOW CRITICAL"),
        (_, Severity::Critical) => (0, "CRITICAL"),
        (_, Severity::Warning) => (2, "WARNING"),
    }
}

/// The lines of a chat message that has no room for sentences. They still account for every change.
fn counts(notification: &Notification) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for change in &notification.changes {
        groups.entry(heading(change)).or_default().push(change.incident().problem.id.as_str());
    }

    let mut lines = Vec::new();
    for ((_, heading), ids) in groups {
        lines.push(one_line(&format!("{heading}: {} in all: {}", ids.len(), list(&ids))));
    }
    lines.push("  to list the present ones: wattle status --check".into());
    lines
}

/// `text`, shortened to [`MAX_LINE`], and without the characters that would begin another line.
fn one_line(text: &str) -> String {
    let mut line = String::new();
    let mut length = 0;
    for c in text.chars() {
        length += c.len_utf16();
        if length > MAX_LINE {
            line.push('…');
            break;
        }
        let is_break = c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
        line.push(if is_break { ' ' } else { c });
    }
    line
}
