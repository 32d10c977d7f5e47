//! The files in which a node keeps the versions of apps with sites, one for each app.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use wattle_contracts::id::AppName;
use wattle_contracts::record::UpdateVerdict;
use wattle_mesh_core::rollout::KeptVersions;
use wattle_node_api::Base64Wire;
use wattle_node_local::data_dir::{make_private_folder, replace_file};

/// The folder of these files.
#[derive(Clone)]
pub(super) struct KeptFiles(pub(super) PathBuf);

#[derive(Serialize, Deserialize)]
struct KeptFile {
    records: Vec<Base64Wire>,
    verdict: Option<UpdateVerdict>,
}

impl KeptFiles {
    /// Reads all files. For one that is damaged, the records and the app's history stand in.
    pub(super) fn load(&self) -> Vec<(AppName, KeptVersions)> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let apps = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<AppName>().ok());
        let read = |app: AppName| match self.read(&app) {
            Ok(kept) => Some((app, kept)),
            Err(error) => {
                tracing::warn!(%app, %error, "can't read the kept versions of an app");
                None
            }
        };
        apps.filter_map(read).collect()
    }

    /// Replaces the file of `app`, durably.
    pub(crate) fn save(&self, app: &AppName, kept: KeptVersions) -> Result<()> {
        let mut file = KeptFile { records: Vec::new(), verdict: kept.verdict };
        for record in &kept.records {
            file.records.push(Base64Wire::of(&**record)?);
        }
        make_private_folder(&self.0)?;
        replace_file(&self.0.join(app.as_str()), &serde_json::to_vec(&file)?)
    }

    fn read(&self, app: &AppName) -> Result<KeptVersions> {
        let file: KeptFile = serde_json::from_slice(&fs::read(self.0.join(app.as_str()))?)?;
        let mut kept = KeptVersions { records: Vec::new(), verdict: file.verdict };
        for record in &file.records {
            kept.records.push(Arc::new(record.read()?));
        }
        Ok(kept)
    }
}

#[cfg(test)]
mod tests {
    use wattle_contracts::key::SigningKey;
    use wattle_contracts::record::{App, Hlc, Record, RecordBody, RecordKey};

    use super::*;

    #[test]
    fn kept_versions_are_read_back_and_a_damaged_file_is_skipped() {
        let folder = tempfile::tempdir().unwrap();
        let (files, app) = (KeptFiles(folder.path().join("rollouts")), "shop".parse().unwrap());
        assert_eq!(files.load(), []);
        let (key, about) = (SigningKey::from_seed([1; 32]).unwrap(), RecordKey::App(app));
        let app: AppName = "shop".parse().unwrap();
        let body = RecordBody::of_app(App::new(app.clone()));
        let record = Record::sign(&key, about, Hlc::default(), body).unwrap();
        let verdict = Some(UpdateVerdict::new("0f.0@north".into()));
        let kept = KeptVersions { records: vec![Arc::new(record)], verdict };
        files.save(&app, kept.clone()).unwrap();
        fs::write(files.0.join("bank"), "{").unwrap();
        assert_eq!(files.load(), [(app, kept)]);
    }
}
