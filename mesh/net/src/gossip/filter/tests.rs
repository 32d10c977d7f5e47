use super::*;

fn syn(ids: &[ChitchatId]) -> Vec<u8> {
    let mut bytes = [PROLOGUE.as_slice(), &[SYN]].concat();
    (ids.len() as u16).serialize(&mut bytes);
    for id in ids {
        id.serialize(&mut bytes);
        bytes.extend_from_slice(&[0; 24]);
    }
    "mesh".serialize(&mut bytes);
    bytes
}

fn id(node: u8, generation: u64) -> ChitchatId {
    let node = NodeId::from_bytes([node; 32]);
    ChitchatId::new(node.to_string(), generation, synthetic(node))
}

fn filter() -> GossipFilter {
    GossipFilter::new(NodeId::from_bytes([0; 32]), 100)
}

/// An ACK with this delta.
fn ack(blocks: &[u8]) -> Vec<u8> {
    [PROLOGUE.as_slice(), &[ACK], blocks].concat()
}

/// 64 KiB of zeros, compressed with zstd: a block that expands far beyond its length.
fn blown_up() -> Vec<u8> {
    let block = zstd::bulk::compress(&[0; u16::MAX as usize], 0).unwrap();
    let length = u16::try_from(block.len()).unwrap().to_le_bytes();
    [&[1], length.as_slice(), &block].concat()
}

#[test]
fn a_decompression_bomb_does_not_reach_chitchat() {
    let bomb = |count: usize| [blown_up().repeat(count), vec![0]].concat();
    // 64 blocks are decompressed, and rejected for their content.
    let why = filter().pass(&ack(&bomb(64))).unwrap_err().to_string();
    assert!(!why.contains("blocks"), "{why}");
    let many = bomb(1_500);
    assert!(many.len() < MAX_MESSAGE, "{}", many.len());
    let why = filter().pass(&ack(&many)).unwrap_err().to_string();
    assert!(why.contains("64 blocks"), "{why}");
    let mut answer = syn(&[]);
    answer[PROLOGUE.len()] = SYN_ACK;
    answer.truncate(PROLOGUE.len() + 1 + 2);
    filter().pass(&[&answer[..], &[0]].concat()).unwrap();
    filter().pass(&[&answer[..], &many].concat()).unwrap_err();
    for cut in [&[][..], &[1], &[1, 9, 0], &[7], &[1, 3, 0, 1, 2, 3, 0]] {
        filter().pass(&ack(cut)).unwrap_err();
    }
}

#[test]
fn an_honest_message_passes_and_is_one_that_chitchat_reads() {
    use chitchat::{ChitchatMessage, Deserializable as _};
    let message = syn(&[id(1, 1), id(2, 1)]);
    assert!(matches!(filter().pass(&message).unwrap(), Cow::Borrowed(_)));
    let read = ChitchatMessage::deserialize(&mut message.as_slice()).unwrap();
    assert!(matches!(read, ChitchatMessage::Syn { cluster_id, .. } if cluster_id == "mesh"));
}

#[test]
fn invalid_ids_are_refused() {
    let mut elsewhere = id(1, 1);
    elsewhere.gossip_advertise_addr = "10.0.0.1:80".parse().unwrap();
    assert!(filter().pass(&syn(&[elsewhere])).is_err());
    let nobody = ChitchatId::new("nobody", 1, "10.0.0.1:80".parse().unwrap());
    assert!(filter().pass(&syn(&[nobody])).is_err());
}

/// The ids of a SYN that reach chitchat.
fn seen(filter: &GossipFilter, ids: &[ChitchatId]) -> Vec<ChitchatId> {
    named(&filter.pass(&syn(ids)).unwrap()).into_keys().collect()
}

#[test]
fn the_table_is_bounded_and_the_overflow_is_dropped() {
    let filter = filter();
    for node in 0..100 {
        assert_eq!(seen(&filter, &[id(node, 1)]), [id(node, 1)]);
    }
    assert_eq!(seen(&filter, &[id(100, 1)]), []);
    // A digest with one id too many keeps its other ids.
    assert_eq!(seen(&filter, &[id(100, 1), id(99, 1)]), [id(99, 1)]);
}

#[test]
fn many_generations_of_some_nodes_leave_slots_for_the_first_of_others() {
    let filter = GossipFilter::new(NodeId::from_bytes([0; 32]), 400);
    for node in 1..=10 {
        let admitted =
            (0..70).filter(|number| !seen(&filter, &[id(node, *number)]).is_empty()).count();
        assert!((1..=MAX_GENERATIONS_PER_NODE).contains(&admitted), "{admitted}");
    }
    for node in 11..=200 {
        assert_eq!(seen(&filter, &[id(node, 1)]), [id(node, 1)], "{node}");
    }
}

