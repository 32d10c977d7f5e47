use wattle_sdk::messages::Message;
use wattle_sdk::testing;

use super::*;

#[test]
fn only_the_right_password_opens_the_office() -> Result<()> {
    testing::migrate("sql")?;
    let status = |headers: &[(&'static str, &'static str)]| {
        let mut request = Request::default();
        *request.uri_mut() = "/office".parse().unwrap();
        for (name, value) in headers {
            request.headers_mut().insert(*name, http::HeaderValue::from_static(value));
        }
        serve(request).into_response().status()
    };
    let empty = ("authorization", "Basic b2ZmaWNlOg=="); // office:
    let right = ("authorization", "Basic b2ZmaWNlOnRlYQ=="); // office:tea

    assert_eq!(status(&[empty]), 403);
    testing::set_secret("password", "");
    assert_eq!(status(&[empty]), 403);

    testing::set_secret("password", "tea");
    assert_eq!(status(&[]), 401);
    assert_eq!(status(&[empty]), 401);
    assert_eq!(status(&[right]), 200);
    assert_eq!(status(&[right, ("origin", "https://other.example")]), 403);
    Ok(())
}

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
    for rest in ["", " tea -99999", " tea 9223372036854775807"] {
        assert!(book(Message::new("sales.north", format!("d 2026-03-02{rest}"))).is_err());
    }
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
