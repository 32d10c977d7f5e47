use wattle_sdk::messages::Message;
use wattle_sdk::testing;

use super::*;

#[test]
fn a_price_is_stored_only_if_it_is_a_number() -> Result<()> {
    testing::migrate("../catalogue/sql")?;
    testing::request(route, "POST", "/office/price/tea/100", "")?;
    assert_eq!(testing::request(route, "POST", "/office/price/tea/200", "")?.body(), "tea 200\n");
    assert_eq!(testing::request(route, "POST", "/office/price/tea/free", "")?.status(), 404);
    assert_eq!(sql::open("catalogue")?.query::<u32>("SELECT cents FROM prices", ())?, [200]);
    Ok(())
}

#[test]
fn complete_sales_are_totalled_for_each_shop() -> Result<()> {
    testing::migrate("sql")?;
    book(Message::new("sales.south", "a 2026-03-01 tea 238"))?;
    book(Message::new("sales.north", "b 2026-03-01 tea 238"))?;
    book(Message::new("sales.north", "c 2026-03-02 jam 100"))?;
    assert!(book(Message::new("sales.north", "d 2026-03-02")).is_err());
    assert_eq!(testing::request(route, "GET", "/office", "")?.body(), "north 2 338\nsouth 1 238\n");
    Ok(())
}

#[test]
fn a_late_sale_corrects_a_closed_day() -> Result<()> {
    testing::migrate("sql")?;
    for receipt in ["a 2026-03-01 tea 238", "b 2026-03-01 jam 100"] {
        book(Message::new("sales.north", receipt))?;
        close_days(timers::Firing::new("office"))?;
    }
    assert_eq!(sql::open("default")?.query::<i64>("SELECT cents FROM daily_totals", ())?, [338]);
    Ok(())
}
