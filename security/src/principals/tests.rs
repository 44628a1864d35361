use super::*;

fn principal(role: Role, groups: &str) -> Principal {
    Principal::new("ann", role, groups.parse().expect("groups")).expect("a principal")
}

#[test]
fn roles_include_the_previous_ones_and_members_have_their_groups() {
    let member = principal(Role::Member, "billing-,invoices");
    assert!(member.check(Role::Read, Some("other")).is_err());
    let member = member.allow_all_reads().expect("a member");
    assert_eq!(member.check(Role::Read, Some("other")), Ok(()));
    assert_eq!(member.check(Role::Member, Some("billing-1")), Ok(()));
    assert_eq!(member.check(Role::Member, Some("invoices")), Ok(()));
    assert!(member.check(Role::Member, Some("billing")).is_err());
    assert!(member.check(Role::Admin, Some("billing-1")).is_err());
    assert!(principal(Role::Read, "*").check(Role::Member, Some("x")).is_err());
}

fn open(text: &str) -> Authenticator {
    let path = std::env::temp_dir().join(new_token().expect("random bytes"));
    std::fs::write(&path, text).expect("write");
    let file = Authenticator::open(path.clone()).expect("a valid file");
    std::fs::remove_file(path).expect("remove");
    file
}

#[test]
fn a_limited_token_is_invalid_without_its_limit() {
    for role in Role::ALL {
        let line = principal_line(&principal(role, "shop-"), "secret");
        let ann = open(&line).authenticate(Some("secret"), &[]).expect("a valid token");
        let allowed =
            [Some("shop-1"), Some("shop"), None].map(|g| ann.check(Role::Read, g).is_ok());
        assert_eq!(allowed, [true, false, false]);
        let unlimited = open(&line.replace(ONLY, ""));
        assert_eq!(unlimited.authenticate(Some("secret"), &[]), Err(AuthenticationError::Token));
    }
}

#[test]
fn prefixes_limit_every_credential_except_the_reads_of_a_plain_member_line() {
    let hash = hex::encode(Sha256::digest("secret"));
    for role in Role::ALL {
        let lines = [&format!("sha256:{hash}"), "certificate", "kafka"]
            .map(|credential| format!("ann {role} shop- {credential}\n"));
        let file = open(&format!("{}* {role} shop- kafka", lines.concat()));
        for found in [
            file.authenticate(Some("secret"), &[]).ok(),
            file.authenticate(None, &["ann".into()]).ok(),
            file.kafka_client(Some("ann")),
            file.kafka_client(None),
        ] {
            let found = found.expect("a principal");
            let groups = [Some("shop-1"), Some("payroll"), None];
            assert_eq!(groups.map(|g| found.check(role, g).is_ok()), [true, false, false]);
            assert_eq!(found.check(Role::Read, Some("payroll")).is_ok(), role == Role::Member);
        }
        // Nodes of different versions compare this number.
        assert_eq!(open(&lines[0]).digest(), half_hash(lines[0].as_bytes()));
    }
}

#[test]
fn a_marked_token_can_be_given_all_groups() {
    let line = principal_line(&principal(Role::Admin, "shop-"), "secret").replace("shop-", "*");
    let ann = open(&line).authenticate(Some("secret"), &[]).expect("a valid token");
    assert_eq!(ann.check(Role::Admin, None), Ok(()));
}

