use super::*;

fn says(start: u64, address: &str, reached_at: &str) -> Vec<u8> {
    let (address, reached_at) = (address.into(), reached_at.into());
    encode(&Announcement { start, address, reached_at }).unwrap()
}

/// Takes the announcement of node 3. Returns whether it is accepted.
fn accepts(known: &Addresses, start: u64, address: &str) -> bool {
    let (number, reply) = known.receive(3, &says(start, address, "")).unwrap();
    assert_eq!(number, start);
    let reply: Result<Announcement, String> = decode(&reply[1..]).unwrap();
    reply.is_ok()
}

/// Knows node 3 as "stored" and in the settings as "configured".
fn addresses() -> Addresses {
    let known = Addresses::new("own");
    known.configure(BTreeMap::from([(3, "configured".into())]));
    assert_eq!(known.candidates(3), ["configured"]);
    known.store(3, "stored");
    known.store_if_unknown(3, "of an outdated group");
    known
}

#[test]
fn node_is_looked_for_where_it_says_it_is() {
    let known = addresses();
    assert_eq!(known.candidates(3), ["stored", "configured"]);
    known.note_reached(3, "stored");
    let version = known.version(3);
    assert!(accepts(&known, 0, ""), "an empty address says nothing");
    assert_eq!(known.candidates(3), ["stored", "configured"]);
    assert_eq!(known.version(3), version);

    assert!(accepts(&known, 0, "moved"));
    assert_eq!(known.candidates(3), ["moved", "stored", "configured"]);
    assert_ne!(known.version(3), version, "the open connection is replaced");
    let version = known.version(3);
    known.note_reached(3, "moved");
    known.store(3, "moved");
    assert_eq!(known.candidates(3), ["moved", "configured"]);
    assert_eq!(known.version(3), version);
    assert_eq!(known.version(4), None);
    assert_eq!(known.nodes(), [3]);
}

#[test]
fn reported_address_is_tried_until_the_node_announces_its_own() {
    let known = addresses();
    known.note_reached(3, "stored");
    let version = known.version(3);
    known.report(3, "reported");
    assert_eq!(known.candidates(3), ["stored", "reported", "configured"]);
    assert_eq!(known.version(3), version, "a report closes no connection");
    assert!(accepts(&known, 0, "moved"));
    assert_eq!(known.candidates(3), ["moved", "stored", "configured"]);
}

#[test]
fn address_counts_only_where_the_node_answers() {
    let known = addresses();
    assert!(accepts(&known, 0, "wrong"));
    assert_eq!(known.in_use(1), BTreeMap::new(), "nobody has been there");
    known.note_reached(3, "stored");
    assert_eq!(known.candidates(3), ["stored", "configured", "wrong"]);
    assert_eq!(known.in_use(1), BTreeMap::new(), "node 3 announces another address");
    assert!(accepts(&known, 0, "right"));
    known.note_reached(3, "right");
    assert_eq!(known.in_use(1), BTreeMap::from([(3, "right".into())]));

    // This node is at its own address if a peer has reached it there.
    known.receive(3, &says(0, "right", "another name")).unwrap();
    assert!(!known.in_use(1).contains_key(&1));
    known.receive(3, &says(0, "right", "own")).unwrap();
    assert_eq!(known.in_use(1)[&1], "own");
    assert_eq!(Addresses::new("own").in_use(1)[&1], "own", "it has no peers");
    for listens_only in ["0.0.0.0:7400", "[::]:7400", ""] {
        let known = Addresses::new(listens_only);
        known.receive(3, &says(0, "", listens_only)).unwrap();
        let announced: Announcement = decode(&known.announcement("").unwrap()).unwrap();
        assert_eq!((announced.address, known.in_use(1)), (String::new(), [].into()));
    }
}

#[test]
fn earlier_process_of_a_node_does_not_take_its_place() {
    let known = addresses();
    assert!(accepts(&known, 7, "old") && accepts(&known, 8, "new"));
    assert!(known.is_superseded(3, 7) && !known.is_superseded(3, 8));
    assert!(!accepts(&known, 7, "old"));
    assert_eq!(known.candidates(3)[0], "new");
    // Reached at the old address, the earlier process shows itself too.
    let reply = |start| {
        let said = Announcement { start, address: "old".into(), ..Announcement::default() };
        [vec![REPLY], encode(&Ok::<_, String>(said)).unwrap()].concat()
    };
    assert!(known.receive_reply(3, &reply(7)).is_err());
    assert_eq!(known.candidates(3)[0], "new");
    assert!(accepts(&known, 0, "new"), "a node may not have counted its starts yet");
    assert!(matches!(known.receive_reply(3, &reply(9)), Ok(Ok(()))));
    assert_eq!(known.candidates(3)[0], "old", "it has returned to its former address");

    let refusal = [vec![REPLY], encode(&Err::<Announcement, _>("why")).unwrap()].concat();
    assert_eq!(known.receive_reply(3, &refusal).unwrap(), Err("why".into()));
}

#[test]
fn newcomer_waits_while_the_earlier_process_answers_unless_a_peer_has_accepted_it() {
    let connected = || {
        let known = addresses();
        assert!(accepts(&known, 7, "original"));
        known.note_reached(3, "original");
        let connection = known.count_connection(3);
        (known, connection)
    };
    let copy = Addresses::new("copy");
    copy.set_start(8);
    let call = |peer: &Addresses| peer.receive(3, &copy.announcement("").unwrap());
    let (first, _connection) = connected();
    assert!(call(&first).is_err());
    let (_, reply) = copy.receive(1, &first.announcement("copy").unwrap()).unwrap();
    assert!(first.receive_reply(3, &reply).is_err(), "whichever side has connected");
    assert!(!first.is_superseded(3, 7) && first.candidates(3)[0] == "original");

    let (second, connection) = connected();
    drop(connection);
    let (_, reply) = call(&second).unwrap();
    assert_eq!(copy.receive_reply(2, &reply).unwrap(), Ok(()));
    assert!(call(&first).is_ok() && first.is_superseded(3, 7));
}
