//! Commands that follow a change of the app or of the operators which one of their nodes has not stored yet.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::sleep;
use wattle_tests::disk::{FrozenDisk, SmallDisk};
use wattle_tests::node::meet;
use wattle_tests::requirement::{block_devices, programs};
use wattle_tests::wait::{PATIENCE, eventually, holds};
use wattle_tests::{Operator, TestMesh, TestNode, Up};

const STORE: &str = "shop/data";

/// The declaration of a second store.
const SPARE: &str = "[provider.spare]\ncontract = \"wasi:keyvalue\"\non = { name = \"new\" }";

/// The time for which a disk hangs after a command has begun.
const HANG: Duration = Duration::from_millis(1500);

/// The node that takes the commands, and two that may have the store.
struct Shop {
    desk: TestNode,
    old: TestNode,
    new: TestNode,
    /// The disk of the node that is late.
    disk: SmallDisk,
    mesh: TestMesh,
}

impl Shop {
    /// `None` if this machine can't make a disk hang.
    async fn start(test: &str, late: &str) -> Option<Self> {
        if !block_devices(test) || !programs(test, &["fsfreeze"]) {
            return None;
        }
        let mesh = TestMesh::new().await;
        let disk = SmallDisk::ext4(&mesh.folder().join("disk"), 128);
        let [desk, old, new] = Up::start_all(["desk", "old", "new"].map(|name| {
            let node = mesh.node(name).label("shop", "north");
            if name == late { node.data(disk.folder().join(name)) } else { node }
        }))
        .await;
        meet(&[&desk, &old, &new], PATIENCE).await;
        Some(Self { desk, old, new, disk, mesh })
    }

    /// Writes a manifest with `rest` after the store's contract.
    fn manifest(&self, rest: &str) -> PathBuf {
        let text =
            format!("app = \"shop\"\n[provider.data]\ncontract = \"wasi:keyvalue\"\n{rest}\n");
        self.mesh.write("app.toml", text)
    }

    /// Applies such a manifest without waiting for any other node.
    async fn declare(&self, rest: &str) {
        self.desk.verb(["apply", "--wait", "0", self.manifest(rest).to_str().unwrap()]).await.ok();
    }

    /// Creates the store on the old home, with a value.
    async fn create(&self) {
        self.declare("on = { name = \"old\" }").await;
        self.desk.verb(["kv", "put", STORE, "receipts", "9"]).await.ok();
        assert_eq!(self.home().await, self.old.id());
    }

    async fn home(&self) -> String {
        self.desk.apps().await.provider(STORE).unwrap().home.clone().unwrap()
    }

    async fn move_store(&self) {
        self.desk.verb(["store", "mv", STORE, "--to", self.new.id()]).await.ok();
        assert_eq!(self.home().await, self.new.id());
        self.has_value(STORE).await;
    }

    async fn has_value(&self, store: &str) {
        assert_eq!(self.desk.verb(["kv", "get", store, "receipts"]).await.ok().trim(), "9");
    }
}

/// Runs `commands`, during which the disk recovers.
async fn thawing(frozen: FrozenDisk<'_>, commands: impl Future<Output = ()>) {
    tokio::join!(commands, async move {
        sleep(HANG).await;
        drop(frozen);
    });
}

#[tokio::test]
async fn a_store_moves_to_a_node_that_has_not_stored_its_app_yet() {
    let test = "a_store_moves_to_a_node_that_has_not_stored_its_app_yet";
    let Some(shop) = Shop::start(test, "new").await else { return };
    let frozen = shop.disk.freeze();
    shop.create().await;
    shop.declare("").await;
    thawing(frozen, shop.move_store()).await;
}

#[tokio::test]
async fn a_store_moves_from_a_node_that_has_not_stored_the_last_change_yet() {
    let test = "a_store_moves_from_a_node_that_has_not_stored_the_last_change_yet";
    let Some(shop) = Shop::start(test, "old").await else { return };
    shop.create().await;
    let frozen = shop.disk.freeze();
    shop.declare(SPARE).await;
    thawing(frozen, shop.move_store()).await;
    assert!(
        shop.desk.apps().await.provider("shop/spare").is_some(),
        "the move has undone the change"
    );
}

