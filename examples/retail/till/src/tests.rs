use wattle_sdk::testing::{self, Service};

use super::*;

fn open_shop() {
    testing::migrate("sql").unwrap();
    testing::migrate("../catalogue/sql").unwrap();
    testing::use_outbox();
    testing::set_config("shop", "north");
    testing::set_config("tax-percent", 19);
    sql::open("catalogue").unwrap().execute("INSERT INTO prices VALUES ('tea', 200)", ()).unwrap();
}

fn send(method: &str, path: &str) -> (u16, String) {
    let response = testing::request(route, method, path, "").unwrap();
    (response.status().as_u16(), response.into_body())
}

#[test]
fn a_sale_adds_tax_reduces_the_stock_and_is_sent_to_the_office() {
    open_shop();
    assert_eq!(send("POST", "/stock/tea/5").1, "5\n");
    let (_, receipt) = send("POST", "/sell/tea");
    assert!(receipt.ends_with(" tea 238\n"), "{receipt}");
    assert_eq!(send("POST", "/stock/tea/0").1, "4\n");
    assert_eq!(send("GET", "/").1, "north 1 238\n");
    let [sale] = testing::published().try_into().unwrap();
    assert_eq!((&*sale.subject, sale.text().unwrap()), ("sales.north", receipt.trim()));
    assert!(sale.id.is_some(), "the message is durable");
}

#[test]
fn an_item_without_a_price_is_not_sold() {
    open_shop();
    assert_eq!(send("POST", "/sell/coffee").0, 404);
    assert_eq!(testing::published(), []);
}

#[test]
fn a_sale_whose_message_fails_leaves_no_receipt() {
    open_shop();
    testing::set_available(Service::Messages, false);
    assert_eq!(send("POST", "/sell/tea").0, 503);
    assert_eq!(send("GET", "/").1, "north 0 0\n");
}

#[test]
fn an_invalid_tax_fails_the_health_check() {
    open_shop();
    testing::set_config("tax-percent", "7%");
    let (status, text) = send("GET", "/health");
    assert!(status == 503 && text.contains("`tax-percent`"), "{status} {text}");
}
