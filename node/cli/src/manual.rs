//! `wattle help TOPIC`: the manual's pages on emergencies, which errors refer to.
//!
//! They are in the program because the machine that has failed often has no browser and no network.

#[cfg(test)]
mod tests;

macro_rules! pages {
    ($($topic:literal),* $(,)?) => {
        &[
            ("recover", include_str!("../../../docs/recover/index.md")),
            $(($topic, include_str!(concat!("../../../docs/recover/", $topic, ".md")))),*
        ]
    };
}

/// Each topic, and its page in Markdown.
const PAGES: &[(&str, &str)] = pages![
    "dead-machine",
    "lost-site",
    "no-quorum",
    "two-histories",
    "store-without-home",
    "damaged-data",
    "full-disk",
    "failed-update",
    "no-contact",
    "wrong-clock",
    "expired-certificate",
    "cloned-machine",
    "stolen-key"
];

const FOOTER: &str = "\
If you started the node without sudo, leave it out here too: your data is in ~/.local/share/wattle.
The whole manual is in share/doc/wattle/manual, below /usr, /usr/local or ~/.local.
";

pub(super) fn topics() -> impl Iterator<Item = &'static str> {
    PAGES.iter().map(|(topic, _)| *topic)
}

/// The page on `topic`, as text for a terminal.
pub(super) fn recovery_page(topic: &str) -> Option<String> {
    let (_, page) = PAGES.iter().find(|(name, _)| *name == topic)?;
    let text = plain_text(page);
    Some(format!("{text}\n{FOOTER}"))
}

/// Indents code blocks, and spells out links.
fn plain_text(page: &str) -> String {
    let mut text = String::new();
    let mut is_code = false;
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if is_code {
            text.push_str(format!("    {line}").trim_end());
            text.push('\n');
        } else {
            text.push_str(&spell_out_links(line).replace("**", ""));
            text.push('\n');
        }
    }
    text
}

/// Turns `[text](target)` into the text, followed by the way to read the target.
fn spell_out_links(mut line: &str) -> String {
    let mut text = String::new();
    while let Some((head, tail)) = line.split_once("](")
        && let Some((before, label)) = head.rsplit_once('[')
        && let Some((target, rest)) = tail.split_once(')')
    {
        let pointer = match target.split_once(".md").map(|(page, _)| page) {
            None => String::new(),
            Some("index") => " (wattle help recover)".into(),
            Some(page) => match page.strip_prefix("../") {
                Some(page) => format!(" (manual: {page})"),
                None => format!(" (wattle help {page})"),
            },
        };
        text.extend([before, label, &pointer]);
        line = rest;
    }
    text + line
}
