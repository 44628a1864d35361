use super::{log_lines::LineKind, *};

fn timeline() -> Timeline {
    let mut t = Timeline::default();
    t.record_beliefs(10, vec![("g <a>:0".into(), "g/m1#1".into(), 7)]);
    t.record_beliefs(
        20,
        vec![("g <a>:0".into(), "g/m1#1".into(), 7), ("g <a>:0".into(), "g/m1#12".into(), 8)],
    );
    t.record_event(15, "leader (node 1) of term 2 crashes".into());
    t.record_event(16, "node 2 decides for g at 3: m1 joined".into());
    t.close(
        30,
        Some(&InvariantViolation {
            invariant: "one-believer",
            details: "at 30 ms g/m1#1 (token 7) and g/m1#12 (token 8) both believe that they own (g, <a>:0)"
                .into(),
        }),
    );
    t
}
fn about(log: &[String]) -> About<'_> {
    About {
        title: "Seed 1 & more".into(),
        replay: "cargo xtask sim replay 1 --bug 3".into(),
        bug: Some("the bug".into()),
        log,
    }
}

#[test]
fn page_shows_beliefs_and_escapes_text() {
    let t = timeline();
    let spans: Vec<(&str, u64, Ms, Ms)> =
        t.spans.iter().map(|s| (s.who.as_str(), s.token, s.from, s.to)).collect();
    assert_eq!(spans, [("g/m1#1", 7, 10, 30), ("g/m1#12", 8, 20, 30)]);
    let html = t.html(&about(&[]));
    for has in [
        "g &lt;a&gt;:0",
        "Seed 1 &amp; more",
        "leader crashes",
        "<code>cargo xtask sim replay 1 --bug 3</code>",
        "Seeded bug: <i>the bug</i>",
        "<b>one-believer</b> was broken at 0.030 s: g/m1#1 (token 7)",
        "Invariant I2: At any moment",
        "two believers",
    ] {
        assert!(html.contains(has), "{has} is missing in {html}");
    }
    assert!(
        !html.contains("http") && !html.contains("<a>"),
        "no external resources, all text escaped: {html}"
    );
}

/// Unquoted attribute values before `/>` include the slash, and browsers then do not close the
/// element.
#[test]
fn all_svg_elements_are_closed() {
    let html = timeline().html(&about(&[]));
    for svg in html.split("<svg").skip(1).filter_map(|s| s.split_once("</svg>")).map(|(s, _)| s) {
        let mut open = Vec::new();
        for tag in svg.split('<').skip(1).filter_map(|s| s.split_once('>')).map(|(tag, _)| tag) {
            let unquoted =
                tag.split('=').skip(1).any(|v| !v.starts_with('\'') && !v.starts_with('"'));
            assert!(!unquoted, "{tag}");
            match tag.strip_prefix('/') {
                Some(name) => assert_eq!(open.pop(), Some(name), "{tag}"),
                None if tag.ends_with('/') => {}
                None => open.push(tag.split(' ').next().unwrap_or(tag)),
            }
        }
        assert!(open.is_empty(), "{open:?}");
    }
}

#[test]
fn list_has_the_lines_of_affected_members() {
    let log: Vec<String> = [
        "     12 ms  g/m1#1 -> node 2: #4 heartbeat",
        "     13 ms  g/m1#11 -> node 2: #5 heartbeat",
        "  0.014 s  g/m1#12 <- assignment 3: ",
        "     15 ms  leader (node 1) of term 2 crashes",
    ]
    .map(String::from)
    .to_vec();
    let t = timeline();
    let focus = Focus::of(&t, &log_lines::lines(&t, &log)).expect("it is broken");
    assert_eq!(
        (focus.rows.as_slice(), focus.who.as_slice()),
        (
            ["g <a>:0".to_string()].as_slice(),
            ["g/m1#1".to_string(), "g/m1#12".to_string()].as_slice()
        )
    );
    let lines = log_lines::lines(&t, &log);
    let at: Vec<Ms> = log_lines::concerned(&lines, &focus, 0).iter().map(|l| l.0).collect();
    assert_eq!(at, [12, 14, 15], "m1#11 is another member");
}

#[test]
fn run_without_a_violation_has_a_page() {
    let mut t = timeline();
    t.broken = None;
    assert!(t.html(&about(&[])).contains("No invariant was broken"));
    t.incomplete.push("<b> failed".into());
    let html = t.html(&about(&[]));
    assert!(html.contains("Inconclusive:</b> &lt;b&gt; failed") && !html.contains("Passed"));
    assert!(Timeline::default().html(&About::default()).contains("<svg"));
}

#[test]
fn lines_have_a_kind_and_faults_a_label() {
    for (line, kind) in [
        ("g0/m1#2 -> node 2: #4 join (epoch 0, revision 0), owned: {}", LineKind::Message),
        ("g0/m1#2 <- not the leader; now Steady", LineKind::Message),
        ("node 2 decides for g0 at 27: m4 joined", LineKind::Decision),
        ("node 2 leads shard 0 in term 3", LineKind::Decision),
        ("g0/m1#2 starts", LineKind::Member),
    ] {
        assert_eq!(LineKind::of(line), kind, "{line}");
    }
    for (line, label) in [
        ("leader (node 1) of term 2 crashes", "leader crashes"),
        ("g0/m1#2 is disconnected until 900 ms (requests are lost)", "m1 disconnected"),
        ("step: slow disk: SlowDisk { node: 1 }", "slow disk"),
    ] {
        assert_eq!((LineKind::of(line), log_lines::label(line)), (LineKind::Fault, label.into()));
    }
}

#[test]
fn members_are_found_by_their_ids() {
    let mut t = timeline();
    t.broken = Some((30, "one-owner: g <a>:0 belongs to m1 and to m6".into()));
    let lines =
        [(3, "g/m6#7 starts, ignores its lease".to_string()), (4, "h/m6#8 starts".to_string())];
    let focus = Focus::of(&t, &lines).expect("it is broken");
    assert_eq!(
        (focus.who, focus.group.as_deref()),
        (vec!["g/m1#12".to_string(), "g/m6#7".to_string()], Some("g"))
    );
}
