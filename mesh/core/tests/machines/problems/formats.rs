//! The requests that webhooks get.

use serde_json::{Value, json};
use wattle_contracts::record::AlertFormat::{
    self, Alertmanager, Discord, Mattermost, Slack, Teams,
};
use wattle_mesh_core::alerts::{Change, Formatter, Notification, guess_format};
use wattle_mesh_core::problems::{Incident, Standing, Survey};

use super::{at, shops};

fn incidents(count: usize) -> Vec<Incident> {
    let survey = Survey::of_nodes(&shops(vec![Standing::Down; count]));
    let problems = survey.problems().into_iter().cloned();
    problems.map(|problem| Incident { problem, start: at(0).1, end: None }).collect()
}

fn request(format: AlertFormat, changes: impl IntoIterator<Item = Change>) -> Value {
    let date = |millis: u64| format!("T{}", millis / 1000 - 1_000_000);
    let notification = Notification { changes: changes.into_iter().collect() };
    Formatter { format, mesh: "m", wall: at(10).1, date }.notification(&notification)
}

#[test]
fn a_name_stays_text_in_every_chat() {
    let mut incident = incidents(1).remove(0);
    incident.problem.text = "<!channel> @everyone ```\n[a](b) &".into();
    let sent = |format| request(format, [Change::Started(incident.clone())]);

    let slack = sent(Slack);
    let escaped = "CRITICAL: &lt;!channel&gt; @everyone ``` [a](b) &amp; (site-silent/shop-0)\n";
    assert!(slack["text"].as_str().unwrap().starts_with(escaped), "{slack}");
    assert_eq!(slack["mrkdwn"], false);

    assert_eq!(sent(Discord)["allowed_mentions"], json!({ "parse": [] }));
    for block in [&sent(Discord)["content"], &sent(Mattermost)["text"]] {
        let inside = block.as_str().unwrap().strip_prefix("```\n").unwrap().strip_suffix("\n```");
        assert!(inside.is_some_and(|text| !text.contains('`') && text.contains("@everyone")));
    }

    let run = &sent(Teams)["attachments"][0]["content"]["body"][0]["inlines"][0];
    assert!(run["type"] == "TextRun" && run["text"].as_str().unwrap().contains("[a](b)"), "{run}");
}

#[test]
fn a_thousand_silent_sites_are_two_lines_in_a_chat_and_long_names_still_fit() {
    let text = request(Slack, incidents(1000).into_iter().map(Change::Started))["text"].to_string();
    assert!(text.contains("1000 times site-silent") && text.contains("and 997 more"), "{text}");

    let mut long = incidents(3);
    long.iter_mut().for_each(|incident| incident.problem.text = "🏪".repeat(400));
    let ends = long.clone().into_iter().map(Change::Ended);
    let sent = request(Discord, long.into_iter().map(Change::Started).chain(ends));
    let content = sent["content"].as_str().unwrap();
    assert!(content.encode_utf16().count() <= 2000, "{content}");
    for line in ["CRITICAL: 3 in all: site-silent/shop-0", "RESOLVED: 3 in all: site-silent/shop-0"]
    {
        assert!(content.contains(line), "{content}");
    }
}

#[test]
fn alertmanager_gets_a_far_end_while_a_problem_lasts_and_a_new_alert_when_it_worsens() {
    let incident = incidents(1).remove(0);
    let ended = Incident { end: Some(at(5).1), ..incident.clone() };
    let changes =
        [Change::Started(incident.clone()), Change::Worsened(incident), Change::Ended(ended)];
    let alerts = request(Alertmanager, changes);

    let shown = |alert: &Value| json!([alert["labels"]["severity"], alert["endsAt"]]);
    let shown: Value = alerts.as_array().unwrap().iter().map(shown).collect();
    let far = ["critical", "T86410"];
    assert_eq!(shown, json!([far, ["warning", "T10"], far, ["critical", "T5"]]));
    assert_eq!(alerts[0]["labels"], alerts[3]["labels"]);
}

#[test]
fn a_format_is_guessed_only_from_a_url_that_leaves_no_doubt() {
    for (host, path, format) in [
        ("localhost", "/api/v2/alerts", Some(Alertmanager)),
        ("Hooks.Slack.com", "/services/T/B/x", Some(Slack)),
        ("hooks.slack.com", "/triggers/T/x", None),
        ("discord.com", "/api/webhooks/1/x", Some(Discord)),
        ("notdiscord.com", "/api/webhooks/1/x", None),
        ("shop.webhook.office.com", "/webhookb2/x", Some(Teams)),
        ("chat.example", "/hooks/x", None),
    ] {
        assert_eq!(guess_format(host, path), format, "{host}{path}");
    }
}
