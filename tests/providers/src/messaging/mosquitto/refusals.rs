//! Messages and subscriptions that the broker refuses.

use serde_json::json;

use super::super::subscriptions::refused_subscription_is_reported;
use super::*;

fn assert_refused(outcome: Result<(), NotPublished>, part: &str) {
    assert!(
        matches!(&outcome, Err(NotPublished::Refused(why)) if why.contains(part)),
        "{outcome:?}"
    );
}

#[tokio::test]
async fn a_message_for_which_an_mqtt_broker_disconnects_is_refused_and_no_other_is() {
    let Some(server) = Mosquitto::anonymous("max_packet_size 1000").await else { return };
    let ours = server.open("3.1.1", &[]);
    let (large, small) = (durable("stock.a", &"x".repeat(2000)), durable("stock.b", "small"));

    // Both are in flight when the connection closes, so neither is blamed.
    let connected = Connected::new(&ours, "wattle_test", &[]).await;
    let outcomes = futures::join!(ours.publish(large.clone()), ours.publish(small.clone()));
    assert!(
        matches!(outcomes, (Err(NotPublished::Away(_)), Err(NotPublished::Away(_)))),
        "{outcomes:?}"
    );
    ended(connected).await;

    let connected = Connected::new(&ours, "wattle_test", &[]).await;
    let (refused, waiting) =
        futures::join!(ours.publish(large.clone()), ours.publish(small.clone()));
    assert_refused(refused, "2000 bytes for `stock/a`");
    assert!(matches!(waiting, Err(NotPublished::Away(_))), "{waiting:?}");
    ended(connected).await;

    // Its further tries cost no connection.
    let mut connected = Connected::new(&ours, "wattle_test", &["stock.*"]).await;
    assert_refused(ours.publish(large).await, "size limit");
    ours.publish(small).await.unwrap();
    assert_eq!(received(&mut connected, &*ours, &["stock.b"]).await, ["small"]);
}

/// A server on which everybody may use `allowed/#`, and change the permissions.
async fn with_permissions() -> Option<Mosquitto> {
    let folders = fs::read_dir("/usr/lib").unwrap().map(|entry| entry.unwrap().path());
    let mut plugins = folders
        .chain(["/usr/lib".into()])
        .map(|folder| folder.join("mosquitto_dynamic_security.so"));
    let Some(plugin) = plugins.find(|plugin| plugin.is_file()) else {
        left_out("MQTT permissions", "this machine lacks Mosquitto's dynamic security plugin");
        return None;
    };
    let allow = |kind, topic| json!({ "acltype": kind, "topic": topic, "allow": true });
    let permissions = json!({
        "defaultACLAccess":
            { "publishClientSend": false, "publishClientReceive": true, "subscribe": false, "unsubscribe": true },
        "roles": [{ "rolename": "all", "acls": [
            allow("subscribePattern", "allowed/#"),
            allow("subscribeLiteral", "x/a/+"),
            allow("subscribeLiteral", "x/+/b"),
            allow("publishClientSend", "allowed/#"),
            allow("publishClientSend", "x/#"),
            allow("publishClientSend", "$CONTROL/#"),
        ] }],
        "groups": [{ "groupname": "all", "roles": [{ "rolename": "all" }] }],
        "clients": [],
        "anonymousGroup": "all",
    });
    Mosquitto::start(|folder| {
        let path = folder.join("permissions.json");
        fs::write(&path, permissions.to_string()).unwrap();
        let (plugin, path) = (plugin.display(), path.display());
        format!("allow_anonymous true\nmessage_size_limit 1000\nplugin {plugin}\nplugin_opt_config_file {path}")
    })
    .await
}

#[tokio::test]
async fn a_refusal_of_mqtt_5_names_its_reason_and_keeps_the_connection() {
    let Some(server) = with_permissions().await else { return };
    let ours = server.open("5", &[]);
    let _connected = Connected::new(&ours, "wattle_test", &[]).await;
    assert_refused(ours.publish(durable("denied.a", "")).await, "not authorized");
    assert_refused(ours.publish(durable("allowed.a", &"x".repeat(2000))).await, "too large");
    assert_refused(ours.publish(durable("x--", "")).await, "empty");
    ours.publish(durable("allowed.a", "")).await.unwrap();
}

#[tokio::test]
async fn a_refused_mqtt_subscription_is_reported_until_it_is_granted() {
    let checks = VERSIONS.map(async |version| {
        let Some(server) = with_permissions().await else { return };
        // The patterns work as written, although the filter that merges them is refused.
        let overlapping = server.open(version, &[]);
        let mut merged = Connected::new(&overlapping, "wattle_merged", &["x.a.*", "x.*.b"]).await;
        let why = overlapping.check().await.unwrap_err().to_string();
        assert!(why.contains("`x/+/+`") && why.contains("overlapping"), "{why}");
        overlapping.publish(durable("x.a.c", "part")).await.unwrap();
        assert_eq!(received(&mut merged, &*overlapping, &["x.a.c"]).await, ["part"]);

        let ours = server.open(version, &[]);
        let connected = refused_subscription_is_reported(&ours, "allowed.a", "denied.a").await;
        let grant = json!({ "commands": [
            { "command": "setDefaultACLAccess", "acls": [{ "acltype": "subscribe", "allow": true }] },
        ] });
        ours.publish(durable("x--_24CONTROL.dynamic-security.v1", &grant.to_string())).await.unwrap();
        for report in [&connected.report, &merged.report] {
            timeout(PATIENCE, report.problem().wait_for(Option::is_none)).await.unwrap().unwrap();
        }
        ours.check().await.unwrap();
        overlapping.publish(durable("x.a.b", "both")).await.unwrap();
        assert_eq!(received(&mut merged, &*overlapping, &["x.a.b"]).await, ["both"]);
    });
    futures::future::join_all(checks).await;
}
