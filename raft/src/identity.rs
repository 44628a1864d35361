//! Identity of a node beyond its id: the cluster and the data directory. The node crate decides
//! whether a peer's identity is valid (`safety.md` 22). No frame of a refused peer is
//! processed.

use std::fmt;

use crate::ids::NodeId;

/// What a node states about itself in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdentityClaim {
    /// Id of the cluster. 0: the node belongs to no cluster yet.
    pub cluster: u128,
    /// Random id of the data directory.
    pub directory: u128,
}

impl IdentityClaim {
    pub(crate) const BYTES: usize = 32;
    pub(crate) fn encode(&self) -> [u8; Self::BYTES] {
        let mut out = [0; Self::BYTES];
        out[..16].copy_from_slice(&self.cluster.to_be_bytes());
        out[16..].copy_from_slice(&self.directory.to_be_bytes());
        out
    }
    pub(crate) fn decode(bytes: &[u8; Self::BYTES]) -> IdentityClaim {
        let number = |b: &[u8]| b.iter().fold(0u128, |n, x| n << 8 | u128::from(*x));
        IdentityClaim { cluster: number(&bytes[..16]), directory: number(&bytes[16..]) }
    }
}

/// Verifies the identity of peers. The methods are called during handshakes and must not block.
pub trait IdentityVerifier: fmt::Debug + Send + Sync {
    /// Returns the current claim of this node.
    fn claim(&self) -> IdentityClaim;
    /// Verifies the claim of a peer. The error is sent to the peer.
    fn verify_claim(&self, peer: NodeId, claim: &IdentityClaim) -> Result<(), String>;
    /// Verifies the claim of a peer that this node has connected to. Its address counts only then.
    fn verify_reached(&self, peer: NodeId, claim: &IdentityClaim) -> Result<(), String> {
        self.verify_claim(peer, claim)
    }
    /// A peer knows a later process with the data directory of this node, so this one must stop.
    fn superseded(&self, _by: NodeId, _reason: &str) {}
    /// A peer, whose own claim is `theirs`, refused the claim of this node.
    fn claim_refused(&self, by: NodeId, theirs: &IdentityClaim, reason: &str);
    /// This node and the peer accepted each other's claims.
    fn claim_accepted(&self, peer: NodeId);
}

/// Accepts every peer that knows the secret. For tests without a cluster identity.
#[derive(Debug)]
pub struct AcceptAnyPeer;

impl IdentityVerifier for AcceptAnyPeer {
    fn claim(&self) -> IdentityClaim {
        IdentityClaim { cluster: 0, directory: 0 }
    }
    fn verify_claim(&self, _: NodeId, _: &IdentityClaim) -> Result<(), String> {
        Ok(())
    }
    fn claim_refused(&self, _: NodeId, _: &IdentityClaim, _: &str) {}
    fn claim_accepted(&self, _: NodeId) {}
}
