//! The kinds of history records. They are stored and published by name.

use serde::{Deserialize, Serialize};

macro_rules! kinds {
    ($($variant:ident = $name:literal,)*) => {
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum HistoryKind {
            #[default]
            $($variant,)*
            /// A kind that another version has written.
            Other(String),
        }

        impl HistoryKind {
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::Other(name) => name,
                }
            }
        }

        impl From<String> for HistoryKind {
            fn from(name: String) -> Self {
                match name.as_str() {
                    $($name => Self::$variant,)*
                    _ => Self::Other(name),
                }
            }
        }
    };
}

kinds! {
    Assigned = "assigned",
    Away = "away",
    Balancing = "balancing",
    Changed = "changed",
    Cold = "cold",
    Converted = "converted",
    Draining = "draining",
    Expired = "expired",
    Fenced = "fenced",
    Generation = "generation",
    GivenUp = "given_up",
    HandingOver = "handing_over",
    HoldReleased = "hold-released",
    Joined = "joined",
    KeysForgotten = "keys_forgotten",
    KeysResumed = "keys_resumed",
    KeysSummary = "keys_summary",
    KeysSuspended = "keys_suspended",
    Keys = "keys",
    Leaving = "leaving",
    Left = "left",
    Load = "load",
    Metadata = "metadata",
    Moved = "moved",
    OffsetsExpired = "offsets-expired",
    Paused = "paused",
    PlaceTaken = "place_taken",
    Postponed = "postponed",
    Prepared = "prepared",
    Preparing = "preparing",
    Rebalance = "rebalance",
    Rejoined = "rejoined",
    Removed = "removed",
    Renewed = "renewed",
    Repaired = "repaired",
    Replaced = "replaced",
    Resumed = "resumed",
    Returned = "returned",
    Revoking = "revoking",
    Stable = "stable",
    StandbyFailed = "standby_failed",
    Subscription = "subscription",
    Taken = "taken",
    Takeover = "takeover",
    Unreported = "unreported",
    Withheld = "withheld",
}

impl From<HistoryKind> for String {
    fn from(kind: HistoryKind) -> Self {
        kind.as_str().into()
    }
}
