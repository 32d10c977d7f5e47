//! The dashboard's files, embedded in the binary.

/// A file of the dashboard.
pub(super) struct PageFile {
    pub(super) path: &'static str,
    pub(super) content_type: &'static str,
    pub(super) bytes: &'static [u8],
}

macro_rules! page_files {
    ($($path:literal $content_type:ident,)*) => {
        const FILES: &[PageFile] = &[$(PageFile {
            path: $path,
            content_type: $content_type,
            bytes: include_bytes!(concat!("page/", $path)),
        },)*];
    };
}

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";

page_files! {
    "api.js" JAVASCRIPT,
    "command.js" JAVASCRIPT,
    "dom.js" JAVASCRIPT,
    "format.js" JAVASCRIPT,
    "health.js" JAVASCRIPT,
    "icon.svg" SVG,
    "index.html" HTML,
    "main.js" JAVASCRIPT,
    "map/draw.js" JAVASCRIPT,
    "map/layout.js" JAVASCRIPT,
    "map/sites.js" JAVASCRIPT,
    "merge.js" JAVASCRIPT,
    "routes.js" JAVASCRIPT,
    "style.css" CSS,
    "table.js" JAVASCRIPT,
    "theme.js" JAVASCRIPT,
    "views/app.js" JAVASCRIPT,
    "views/apps.js" JAVASCRIPT,
    "views/audit.js" JAVASCRIPT,
    "views/logs.js" JAVASCRIPT,
    "views/messages.js" JAVASCRIPT,
    "views/node.js" JAVASCRIPT,
    "views/nodes.js" JAVASCRIPT,
    "views/overview.js" JAVASCRIPT,
    "views/problems.js" JAVASCRIPT,
    "views/rollouts.js" JAVASCRIPT,
    "views/search.js" JAVASCRIPT,
    "views/site.js" JAVASCRIPT,
    "views/sites.js" JAVASCRIPT,
    "views/stores.js" JAVASCRIPT,
    "views/timeline.js" JAVASCRIPT,
}

/// The file at `path`, which has no leading slash. An empty path means `index.html`.
pub(super) fn find(path: &str) -> Option<&'static PageFile> {
    let path = if path.is_empty() { "index.html" } else { path };
    FILES.iter().find(|file| file.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_script_that_another_one_imports_is_served() {
        for PageFile { path, bytes, .. } in FILES.iter().filter(|file| file.path.ends_with(".js")) {
            let folder = path.rsplit_once('/').map(|(folder, _)| folder);
            for line in str::from_utf8(bytes).unwrap().lines() {
                let imported =
                    line.strip_prefix("import ").and_then(|line| line.rsplit_once(" from "));
                let Some((_, imported)) = imported else { continue };
                let imported = imported.trim_matches(['"', ';']);
                let found = match (imported.strip_prefix("../"), folder) {
                    (Some(above), Some(_)) => above.to_owned(),
                    (None, Some(folder)) => {
                        format!("{folder}/{}", imported.trim_start_matches("./"))
                    }
                    _ => imported.trim_start_matches("./").to_owned(),
                };
                assert!(find(&found).is_some(), "{path} imports {imported}");
            }
        }
        assert_eq!(find("").unwrap().content_type, HTML);
        assert!(find("types.d.ts").is_none() && find("../files.rs").is_none());
    }
}
