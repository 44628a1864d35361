//! `errors.md`: the server's table of error codes, and the other codes in the OpenAPI document.

#[expect(dead_code, reason = "only the tables are read")]
#[path = "../../../api/types/src/code.rs"]
mod code;

use super::{http::describe_type, program::Node, table};
use anyhow::{Context, Result};

/// The descriptions of commit errors are doc comments.
const SOURCE: &str = include_str!("../../../api/types/src/code.rs");

const INTRODUCTION: &str = "\
# Errors

A failed [HTTP request](http.md) returns a [`Problem`](http.md#problem) with the content type
`application/problem+json`:
";

const CODES: &str = "\
Branch on `code`: its meaning never changes. `title`, `detail` and `action` are for people, and may
be reworded. Later versions may add codes, so handle an unknown code by `status` and `retriable`.

If `retriable` is true, the same request may succeed later; wait for `retry_after_ms` first. After
status 503, the request may or may not have taken effect.

## Error codes
";

const COMMITS: &str = "\
## Offset commit errors

A commit can succeed for some offsets and fail for others. The response then has status 200, and
each rejected offset has one of these codes in `results`.
";

pub fn page() -> Result<String> {
    let node = Node::start();
    let (document, problem) = (node.get("/openapi.json")?, node.get("/v1/topics/orders")?);
    let schemas = &document["components"]["schemas"];
    let mut codes = code::TABLE.to_vec();
    codes.sort_by_key(|row| (row.status, row.code));
    let rows = codes.iter().map(|row| {
        let retriable = if row.retriable { "yes" } else { "no" };
        let texts = [retriable, row.title, row.action].map(String::from);
        [vec![format!("`{}`", row.code), row.status.to_string()], texts.to_vec()].concat()
    });
    let commits: Result<Vec<_>> = code::COMMIT.iter().map(|code| commit_row(code)).collect();
    let parts = [
        INTRODUCTION.into(),
        format!("```json\n{problem:#}\n```\n"),
        CODES.into(),
        table(&["Code", "Status", "Retriable", "Meaning", "What to do"], rows),
        COMMITS.into(),
        table(&["Code", "Meaning"], commits?),
        "## Heartbeat notices\n\nAn accepted heartbeat can carry warnings in `notices`.\n".into(),
        describe_type(&schemas["Notice"]["properties"]["code"])?,
        "## Load problems\n\n`GET /v1/groups/{group}/load` lists these in `problems`.\n".into(),
        describe_type(&schemas["LoadProblem"]["properties"]["code"])?,
    ];
    Ok(parts.join("\n"))
}

fn commit_row(code: &str) -> Result<Vec<String>> {
    let before = SOURCE.split(&format!("\npub const {code}:")).next().unwrap_or_default();
    let comment = before.lines().last().and_then(|line| line.strip_prefix("/// "));
    let comment = comment.with_context(|| format!("{code} needs a one-line doc comment"))?;
    Ok(vec![format!("`{code}`"), comment.into()])
}
