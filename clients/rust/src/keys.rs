//! A granted key. The state machine sees it as a partition of `@keys`.

use std::sync::Arc;

/// What a grant says about its key.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub name: Arc<str>,
    pub value: Option<Arc<str>>,
}
