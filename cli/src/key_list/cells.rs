//! What the texts for one key mean, whatever the format of its list.

use super::NAME_MAX;
use baton_api_types::NewKey;

/// None: the list omits the field, so an existing key keeps what it has. An empty text resets it.
#[derive(Default)]
pub struct Cells {
    pub key: String,
    pub value: Option<String>,
    pub pool: Option<String>,
    pub weight: Option<String>,
}

impl Cells {
    pub fn into_key(self) -> Result<NewKey, String> {
        let Cells { key, value, pool, weight } = self;
        let pool = pool.map(|text| parse_pool(&key, text.trim())).transpose()?;
        let weight = weight.map(|text| parse_weight(&key, text.trim())).transpose()?;
        Ok(NewKey { key, value, pool, weight })
    }
}

fn parse_pool(key: &str, text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    match text {
        "" => Ok("default".into()),
        _ if text.len() <= NAME_MAX && text.chars().all(is_allowed) => Ok(text.into()),
        _ => Err(format!(
            "the pool {text:.40?} of {key:.80?} is invalid; use 1 to {NAME_MAX} letters, digits, \
             dots, underscores and hyphens"
        )),
    }
}

/// Accepts `3.0`, which is how pandas and numeric columns write whole numbers.
fn parse_weight(key: &str, text: &str) -> Result<u32, String> {
    if text.is_empty() {
        return Ok(1);
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let weight = whole.parse().ok().filter(|_| fraction.bytes().all(|digit| digit == b'0'));
    weight.ok_or_else(|| format!("the weight {text:.40?} of {key:.80?} is not a whole number"))
}
