//! Checks that the links, anchors and repository paths in the documentation exist.

use std::fs;
use std::path::{Path, PathBuf};

use crate::paths;

/// Top-level folders. Inline code that starts with one of them is a repository path.
const TOP_LEVEL: [&str; 9] =
    ["contracts/", "docs/", "examples/", "fuzz/", "mesh/", "node/", "runtime/", "sim/", "tests/"];

/// Folders with build output, or with pages that describe a generated project.
const SKIPPED: [&str; 6] = ["target", "build", "node_modules", ".git", ".venv", "templates"];

fn pages_in(folder: &Path) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            if !SKIPPED.iter().any(|name| path.ends_with(name)) {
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

/// The links, images and repository paths in `page` that don't exist.
fn broken_references(root: &Path, page: &Path) -> Vec<String> {
    let text = prose(page);
    let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let images = text.split("src=\"").skip(1).filter_map(|rest| rest.split('"').next());
    let exists = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { page.into() } else { page.with_file_name(file) };
        target.exists() && (anchor.is_empty() || anchors(&target).iter().any(|a| a == anchor))
    };
    let is_path = |code: &str| {
        TOP_LEVEL.iter().any(|folder| code.starts_with(folder))
            && code.chars().all(|c| c.is_ascii_lowercase() || "0123456789/._-".contains(c))
    };
    let links = links.chain(images).filter(|link| !link.contains("://") && !exists(link));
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
fn every_page_is_listed_in_its_index() {
    let docs = paths::root().join("docs");
    let readme = prose(&paths::root().join("README.md"));
    let decisions = prose(&docs.join("decisions/README.md"));
    for page in pages_in(&docs) {
        let name = page.strip_prefix(&docs).unwrap().to_str().unwrap();
        let is_listed = readme.contains(&format!("(docs/{name})"))
            || name.strip_prefix("decisions/").is_some_and(|name| decisions.contains(name));
        assert!(is_listed, "no index links to docs/{name}");
    }
}
