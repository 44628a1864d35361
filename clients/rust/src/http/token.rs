//! The API token that requests carry.

use crate::error::Error;
use hyper::header::HeaderValue;
use std::{
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

pub(super) enum Token {
    Fixed(HeaderValue),
    /// A file that is read for each request, with its last valid content.
    File(PathBuf, Mutex<HeaderValue>),
}

impl Token {
    pub fn fixed(token: &str) -> Result<Token, Error> {
        header(token).map(Token::Fixed)
    }

    pub fn file(path: PathBuf) -> Result<Token, Error> {
        let first = read(&path)?;
        Ok(Token::File(path, Mutex::new(first)))
    }

    /// The value of the `Authorization` header.
    pub fn header(&self) -> HeaderValue {
        match self {
            Token::Fixed(value) => value.clone(),
            Token::File(path, last) => {
                // During a rotation the file can be missing or empty for a moment.
                let found = read(path);
                let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
                if let Ok(value) = found {
                    *last = value;
                }
                last.clone()
            }
        }
    }

    /// Why the file has no usable token now.
    pub fn problem(&self) -> Option<Error> {
        match self {
            Token::Fixed(_) => None,
            Token::File(path, _) => read(path).err(),
        }
    }
}

fn read(path: &Path) -> Result<HeaderValue, Error> {
    let text = baton_security::read_text(path).map_err(|e| e.to_string());
    text.and_then(|text| header(&text).map_err(|e| e.to_string()))
        .map_err(|e| Error::Invalid(format!("{} cannot be read: {e}", path.display())))
}

fn header(token: &str) -> Result<HeaderValue, Error> {
    let token = token.trim();
    if token.is_empty() {
        return Err(Error::Invalid("the token is empty".into()));
    }
    let mut value = HeaderValue::try_from(format!("Bearer {token}"))
        .map_err(|_| Error::Invalid("the token contains invalid characters".into()))?;
    value.set_sensitive(true);
    Ok(value)
}
