use wattle_node_storage::state::ProviderFiles;

use super::*;
use crate::blobstore::PAGE;
use crate::blobstore::files::fixture::{containers, data, names, write};

#[tokio::test]
async fn a_long_list_comes_in_pages_without_a_gap_and_is_counted() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("shop/photos");
    let containers = containers(&root);
    containers.create("photos").await.unwrap();
    let container = Container::of(&root, "photos");
    // Write the files as the backend does, but without syncing each one.
    let mut written = Vec::new();
    for number in 0..PAGE + 10 {
        let name = format!("photo-{number}");
        let path = container.path(&name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, header::Header::new(&name).encode()).unwrap();
        written.push(name);
    }
    let (first, next) = containers.list("photos", None).await.unwrap();
    assert_eq!(first.len(), PAGE);
    assert_eq!(containers.list("photos", next).await.unwrap().0.len(), 10);
    written.sort();
    assert_eq!(names(&*containers, "photos").await, written);
    let size = ProviderFiles::new(folder.path().into()).size(&"shop/photos".parse().unwrap());
    assert_eq!(size.unwrap().entries, 1);
}

#[tokio::test]
async fn an_object_of_a_container_that_was_deleted_meanwhile_does_not_bring_it_back() {
    let folder = tempfile::tempdir().unwrap();
    let containers = containers(folder.path());
    containers.create("photos").await.unwrap();
    let other = Arc::clone(&containers);
    let deleting = stream::once(async move {
        other.remove("photos").await.map_err(|error| error.to_string())?;
        Ok::<_, String>("late".into())
    });
    let late = data(10).chain(deleting).boxed();
    let why = write(&*containers, "a", late).await.unwrap_err().to_string();
    assert!(why.contains("no container `photos`"), "{why}");
    assert_eq!(containers.created_at("photos").await.unwrap(), None);
}

#[test]
fn crash_leftovers_are_removed_and_writes_in_progress_are_kept() {
    let folder = tempfile::tempdir().unwrap();
    let drafts = folder.path().join(DRAFTS);
    let target = folder.path().join("target");
    let (file, draft) =
        draft::Draft::new(&drafts, &header::Header::new("a"), target.clone()).unwrap();
    fs::create_dir_all(drafts.join("old1/container/ab")).unwrap();
    fs::write(drafts.join("new1"), "half").unwrap();
    draft::delete_abandoned(&drafts, names_in(&drafts).unwrap());
    assert_eq!(names_in(&drafts).unwrap().len(), 1);
    draft.keep(&file).unwrap();
    assert!(target.is_file());
}
