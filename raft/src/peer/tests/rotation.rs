//! Nodes with several secrets.

use super::*;
use baton_security::ClusterSecret;
use std::path::PathBuf;

const OLD: &str = "9f86d081884c7d659a2feaa0c55ad015";
const NEW: &str = "2c26b46b68ffc68ff99b453c1d304134";

struct SecretFile(PathBuf, ClusterSecret);

impl SecretFile {
    fn new(name: &str, text: &str) -> SecretFile {
        let path = std::env::temp_dir().join(format!("baton-{name}-{}", std::process::id()));
        std::fs::write(&path, text).unwrap();
        SecretFile(path.clone(), ClusterSecret::open(path).unwrap())
    }

    fn change(&self, text: &str) {
        std::fs::write(&self.0, text).unwrap();
        assert!(self.1.reload().is_empty());
    }
}

impl Drop for SecretFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// The connections of node 1 to a running node 2.
async fn pair(first: &ClusterSecret, second: &ClusterSecret) -> Peers {
    let (mut a, mut b) = (test_node(1, "", 1), test_node(2, "", 2));
    (a.own.secret, b.own.secret) = (first.clone(), second.clone());
    let (address, _) = serve_peer(&b, &Arc::default()).await;
    Peers::new(a.own, BTreeMap::from([(2, address)]), Executor::current())
}

#[tokio::test]
async fn nodes_connect_if_they_share_any_secret() {
    let both = format!("{OLD}\n{NEW}");
    let list = SecretFile::new("list", &both);
    for (fixed, is_shared) in [(OLD, true), (NEW, true), (&both, false), ("another", false)] {
        for (a, b) in [(&list.1, &fixed.into()), (&fixed.into(), &list.1)] {
            let peers = pair(a, b).await;
            assert_eq!(call(&peers, b"x", 10_000).await.is_ok(), is_shared, "{fixed}");
            let refusal = peers.own.refusals.describe();
            let expected =
                format!("node 2: {}: the peer refused", peers.own.addresses.candidates(2)[0]);
            assert_eq!(refusal.is_some_and(|r| r.contains(&expected)), !is_shared);
        }
    }
}

#[tokio::test]
async fn either_side_closes_a_connection_whose_secret_is_removed() {
    for connects in [true, false] {
        let (file, old) = (SecretFile::new("removed", OLD), OLD.into());
        let peers = if connects { pair(&file.1, &old).await } else { pair(&old, &file.1).await };
        call(&peers, b"x", 10_000).await.unwrap();
        file.change(&format!("{OLD}\n{NEW}"));
        let remove = async {
            call(&peers, b"x", 10_000).await.unwrap();
            file.change(NEW);
        };
        let (open, ()) = tokio::join!(biased; call(&peers, b"never", 60_000), remove);
        assert!(matches!(open, Err(PeerError::OutcomeUnknown(why)) if why.contains("broke")));
        assert!(matches!(call(&peers, b"x", 10_000).await, Err(PeerError::NotSent(_))));
    }
}