#[tokio::test]
async fn a_change_right_after_a_move_keeps_the_new_home() {
    let test = "a_change_right_after_a_move_keeps_the_new_home";
    let Some(shop) = Shop::start(test, "desk").await else { return };
    shop.create().await;
    shop.declare("").await;
    thawing(shop.disk.freeze(), async {
        shop.move_store().await;
        shop.declare("on = { name = \"new\" }").await;
    })
    .await;
    assert_eq!(shop.home().await, shop.new.id());
    shop.has_value(STORE).await;
}

#[tokio::test]
async fn a_store_is_copied_to_a_node_that_has_not_stored_the_destination_yet() {
    let test = "a_store_is_copied_to_a_node_that_has_not_stored_the_destination_yet";
    let Some(shop) = Shop::start(test, "new").await else { return };
    shop.create().await;
    let frozen = shop.disk.freeze();
    shop.declare(SPARE).await;
    thawing(frozen, async {
        shop.desk.verb(["store", "copy", STORE, "shop/spare"]).await.ok();
    })
    .await;
    shop.has_value("shop/spare").await;
}

#[tokio::test]
async fn the_store_of_a_site_is_used_and_moved_again_right_after_a_move() {
    let test = "the_store_of_a_site_is_used_and_moved_again_right_after_a_move";
    let Some(shop) = Shop::start(test, "desk").await else { return };
    shop.desk
        .apply(&shop.manifest("per = \"shop\"\non = { name = [\"old\", \"new\"] }"))
        .await
        .ok();
    let stores = shop.desk.api("/v1/stores").await;
    let home = stores[0]["homes"][0].as_str().unwrap_or_else(|| panic!("no home: {stores}"));
    shop.desk.verb(["kv", "put", STORE, "receipts", "9"]).await.ok();

    let other = if home == shop.old.id() { shop.new.id() } else { shop.old.id() };
    thawing(shop.disk.freeze(), async {
        for to in [other, home] {
            shop.desk.verb(["store", "mv", STORE, "--to", to]).await.ok();
            shop.has_value(STORE).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_new_operator_reads_a_store_whose_node_has_not_stored_their_right_yet() {
    let test = "a_new_operator_reads_a_store_whose_node_has_not_stored_their_right_yet";
    let Some(shop) = Shop::start(test, "old").await else { return };
    shop.create().await;

    let ann = Operator::new(&shop.mesh, "ann").await;
    let bob = Operator::new(&shop.mesh, "bob").await;
    let add = async |who: &Operator, right: &str| {
        let (key, by) = (who.public(), shop.mesh.key().display());
        shop.mesh.run(&shop.desk, &format!("operator add {key} {right} --key {by}")).await.ok();
    };
    let read = async |key: &str| {
        let line = format!("kv get {STORE} receipts --operator-key {key}");
        shop.mesh.run(&shop.desk, &line).await
    };

    let frozen = shop.disk.freeze();
    add(&ann, "--name ann --admin").await;
    thawing(frozen, async { assert_eq!(read("ann.key").await.ok().trim(), "9") }).await;

    add(&bob, "--name bob --app other").await;
    let why = read("bob.key").await.refused();
    assert!(why.contains("only has the role deployer of other"), "{why}");

    let frozen = shop.disk.freeze();
    add(&bob, "--name bob --app shop").await;
    thawing(frozen, async { assert_eq!(read("bob.key").await.ok().trim(), "9") }).await;
}

#[tokio::test]
async fn a_new_operator_calls_a_component_whose_node_has_not_stored_their_right_yet() {
    let test = "a_new_operator_calls_a_component_whose_node_has_not_stored_their_right_yet";
    let Some(shop) = Shop::start(test, "old").await else { return };
    shop.mesh.signed("echo").await;
    let echo = "[component.echo]\nwasm = \"echo.wasm\"\non = { name = \"old\" }";
    shop.desk.run(&shop.manifest(echo), "shop/echo", &shop.old).await;

    // The node waits only briefly, which a busy machine may exceed. So each round has its own operator.
    let round = Cell::new(0);
    eventually("a first call succeeds", PATIENCE, async || {
        let name = format!("operator-{}", round.replace(round.get() + 1));
        let frozen = shop.disk.freeze();
        Operator::added(&shop.mesh, (&shop.desk, shop.mesh.key()), &name, &["--admin"]).await;

        let line = format!("call shop/echo echo [1] --operator-key {name}.key");
        let (answer, ()) = tokio::join!(shop.mesh.run(&shop.desk, &line), async move {
            sleep(HANG / 2).await;
            drop(frozen);
        });
        holds(answer.stdout.trim() == "[1]", answer)
    })
    .await;
}
