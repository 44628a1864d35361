//! The file that `baton keys set` reads.

use crate::{
    api::{Api, Exit, Failure},
    key_details,
    key_list::{self, Format, ListOptions},
    output::print_error,
    text::printable,
};
use baton_api_types::NewKey;
use std::{fs::File, io::Read, path::Path};

/// Twice the size of the longest list in UTF-16.
const INPUT_MAX: u64 = 128 << 20;

/// What is to become the group's keys.
pub fn read(
    api: &Api,
    group: &str,
    file: &Path,
    options: &ListOptions,
) -> Result<Vec<NewKey>, Failure> {
    if options.column.is_some() && matches!(options.format, Some(Format::Lines | Format::Json)) {
        return Err(Failure::usage("--column applies only to the formats csv and table"));
    }
    let is_stdin = file == Path::new("-");
    let source = if is_stdin { "standard input".into() } else { file.display().to_string() };
    let source = printable(&source);
    let mut bytes = Vec::new();
    let size = match is_stdin {
        true => std::io::stdin().take(INPUT_MAX).read_to_end(&mut bytes),
        false => File::open(file).and_then(|f| f.take(INPUT_MAX).read_to_end(&mut bytes)),
    };
    if size.map_err(|e| Failure::new(format!("cannot read {source}: {e}")))? as u64 == INPUT_MAX {
        return Err(Failure::new(format!("{source} is too large for a list of keys")));
    }

    let refuse = |problem: String| {
        Failure::new(format!("{source}, {}. Nothing was changed", printable(&problem)))
    };
    let list = key_list::parse(&bytes, options).map_err(refuse)?;
    let doubts = if options.format.is_none() { list.find_doubts() } else { Vec::new() };
    let may_replace_keys = options.format != Some(Format::Lines) && list.may_replace_keys();
    if may_replace_keys || !doubts.is_empty() {
        let keys = match key_details::read_all(api, group, None) {
            Err(e) if e.exit == Exit::NotFound => Vec::new(),
            keys => keys?,
        };
        let keys = keys.into_iter().map(|k| k.view.key).collect();
        list.check_replacements(&keys).map_err(refuse)?;
        doubts.iter().try_for_each(|doubt| doubt.check(&keys)).map_err(refuse)?;
    }
    for warning in &list.warnings {
        print_error(&format!("warning: {}", printable(warning)));
    }
    Ok(list.into_keys())
}