#[test]
fn non_members_are_filtered_out() {
    let stranger = NodeId::from_bytes([2; 32]);
    let filter = filter().among(move |node| node != stranger);
    assert_eq!(seen(&filter, &[id(1, 1), id(2, 1), id(3, 1)]), [id(1, 1), id(3, 1)]);
}

/// A digest with these numbers for an id: heartbeat, last collected version, and version.
fn says(of: &ChitchatId, numbers: [u64; 3]) -> Vec<u8> {
    let mut bytes = [PROLOGUE.as_slice(), &[SYN]].concat();
    1u16.serialize(&mut bytes);
    of.serialize(&mut bytes);
    numbers.iter().for_each(|number| number.serialize(&mut bytes));
    "mesh".serialize(&mut bytes);
    bytes
}

#[test]
fn impossible_numbers_are_dropped_from_a_digest() {
    let filter = filter();
    assert_eq!(named(&filter.pass(&says(&id(1, 1), [5, 0, 9])).unwrap()).len(), 1);
    for wrong in [[5, 1, 9], [5, 0, u64::MAX]] {
        assert_eq!(named(&filter.pass(&says(&id(1, 1), wrong)).unwrap()).len(), 0);
    }
}

#[test]
fn a_node_detects_inflated_claims_about_itself() {
    let (filter, own) = (filter(), id(0, 7));
    let refresh = |beats, version| {
        filter.refresh([own.clone()].into_iter(), [].into_iter(), Some((&own, beats, version)));
    };
    refresh(10, 4);
    filter.pass(&says(&own, [11, 0, 5])).unwrap();
    // The node has really reached these values by now.
    refresh(11, 5);
    assert!(!filter.take_lie());
    // Any values are allowed for an earlier generation.
    filter.pass(&says(&id(0, 6), [99, 0, 99])).unwrap();
    refresh(11, 5);
    assert!(!filter.take_lie());
    for lie in [[12, 0, 5], [11, 0, 6], [0, 0, u64::MAX]] {
        filter.pass(&says(&own, lie)).unwrap();
        refresh(11, 5);
        assert!(filter.take_lie(), "{lie:?}");
        assert!(!filter.take_lie(), "once");
        refresh(11, 5);
        assert!(!filter.take_lie());
    }
}

/// The ids in a SYN, each with its version.
fn named(message: &[u8]) -> BTreeMap<ChitchatId, u64> {
    let mut bytes = &message[PROLOGUE.len() + 1..];
    let count = u16::deserialize(&mut bytes).unwrap();
    let named = (0..count).map(|_| {
        let id = ChitchatId::deserialize(&mut bytes).unwrap();
        let numbers = [(); 3].map(|()| u64::deserialize(&mut bytes).unwrap());
        (id, numbers[2])
    });
    let named = named.collect();
    assert_eq!(String::deserialize(&mut bytes).unwrap(), "mesh", "the rest is as it was");
    named
}

#[test]
fn dead_nodes_are_not_sent_to_a_peer_that_does_not_list_them() {
    let filter = filter();
    let question = syn(&[id(1, 1), id(2, 1)]);
    assert!(matches!(filter.pass(&question).unwrap(), Cow::Borrowed(_)), "nobody is dead");
    let known = [id(1, 1), id(2, 1), id(3, 1), id(4, 1)];
    filter.refresh(known.into_iter(), [(id(2, 1), 8), (id(3, 1), 9)].into_iter(), None);
    let seen = filter.pass(&question).unwrap();
    // Node 2 is dead too, but the digest lists it, so it keeps its version and gets everything newer.
    assert_eq!(named(&seen), [(id(1, 1), 0), (id(2, 1), 0), (id(3, 1), 9)].into());
    let all = syn(&[id(2, 1), id(3, 1)]);
    assert!(matches!(filter.pass(&all).unwrap(), Cow::Borrowed(_)), "both are named");
    let ack = [PROLOGUE.as_slice(), &[ACK, 0]].concat();
    assert_eq!(filter.pass(&ack).unwrap(), ack);
}

#[test]
fn checking_arbitrary_bytes_does_not_panic() {
    let message = syn(&[id(1, 1), id(2, 1)]);
    let filter = filter();
    filter.refresh([id(3, 1)].into_iter(), [(id(3, 1), 1)].into_iter(), None);
    for end in 0..message.len() {
        let _ = filter.pass(&message[..end]);
    }
    assert!(filter.pass(&[0; 70_000]).is_err());
}
