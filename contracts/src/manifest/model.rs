//! A provider whose model ships with its app: the `onnx` backend, with a folder next to the manifest.

use std::path::{Path, PathBuf};

use crate::id::Digest;
use crate::record::Backend;

/// The folder of such a model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelFolder {
    /// Relative to the manifest's folder.
    pub path: PathBuf,
}

impl ModelFolder {
    /// The name of the backend.
    pub const BACKEND: &str = "onnx";
    /// The setting for the folder: an absolute path on the nodes, a path relative to the manifest,
    /// or the digest of the signed file after its upload.
    pub const MODEL: &str = "model";
    /// The setting with the name of the model.
    pub const NAME: &str = "name";

    /// The paths in that folder to which exporters write the graph.
    pub const GRAPHS: [&str; 3] = ["model.onnx", "onnx/model.onnx", "onnx/model_quantized.onnx"];
    /// The suffixes of the files that hold the weights of a large graph, next to it.
    pub const DATA: [&str; 2] = ["_data", ".data"];
    /// The other files that a node reads. The first two are required.
    pub const FILES: [&str; 4] =
        ["config.json", "tokenizer.json", "tokenizer_config.json", "1_Pooling/config.json"];

    /// The folder that `backend` names, if it has to be uploaded.
    pub fn of(backend: &Backend) -> Option<Self> {
        let path = Path::new(Self::model(backend)?);
        let is_sent = path.is_relative() && Self::digest(backend).is_none();
        is_sent.then(|| Self { path: path.to_owned() })
    }

    /// The digest of the signed model file, after its upload.
    pub fn digest(backend: &Backend) -> Option<Digest> {
        Self::model(backend)?.parse().ok()
    }

    /// Makes `backend` refer to the signed file instead of this folder. The folder's name remains
    /// the model's default name.
    pub fn sent_as(&self, digest: Digest, backend: &mut Backend) {
        backend.settings.insert(Self::MODEL.to_owned(), digest.to_string());
        if let Some(name) = self.path.file_name() {
            let name = name.to_string_lossy().into_owned();
            backend.settings.entry(Self::NAME.to_owned()).or_insert(name);
        }
    }

    fn model(backend: &Backend) -> Option<&str> {
        let model = backend.settings.get(Self::MODEL).filter(|_| backend.name == Self::BACKEND)?;
        Some(model.as_str()).filter(|model| !model.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_folder_beside_the_manifest_is_sent_and_keeps_its_name() {
        let backend = |name: &str, model: &str| Backend {
            contract: "wattle:inference".into(),
            name: name.into(),
            settings: BTreeMap::from([("model".into(), model.into())]),
            secrets: BTreeMap::new(),
        };
        assert_eq!(ModelFolder::of(&backend("onnx", "/srv/models/small")), None);
        assert_eq!(ModelFolder::of(&backend("openai", "small")), None);
        let mut sent = backend("onnx", "models/small/");
        let folder = ModelFolder::of(&sent).unwrap();
        let digest = Digest::of(b"small");
        folder.sent_as(digest, &mut sent);
        assert_eq!((ModelFolder::of(&sent), ModelFolder::digest(&sent)), (None, Some(digest)));
        assert_eq!(sent.settings["name"], "small");
    }
}