#[test]
fn a_mark_that_was_added_by_hand_limits_the_reads_of_every_credential() {
    let hash = hex::encode(Sha256::digest("secret"));
    for groups in ["only:shop-,web-", "only:shop-,only:web-", "shop-,only:web-"] {
        let lines = [&format!("sha256:{hash}"), "certificate", "kafka"]
            .map(|credential| format!("ann member {groups} {credential}\n"));
        let file = open(&format!("{}* member {groups} kafka", lines.concat()));
        for found in [
            file.authenticate(Some("secret"), &[]).ok(),
            file.authenticate(None, &["ann".into()]).ok(),
            file.kafka_client(Some("ann")),
            file.kafka_client(None),
        ] {
            let found = found.expect("a principal");
            for role in [Role::Read, Role::Member] {
                let allowed = [Some("shop-1"), Some("web-1"), Some("payroll"), None]
                    .map(|group| found.check(role, group).is_ok());
                assert_eq!(allowed, [true, true, false, false], "{groups}");
            }
        }
        assert!(file.members_reading_all().is_empty());
    }
    // Nodes of different versions compare this number.
    let line = "ann member only:shop- certificate\n";
    assert_eq!(open(line).digest(), half_hash(line.as_bytes()));
    let file = open("ann member shop- kafka\nbob member * kafka\ncy read shop- kafka");
    assert_eq!(file.members_reading_all(), ["ann".into()].into());
}

#[test]
fn the_digest_changes_only_with_the_access() {
    let digest = open("a read * kafka\nb member x kafka").digest();
    assert_eq!(open("# new\r\nb  member x kafka\r\na read * kafka\r\n").digest(), digest);
    for other in ["", "c member x kafka", "b admin x kafka", "b member y kafka"] {
        assert_ne!(open(&format!("a read * kafka\n{other}")).digest(), digest, "{other}");
    }
}

#[test]
fn the_file_contains_hashes_and_is_read_again() {
    let path = std::env::temp_dir().join(format!("baton-principals-{}", std::process::id()));
    let token = new_token().expect("random bytes");
    let line = principal_line(&principal(Role::Admin, "*"), &token);
    assert!(!line.contains(&token));
    let others = "bob read * certificate # until May\nshop member shop- kafka\n";
    std::fs::write(&path, format!("# comment\n\n{line}{others}")).expect("write");
    let file = Authenticator::open(path.clone()).expect("a valid file");
    let name = |token, certificate: &[&str]| {
        let names: Vec<String> = certificate.iter().map(|n| n.to_string()).collect();
        file.authenticate(token, &names).map(|p| p.name.clone())
    };
    assert_eq!(name(Some(&token), &[]), Ok("ann".into()));
    assert_eq!(name(None, &["x", "bob"]), Ok("bob".into()));
    assert_eq!(name(None, &["ann"]), Err(AuthenticationError::Certificate));
    assert_eq!(name(None, &["shop"]), Err(AuthenticationError::Certificate));
    assert_eq!(file.kafka_client(Some("shop")).map(|p| p.role), Some(Role::Member));
    assert_eq!(file.kafka_client(Some("ann")), None, "a token is not valid for Kafka");
    assert_eq!(file.kafka_client(None), None);
    assert_eq!(name(Some("baton_1"), &["bob"]), Err(AuthenticationError::Token));
    assert_eq!(name(None, &[]), Err(AuthenticationError::Missing));
    assert_eq!(name(None, &[""]), Err(AuthenticationError::NoDnsName));

    std::fs::write(&path, "ann admin\n").expect("write");
    file.reload();
    assert_eq!(name(Some(&token), &[]), Ok("ann".into()), "the last valid content stays");
    for empty in ["", "\n", "# nobody\r# at all\r"] {
        std::fs::write(&path, empty).expect("write");
        file.reload();
        assert_eq!(name(Some(&token), &[]), Ok("ann".into()), "{empty:?} locks nobody out");
    }
    std::fs::write(&path, "* read * kafka\nshop member * kafka\n").expect("write");
    file.reload();
    let role = |name| file.kafka_client(name).map(|p| p.role);
    assert_eq!([role(Some("shop")), role(Some("ann"))], [Some(Role::Member), Some(Role::Read)]);
    assert_eq!(role(None), Some(Role::Read));
    assert_eq!(name(Some(&token), &[]), Err(AuthenticationError::Token));
    std::fs::remove_file(&path).expect("remove");
}

#[test]
fn errors_name_the_line_but_not_its_content() {
    let secret = "baton_0123";
    for bad in [
        "ann admin * baton_0123",
        "baton_0123",
        "ann king * certificate",
        "ann read a* certificate",
        "* read * certificate",
        "ann admin only: certificate",
    ] {
        let error = parse(&format!("# first\n{bad}")).expect_err(bad);
        assert!(error.starts_with("line 2: ") && !error.contains(secret), "{error}");
    }
}

