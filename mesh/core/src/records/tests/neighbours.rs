//! Misbehaving peers.

use super::*;

fn forged(app: u16) -> Record {
    let mut forged = record(1, app, 0);
    forged.version.writer = NodeId::from_bytes(key(2).public());
    forged
}

/// Delivers a message from `from` at `now`.
fn says(records: &mut Records, from: u8, now: Time, message: RecordMessage) -> Vec<Output> {
    let mut out = Vec::new();
    records.handle(now, WALL, node(from), message, &mut rng(), &mut out);
    out
}

#[test]
fn a_peer_that_sends_many_bad_records_is_ignored_for_a_while_and_others_are_not() {
    let mut records = empty(Limits::default());
    let flood: Vec<Record> = (0..MAX_FAULTS as u16).map(forged).collect();
    let out = says(&mut records, 7, Time::ZERO, push(flood));
    assert_eq!(refusals(&out).len(), MAX_FAULTS);
    let good = || push(vec![record(1, 500, 0)]);
    let soon = Time::ZERO.plus(PEER_SILENCE_TIME / 2);
    assert_eq!(says(&mut records, 7, soon, good()), [Output::Ignored { from: node(7) }]);
    assert!(!says(&mut records, 8, soon, good()).is_empty());
    // An occasional fault is not a flood.
    let later = Time::ZERO.plus(PEER_SILENCE_TIME);
    assert_eq!(refusals(&says(&mut records, 7, later, push(vec![forged(1)]))).len(), 1);
    assert_eq!(records.faults.len(), 1);
}

#[test]
fn replayed_frames_change_nothing_and_are_not_verified_again() {
    let mut records = empty(Limits::default());
    let old: Vec<Record> = (0..50).map(|app| record(1, app, 0)).collect();
    let new: Vec<Record> = (0..50).map(|app| record(1, app, 8)).collect();
    hear(&mut records, push(old.clone()));
    hear(&mut records, push(new.clone()));
    let root = records.root();
    for _ in 0..3 {
        let out = hear(&mut records, push(old.clone()));
        let changes = |output: &&Output| {
            matches!(output, Output::Persist(_) | Output::Changed { .. } | Output::Refused { .. })
        };
        assert_eq!(out.iter().filter(changes).count(), 0, "{out:?}");
        hear(&mut records, push(new.clone()));
    }
    assert_eq!((records.root(), records.lost().count()), (root, 0));
}

#[test]
fn a_record_that_is_too_large_is_refused() {
    let route = wattle_contracts::record::HttpRoute {
        component: "a".parse().unwrap(),
        host: None,
        path: format!("/{}", "x".repeat(Record::MAX_SIZE)),
        on: Default::default(),
        is_pattern: false,
        origins: Vec::new(),
    };
    let mut app = App::new("app-1".parse().unwrap());
    app.http.push(route);
    let body = RecordBody::App(Box::new(app));
    // An oversized record can't be signed, so this one is enlarged after signing.
    let at = Hlc { millis: WALL.0, counter: 0 };
    let signed = Record::sign(&key(1), about(1), at, body.clone());
    assert!(matches!(signed, Err(RecordError::TooLarge { .. })));
    let mut record = record(1, 1, 0);
    record.body = body;
    let out = hear(&mut empty(Limits::default()), push(vec![record]));
    assert!(matches!(refusals(&out)[..], [RecordRefusal::Record(RecordError::TooLarge { .. })]));
}

#[test]
fn forged_histories_are_bounded_and_change_no_current_record() {
    let limits = Limits { history: 20, history_per_key: 5, ..Limits::default() };
    let mut records = empty(limits);
    hear(&mut records, push((0..10).map(|app| record(1, app, 400)).collect()));
    let before = versions(&records);
    let flood: Vec<Record> = (0..200u64).map(|nth| record(2, (nth % 50) as u16, nth)).collect();
    hear(&mut records, push_lost(flood));
    assert_eq!(versions(&records), before);
    assert_eq!(records.lost().count(), 20);
    let out = hear(&mut records, push_lost(vec![record(2, 1, 100_000), forged(1)]));
    let reasons = refusals(&out);
    assert!(
        matches!(reasons[..], [RecordRefusal::TooFarAhead { .. }, RecordRefusal::Record(_)]),
        "{reasons:?}"
    );
}

#[test]
fn a_peer_that_repeatedly_requests_everything_gets_one_bounded_response_each_time() {
    let limits = Limits { message_bytes: 2_000, answer_bytes: 5_000, ..Limits::default() };
    let ours = (0..150).map(|app| stored(record(1, app, 0)));
    let mut records = Records::load(node(0), limits, ours, &mut Vec::new());
    let all = (0..150).map(|app| set::current_id(&about(app)).unwrap());
    let all: Vec<ElementId> = all.chain((0..20_000).map(|_| ElementId([1; 16]))).collect();
    let bytes = |out: &[Output]| -> usize {
        sent(out).iter().map(|(_, message)| wire::encode(message).unwrap().len()).sum()
    };
    for _ in 0..3 {
        assert!(bytes(&hear(&mut records, RecordMessage::Want(all.clone()))) < 6_000);
        assert!(bytes(&hear(&mut records, RecordMessage::Root([1; 32]))) < 6_000);
    }
    assert!(records.wanted.is_empty());
    let lines = (0..100_000u32).map(|nth| {
        let mut id = [0; 16];
        id[..4].copy_from_slice(&nth.to_le_bytes());
        (ElementId(id), Hlc { millis: WALL.0, counter: 0 })
    });
    let lines: Vec<_> = lines.collect();
    hear(
        &mut records,
        RecordMessage::Differ { salt: 0, lines, unknown: vec![], current: vec![], lost: vec![] },
    );
    assert_eq!(records.wanted.len(), MAX_WANTED);
}
