//! How a member begins to leave its group, and how it tells the cluster that it has left.

use super::MemberDriver;
use crate::{clock, error::Error};
use baton_api_types::{code, hex128};
use hyper::Method;
use std::time::Duration;

/// The longest time for leaving that the coordinator accepts.
const LEAVING_MAX: Duration = Duration::from_secs(3_600);

impl MemberDriver {
    pub(super) fn begin_leave(&mut self, within: Duration) {
        let ms = |time: Duration| time.min(LEAVING_MAX).as_millis() as u64;
        if let Some(finish) = self.finish_timeout {
            self.machine.hand_over(ms(within), ms(finish), clock::now());
        } else if self.is_static() {
            // If it said that it leaves, other members would get its partitions.
            self.machine.leave();
        } else {
            self.machine.leave_within(ms(within), clock::now());
        }
    }

    /// After a static leave the member keeps its place for one session.
    pub(super) async fn send_leave(&mut self, is_static: bool) -> Result<(), Error> {
        // Without a cluster, the member has sent no join.
        if self.context.http.addresses_to_survey().is_some() {
            return Ok(());
        }
        let m = &self.machine;
        let path = format!(
            "{}?incarnation={}&assignment_revision={}",
            self.context.member_path(m.member_id()),
            hex128(m.incarnation()),
            m.seen()
        );
        let (http, limit) = (&self.context.http, self.leave_timeout);
        let delete = async |path: &str| http.call(Method::DELETE, path, None, limit).await;
        let result = match is_static {
            true => match delete(&format!("{path}&static=true")).await {
                // The assignment has just changed, so the member cannot keep its place.
                Err(e) if e.code() == Some(code::STALE_LEAVE) => delete(&path).await,
                result => result,
            },
            false => delete(&path).await,
        };
        match result {
            Ok(_) => Ok(()),
            // The member is not in the group, for example because an earlier attempt succeeded.
            Err(Error::Refused(p))
                if [
                    code::UNKNOWN_GROUP,
                    code::UNKNOWN_MEMBER,
                    code::FENCED_INCARNATION,
                    code::STALE_LEAVE,
                ]
                .contains(&p.code.as_str()) =>
            {
                Ok(())
            }
            Err(e) => Err(e),
        }
    }
}
