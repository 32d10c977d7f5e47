use proptest::prelude::*;
use wattle_contracts::id::Labels;
use wattle_contracts::key::SigningKey;
use wattle_contracts::record::{
    Hlc, LinkSpec, Record, RecordBody, RecordKey, Update, UpdatePolicy,
};
use wattle_contracts::trust::UnixMillis;

use super::*;
use crate::desired_state::tests::component;
use crate::rollout::{InForce, Outcome};

fn id(name: &str) -> ComponentId {
    format!("shop/{name}").parse().unwrap()
}

/// A till with the database `orders`, and the unused `archive`. The last character of a file is its checksum.
fn shop(files: &str) -> App {
    let mut app = App::new("shop".parse().unwrap());
    let digest = Digest::of(files.as_bytes());
    let files = files.split(' ').map(|file| (file.into(), file[file.len() - 1..].into())).collect();
    let mut spec = ProviderSpec::new(ProviderKind::embedded("wattle:sql").unwrap());
    spec.migrations = Some(Migrations { digest, files });
    app.providers.extend(["orders", "archive"].map(|name| (id(name).name, spec.clone())));
    app.components.insert(id("till").name, component());
    let (from, to, contract) = (id("till").name, id("orders").name, "wattle:sql".parse().unwrap());
    app.links.push(LinkSpec {
        from,
        contract,
        name: Default::default(),
        to,
        options: Default::default(),
    });
    app
}

fn schema_id(files: &str) -> Digest {
    Schema::in_app(&shop(files), &id("orders").name).unwrap().id()
}

/// The state of a node that has taken the providers of an update from `1a` to `1a 2b`.
fn updating(outcome: Outcome) -> DesiredState {
    let update =
        Update::new("u".into(), shop("1a"), Hlc::default(), UpdatePolicy::default(), UnixMillis(9));
    let app = App { update: Some(Box::new(update)), ..shop("1a 2b") };
    let (key, about) = (SigningKey::from_seed([1; 32]).unwrap(), RecordKey::App(app.name.clone()));
    let record =
        Record::sign(&key, about, Hlc { millis: 1, counter: 0 }, RecordBody::of_app(app)).unwrap();
    let in_force = |app: &App| Some(InForce { outcome: outcome.clone(), ..InForce::finished(app) });
    DesiredState::with_updates([&record], &Labels::new(), in_force)
}

#[test]
fn the_migrations_of_an_update_wait_for_a_start_on_trial() {
    let (old, new) = (schema_id("1a"), schema_id("1a 2b"));
    let need = |name, schema, is_required| SchemaNeed { provider: id(name), schema, is_required };
    let desired = updating(Outcome::UnderWay);
    assert_eq!(Schema::due(&desired, &id("orders")).unwrap().id(), old);
    assert_eq!(SchemaNeed::of(&desired, &id("till"), false), [need("orders", old, false)]);
    let on_trial = [need("orders", new, true), need("archive", new, false)];
    assert_eq!(SchemaNeed::of(&desired, &id("till"), true), on_trial);
    assert!(Schema::find(&desired, &id("orders"), new).is_some());
    assert!(Schema::find(&desired, &id("orders"), schema_id("1a 2x")).is_none());
    assert_eq!(Schema::due(&updating(Outcome::Done), &id("orders")).unwrap().id(), new);
}

#[test]
fn only_migrations_that_may_have_been_applied_are_fixed() {
    let check = |next: &App, versions: &[(&str, bool)]| {
        let apps: Vec<App> = versions.iter().map(|(files, _)| shop(files)).collect();
        let versions: Vec<_> =
            apps.iter().zip(versions.iter().map(|(_, is_applied)| *is_applied)).collect();
        check_versions(next, &id("orders").name, &versions, &Default::default())
            .map_err(|why| why.to_string())
    };
    let recoded = |files| {
        let mut app = shop(files);
        app.components.values_mut().for_each(|spec| spec.digest = Digest::of(b"new code"));
        app
    };
    let (applied, failed) = ([("1a 2b", true), ("1a", true)], [("1a 2b", false), ("1a", true)]);
    check(&shop("1a 2b 3c"), &applied).unwrap();
    assert!(check(&shop("1a 2x"), &applied).unwrap_err().starts_with("2b was edited"));
    assert!(check(&recoded("1a"), &applied).unwrap_err().starts_with("2b was removed"));
    check(&shop("1a 2x"), &failed).unwrap();
    check(&recoded("1a"), &failed).unwrap();
    check(&shop("1x 2b"), &failed).unwrap_err();

    check(&shop("1a"), &applied).expect("a revert");
    let reverted = [("1a", true), ("1a 2b", true), ("1a", true)];
    check(&recoded("1a"), &reverted).unwrap();
    check(&shop("1a 2x"), &reverted).unwrap_err();
    check(&shop("1x 2c"), &[("1x", true), ("1a 2b", true)]).expect("the older one was overruled");
}

proptest! {
    #[test]
    fn a_start_goes_on_without_a_required_schema_never_and_waits_only_for_progress(
        is_required: bool,
        responses in prop::collection::vec((0..5_usize, 0..40_u64), 1..30),
    ) {
        use MigrationStatus::{Applied, Failed, NotDeclared, Running, Unreachable};
        let need = SchemaNeed { provider: id("orders"), schema: Digest::of(b""), is_required };
        let (mut wait, mut now, mut stalled) = (SchemaWait::default(), Time::since_start(Duration::ZERO), None);
        for (kind, seconds) in responses {
            now = now.plus(Duration::from_secs(seconds));
            let why = String::new;
            let status = [Applied, Failed(why()), Running(why()), Unreachable(why()), NotDeclared][kind].clone();
            stalled = (kind > 2).then(|| stalled.unwrap_or(now));
            if wait.handle(now, &need, status).is_err() {
                prop_assert!(kind == 1 || (is_required && kind > 2));
                break;
            }
            if wait.next(vec![need.clone()]).is_none() {
                prop_assert!(kind == 0 || (!is_required && kind > 2));
                prop_assert_eq!(Reason::Migrated.matches(&wait.explain(why())), is_required);
                break;
            }
            prop_assert!(kind >= 2 && stalled.is_none_or(|since| now.since(since) < UNREACHABLE_PATIENCE));
        }
    }
}
