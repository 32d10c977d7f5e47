//! Downloads the published models that tests run.

use std::fs;
use std::process::Command;

use anyhow::Result;

use crate::command;
use crate::paths;

/// An embedding model with known outputs: 90 MB, cached in `target`.
const NAME: &str = "all-MiniLM-L6-v2";
const FROM: &str = "https://huggingface.co/Xenova/all-MiniLM-L6-v2/resolve/main";
const FILES: [&str; 3] = ["config.json", "tokenizer.json", "onnx/model.onnx"];

/// Downloads the missing files.
pub(crate) fn download() -> Result<()> {
    let folder = paths::root().join("target/models").join(NAME);
    for file in FILES {
        let path = folder.join(file);
        if path.is_file() {
            continue;
        }
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        let part = path.with_extension("part");
        let mut curl = Command::new("curl");
        curl.args(["-sSfL", "--retry", "3", "--max-time", "300", "-o"]);
        command::run(curl.arg(&part).arg(format!("{FROM}/{file}")))?;
        // Rename last, so that an existing file is always complete.
        fs::rename(part, path)?;
    }
    Ok(())
}
