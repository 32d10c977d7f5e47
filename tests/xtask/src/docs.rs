//! Checks that the links, anchors and repository paths in the documentation exist, and that the manual keeps its shape.

use std::fs;
use std::path::{Path, PathBuf};

use crate::paths;

/// Top-level folders. Inline code that starts with one of them is a repository path.
const TOP_LEVEL: [&str; 9] =
    ["contracts/", "docs/", "examples/", "fuzz/", "mesh/", "node/", "runtime/", "sim/", "tests/"];

/// Folders with build output, or with pages that describe a generated project.
const SKIPPED: [&str; 6] = ["target", "build", "node_modules", ".git", ".venv", "templates"];

/// The parts of the manual that are read rather than looked up.
const GUIDES: [&str; 5] = ["start", "concepts", "build", "operate", "recover"];

fn pages_in(folder: &Path) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            if path.ends_with("docs/build") || !SKIPPED.iter().any(|name| path.ends_with(name)) {
                pages.extend(pages_in(&path));
            }
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    pages
}

/// Reads a page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// The anchors that Markdown renderers generate for the headings of a page.
fn anchors(page: &Path) -> Vec<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect::<String>()
    };
    prose(page).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// The targets of the links and images in `text`, except for those on the web.
fn local_links(text: &str) -> impl Iterator<Item = &str> {
    let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let images = text.split("src=\"").skip(1).filter_map(|rest| rest.split('"').next());
    links.chain(images).filter(|link| !link.contains("://"))
}

/// The links, images and repository paths in `page` that don't exist.
fn broken_references(root: &Path, page: &Path) -> Vec<String> {
    let text = prose(page);
    let exists = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { page.into() } else { page.with_file_name(file) };
        target.exists() && (anchor.is_empty() || anchors(&target).iter().any(|a| a == anchor))
    };
    let is_path = |code: &str| {
        TOP_LEVEL.iter().any(|folder| code.starts_with(folder))
            && code.chars().all(|c| c.is_ascii_lowercase() || "0123456789/._-".contains(c))
    };
    let links = local_links(&text).filter(|link| !exists(link));
    let code = text.split('`').skip(1).step_by(2);
    let paths = code.filter(|code| is_path(code) && !root.join(code).exists());
    links.chain(paths).map(str::to_owned).collect()
}

#[test]
fn all_links_anchors_and_paths_exist() {
    let root = paths::root();
    let pages = pages_in(&root);
    assert!(pages.len() > 50, "only {} pages were found", pages.len());
    let mut broken = Vec::new();
    for page in &pages {
        let references = broken_references(&root, page).into_iter();
        broken.extend(references.map(|reference| format!("{}: {reference}", page.display())));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn a_missing_page_anchor_image_or_path_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("a.md");
    let text = "# The `top`\n[ok](a.md#the-top) [x](b.md) [y](#end) <img src=\"c.png\"> `sim/d.rs`";
    fs::write(&page, text).unwrap();
    assert_eq!(broken_references(folder.path(), &page), ["b.md", "#end", "c.png", "sim/d.rs"]);
}

#[test]
fn every_page_is_in_the_book_and_links_only_within_it() {
    let docs = paths::root().join("docs").canonicalize().unwrap();
    let summary = prose(&docs.join("SUMMARY.md"));
    let decisions = prose(&docs.join("internals/decisions/index.md"));
    for page in pages_in(&docs).iter().filter(|page| !page.ends_with("SUMMARY.md")) {
        let name = page.strip_prefix(&docs).unwrap().to_str().unwrap();
        assert!(summary.contains(&format!("({name})")), "SUMMARY.md lacks {name}");
        if let Some(name) =
            name.strip_prefix("internals/decisions/").filter(|name| *name != "index.md")
        {
            assert!(decisions.contains(name), "the index of decisions lacks {name}");
        }

        for link in local_links(&prose(page)).filter(|link| !link.starts_with('#')) {
            let target =
                page.with_file_name(link.split('#').next().unwrap()).canonicalize().expect(link);
            // The book has no page of these names.
            let is_renamed = target.ends_with("README.md") || target.ends_with("SUMMARY.md");
            assert!(
                target.starts_with(&docs) && target.is_file() && !is_renamed,
                "{name} links out of the book: {link}"
            );
        }
    }
}

fn guides() -> impl Iterator<Item = PathBuf> {
    GUIDES.into_iter().flat_map(|part| pages_in(&paths::root().join("docs").join(part)))
}

#[test]
fn the_guides_have_under_40_000_words() {
    let words: usize =
        guides().map(|page| fs::read_to_string(page).unwrap().split_whitespace().count()).sum();
    assert!(words < 40_000, "they have {words}: move rare cases to the reference");
}

#[test]
fn the_guides_say_site_instead_of_the_terms_of_the_internals() {
    let mut found = Vec::new();
    for page in guides().chain([paths::root().join("README.md")]) {
        let text: String = prose(&page).to_lowercase().split('`').step_by(2).collect();
        let without_targets = text.split_whitespace().filter_map(|word| word.split("](").next());
        let words = without_targets.flat_map(|word| word.split(|c: char| !c.is_alphabetic()));
        let internal = words
            .filter(|word| ["cell", "hub", "leaf", "bridge"].contains(&word.trim_end_matches('s')));
        found.extend(internal.map(|word| format!("{}: {word}", page.display())));
    }
    assert!(found.is_empty(), "{found:#?}");
}
