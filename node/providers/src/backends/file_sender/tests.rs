use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use wattle_contracts::id::ComponentId;
use wattle_contracts::provider::{SqlErrorKind, SqlReply, SqlStatement, SqlValue};
use wattle_node_storage::state::{IsCancelled, ProviderFiles, StoreGate};

use super::*;
use crate::backends::check_files;
use crate::{blobstore, sql};

/// The folders of two nodes.
struct Ends {
    _root: tempfile::TempDir,
    store: ComponentId,
    from: PathBuf,
    to: ProviderFiles,
}

impl Ends {
    fn new() -> Self {
        let (root, store) = (tempfile::tempdir().unwrap(), "shop/data".parse().unwrap());
        let [from, to] =
            ["a", "b"].map(|node| ProviderFiles::new(root.path().join(node).join("providers")));
        Self { from: from.of(&store), _root: root, store, to }
    }

    /// Runs a round, applies its batches in reverse order, and returns the bytes that it has sent.
    fn round(&self, sender: &mut FileSender, is_sealed: bool) -> usize {
        let mut batches = Vec::new();
        let mut keep = |batch| {
            batches.push(batch);
            Ok(())
        };
        sender.round(is_sealed, &mut keep).unwrap();
        batches
            .iter()
            .rev()
            .for_each(|batch: &Vec<FilePiece>| self.to.write_arriving(&self.store, batch).unwrap());
        batches.iter().flatten().map(|piece| piece.bytes.len()).sum()
    }

    /// Completes the copy, and returns its folder.
    fn complete(&self) -> PathBuf {
        assert!(self.to.providers().unwrap().is_empty());
        self.to.complete_arrival(&self.store).unwrap();
        self.to.of(&self.store)
    }
}

fn damage(folder: &Path) -> usize {
    let is_cancelled: IsCancelled = Arc::new(|| false);
    check_files("shop/data", folder, &is_cancelled).unwrap().len()
}

fn flip_a_bit(path: &Path, offset: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let byte = read(&file, offset, 1, u64::MAX).unwrap()[0];
    file.write_all_at(&[byte ^ 1], offset).unwrap();
}

#[tokio::test]
async fn a_database_arrives_with_its_last_commit_and_its_checksums_and_a_round_sends_only_changes()
{
    let ends = Ends::new();
    let source = sql::embedded(&ends.from).unwrap();
    let statement =
        |text: &str| SqlStatement { text: text.into(), parameters: Vec::new(), returns_rows: true };
    let run = async |database, text| source.run(database, statement(text)).await;
    run("default", "CREATE TABLE t (n INTEGER PRIMARY KEY, b BLOB)").await.unwrap();
    let fill = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 1000) \
        INSERT INTO t SELECT n, randomblob(2000) FROM c";
    run("default", fill).await.unwrap();
    let mut sender = FileSender::new(&ends.from);
    assert!(ends.round(&mut sender, false) > 2_000_000);

    run("later", "CREATE TABLE u (n)").await.unwrap();
    let mut open = source.begin("default").await.unwrap();
    open.run(statement("DELETE FROM t WHERE n > 990")).await.unwrap();
    let gate = StoreGate::of(&ends.from);
    assert!(gate.seal(Duration::from_millis(1)).await.is_none(), "a transaction is open");
    open.end(true).await.unwrap();
    let _seal = gate.seal(Duration::from_secs(60)).await.unwrap();
    assert_eq!(run("default", "DELETE FROM t").await.unwrap_err().kind, SqlErrorKind::Unavailable);
    assert!(ends.round(&mut sender, true) < 300_000);

    let copy = ends.complete();
    assert_eq!(
        fs::read(copy.join("default/checksums")).unwrap(),
        fs::read(ends.from.join("default/checksums")).unwrap()
    );
    assert_eq!(damage(&copy), 0);
    let target = sql::embedded(&copy).unwrap();
    for (database, text, count) in
        [("default", "SELECT count(*) FROM t", 990), ("later", "SELECT count(*) FROM u", 0)]
    {
        let SqlReply::Rows(found) = target.run(database, statement(text)).await.unwrap() else {
            panic!("rows")
        };
        assert_eq!(found.rows, [[SqlValue::Integer(count)]]);
    }
}

#[tokio::test]
async fn blobs_arrive_as_they_are_after_the_last_change_and_damage_stays_detectable() {
    let ends = Ends::new();
    let source = blobstore::embedded(&ends.from).unwrap();
    let write = async |container, name, size: usize| {
        source.create(container).await.unwrap();
        let data = stream::iter([Ok(Bytes::from(vec![size as u8; size]))]).boxed();
        source.write(container, name, data).await.unwrap();
    };
    for (container, name, size) in
        [("a", "kept", 700_001), ("a", "replaced", 600_000), ("a", "deleted", 5), ("b", "x", 5)]
    {
        write(container, name, size).await;
    }
    let mut sender = FileSender::new(&ends.from);
    ends.round(&mut sender, false);
    write("a", "replaced", 7).await;
    write("c", "new", 0).await;
    source.delete("a", &["deleted".into()]).await.unwrap();
    source.remove("b").await.unwrap();
    assert!(ends.round(&mut sender, true) < 1000);

    let copy = ends.complete();
    assert_eq!(ends.to.size(&ends.store).unwrap().entries, 2);
    let target = blobstore::embedded(&copy).unwrap();
    for (container, name, size) in [
        ("a", "kept", Some(700_001)),
        ("a", "replaced", Some(7)),
        ("a", "deleted", None),
        ("c", "new", Some(0)),
    ] {
        assert_eq!(target.info(container, name).await.unwrap().map(|info| info.size), size);
    }
    let [container, object] =
        ["a", "kept"].map(|name| wattle_contracts::id::Digest::of(name.as_bytes()).hex());
    let kept = Path::new(&container).join(&object[..2]).join(&object);
    [&ends.from, &copy].into_iter().for_each(|folder| flip_a_bit(&folder.join(&kept), 500_000));
    assert_eq!(damage(&copy), damage(&ends.from));
}

#[test]
fn a_piece_can_not_leave_the_folder_of_its_store() {
    let ends = Ends::new();
    for name in ["..", "/etc", ""] {
        ends.to
            .write_arriving(&ends.store, &[deletion(vec![name.into(), "checksums".into()])])
            .unwrap_err();
    }
}
