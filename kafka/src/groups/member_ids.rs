//! Members belong to the principal that joined.
//!
//! The id of a member contains a hash of the principal's name, and so does the instance id of a
//! static member. Baton adds it to the ids that it makes for clients, and to those that clients have
//! made. So a request of another principal names another member, which is unknown, and no node keeps
//! a table.

use super::service::Caller;
use baton_coordinator::types::ids::{InstanceId, MemberId};
use baton_node::Node;
use baton_security::principal_hash;

/// Identifies a principal within an id.
pub struct PrincipalTag {
    hash: u64,
    /// The first half of a UUID whose first 64 bits are the hash.
    text: String,
}

/// Separates an instance id from its tag. Most clients do not allow it in instance ids.
const SEPARATOR: char = '@';
const TAG_LENGTH: usize = "01234567-0123-0123".len();

impl PrincipalTag {
    pub fn new(principal: &str) -> Self {
        let hash = principal_hash(principal);
        let hex = format!("{hash:016x}");
        Self { hash, text: format!("{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..]) }
    }
}

impl Caller {
    /// The member that a client means by this id. An empty id means none.
    pub fn member(&self, id: &str) -> MemberId {
        match &self.principal {
            Some(PrincipalTag { text, .. }) if !id.is_empty() && !id.contains(text) => {
                format!("{id}-{text}").into()
            }
            _ => id.into(),
        }
    }

    /// The static member that a client means by this id. An empty id means none.
    pub fn instance(&self, id: Option<String>) -> Option<InstanceId> {
        let id = id.filter(|id| !id.is_empty())?;
        Some(match &self.principal {
            Some(PrincipalTag { text, .. }) => format!("{id}{SEPARATOR}{text}").into(),
            None => id.into(),
        })
    }

    /// Random bits for [`MemberId::generate`].
    pub fn new_member_bits(&self) -> u128 {
        let random = Node::random_id();
        match &self.principal {
            Some(PrincipalTag { hash, .. }) => u128::from(*hash) << 64 | random >> 64,
            None => random,
        }
    }
}

/// The instance id in the form of the client.
pub fn client_instance(id: &InstanceId) -> String {
    let id = id.as_str();
    let parts = id.rsplit_once(SEPARATOR).filter(|(_, tag)| tag.len() == TAG_LENGTH);
    parts.map_or(id, |(id, _)| id).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_contain_the_principal() {
        let caller = |principal| Caller {
            principal: Some(PrincipalTag::new(principal)),
            ..Default::default()
        };
        let (ann, bob) = (caller("ann"), caller("bob"));
        let made = MemberId::generate("client", ann.new_member_bits());
        assert_eq!(ann.member(made.as_str()), made);
        assert_ne!(bob.member(made.as_str()), made);
        let own = ann.member("m");
        assert_eq!(ann.member(own.as_str()), own);
        assert_ne!(bob.member("m"), own);
        assert_eq!(ann.member("").as_str(), "");
        assert_eq!(Caller::default().member("m").as_str(), "m");

        let instance = |caller: &Caller| caller.instance(Some("i".into())).expect("an id");
        assert_ne!(instance(&ann), instance(&bob));
        assert_eq!(client_instance(&instance(&ann)), "i");
        assert_eq!(instance(&Caller::default()).as_str(), "i");
    }
}