#[test]
fn incarnations_of_two_principals_differ_in_the_first_half() {
    let bind = |name: &str, i| {
        Principal::new(name, Role::Member, Groups::All).expect("valid").bind_incarnation(i)
    };
    assert_eq!(bind("a", 1) >> 64, bind("a", 2) >> 64);
    assert_ne!(bind("a", 1), bind("a", 2));
    assert_ne!(bind("a", 1) >> 64, bind("b", 1) >> 64);
}

/// A principals file that a test edits, and a clock that only the test advances.
struct Edited {
    path: PathBuf,
    file: Authenticator,
    now: Instant,
}

impl Edited {
    /// The tokens `old` and `new` of ann, the token `root` of admin, a certificate and a Kafka user.
    fn lines() -> [String; 5] {
        let token = |name, token| {
            principal_line(&Principal::new(name, Role::Admin, Groups::All).expect("valid"), token)
        };
        let [bob, cy] = ["bob read * certificate\n", "cy read * kafka\n"].map(String::from);
        [token("ann", "old"), token("ann", "new"), token("admin", "root"), bob, cy]
    }

    fn open() -> Edited {
        let path = std::env::temp_dir().join(new_token().expect("random bytes"));
        std::fs::write(&path, Edited::lines().concat()).expect("write");
        let file = Authenticator::open(path.clone()).expect("a valid file");
        Edited { path, file, now: Instant::now() }
    }

    /// Writes the file, and reloads it at once and `ms` later. Returns the credentials that work.
    fn write(&mut self, text: &str, ms: u64) -> String {
        std::fs::write(&self.path, text).expect("write");
        self.file.reload_at(self.now);
        self.now += std::time::Duration::from_millis(ms);
        self.file.reload_at(self.now);
        let tokens = ["old", "new", "root", "added"].into_iter();
        let tokens = tokens.filter(|token| self.file.authenticate(Some(token), &[]).is_ok());
        let bob = self.file.authenticate(None, &["bob".into()]).ok().map(|_| "bob");
        let cy = self.file.kafka_client(Some("cy")).map(|_| "cy");
        Vec::from_iter(tokens.chain(bob).chain(cy)).join(" ")
    }
}

impl Drop for Edited {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

#[test]
fn a_faulty_file_revokes_only_what_was_deleted_from_it() {
    let [old, new, root, bob, cy] = Edited::lines();
    let added = principal_line(&principal(Role::Admin, "*"), "added");
    let typo = "dan admin * certficate\n";
    for (text, left) in [
        (format!("{old}{new}{root}{bob}{cy}{added}{typo}"), "old new root bob cy"),
        (format!("{new}{root}{bob}{cy}{typo}"), "new root bob cy"),
        (format!("{old}{new}# {root}{bob}{cy}{typo}"), "old new bob cy"),
        (format!("{root}bob read * kafka\ncy read * certificate\n{typo}"), "root"),
        (format!("{root}ann admin * sha256:cut\nbob raed * certificate\n"), "old new root bob"),
        (format!("{root}{}", old.replace("ann ", "a nn ")), "old root"),
        (format!("{} {bob}", root.trim()), "root bob"),
        ("".into(), "old new root bob cy"),
        ("# nobody\n".into(), "old new root bob cy"),
    ] {
        assert_eq!(Edited::open().write(&text, 2_000), left, "{text}");
    }
}

#[test]
fn a_faulty_file_revokes_nothing_while_it_changes() {
    let (mut edited, lines) = (Edited::open(), Edited::lines().concat());
    for length in [5, 20, 100] {
        assert_eq!(edited.write(&lines[..length], 1_999), "old new root bob cy");
    }
    assert_eq!(edited.write(&lines[..100], 1), "old new");
    assert_eq!(edited.file.reload(), [edited.path.clone()], "the file is still refused");
    assert_eq!(edited.write(&lines, 0), "old new root bob cy");
}
