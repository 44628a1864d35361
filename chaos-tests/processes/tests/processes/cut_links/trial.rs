//! Executes a change and its reversal, and reads their effect.

use super::{TIMEOUT, changes::Change, send};
use baton_process_tests::http::boottime_ns;
use baton_testkit::eventually;
use serde_json::Value;

/// A change, and the name of its group and topic.
pub struct Trial<'a> {
    pub change: &'a Change,
    pub name: String,
    /// The node that executes the change, then the third node. On a busy machine, the forwarder can
    /// win an election, and only the third node reaches it across the cut.
    pub servers: [String; 2],
}

impl Trial<'_> {
    pub fn fill_in(&self, request: &str) -> String {
        request
            .replace("NAME", &self.name)
            .replace("INCARNATION", &format!("{:032x}", boottime_ns()))
    }

    fn execute(&self, request: &str) -> Value {
        let mut servers = self.servers.iter().cycle();
        eventually(request, || {
            match send(servers.next().unwrap(), &self.fill_in(request), TIMEOUT) {
                (200..300 | 404, body) => Ok(body),
                other => Err(other),
            }
        })
    }

    pub fn read(&self) -> Option<Value> {
        let (request, pointer) = self.change.shown_by;
        self.execute(request).pointer(pointer).cloned()
    }

    pub fn execute_all(&self, requests: &[&str]) -> Option<Value> {
        for request in requests {
            self.execute(request);
        }
        self.read()
    }

    /// Repeats the requests until they show, as a change of nodes requires. Returns the new state.
    pub fn move_from(&self, state: &Option<Value>, requests: &[&str]) -> Option<Value> {
        eventually(&format!("{requests:?} takes effect"), || match self.execute_all(requests) {
            same if same == *state => Err(same),
            new => Ok(new),
        })
    }
}
