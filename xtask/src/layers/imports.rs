//! Finds the paths by which a source file refers to its own crate.

/// All paths that begin with `crate` or `super`, from the root of the crate. `module` is the path of
/// the file's module. A group such as `a::{b, c::D}` yields each of its paths.
pub fn absolute_paths<'a>(module: &[&'a str], text: &'a str) -> Vec<Vec<&'a str>> {
    let mut paths = Vec::new();
    let (mut module, mut start) = (module.to_vec(), 0);
    let file_depth = module.len();
    for line in text.split_inclusive('\n') {
        // The formatter leaves only the first and the last line of an inline module unindented.
        let declared = line.split_once("mod ").filter(|_| line.starts_with(['p', 'm']));
        if let Some(name) = declared.and_then(|(_, rest)| rest.strip_suffix(" {\n")) {
            module.push(name);
        } else if line.starts_with('}') {
            module.truncate(file_depth);
        }
        let code = line.split("//").next().unwrap_or_default();
        for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
            let continues_a_path = code[..at].ends_with(|c: char| c == ':' || is_name(c));
            if !continues_a_path {
                read_tree(&text[start + at..], module.clone(), &mut paths);
            }
        }
        start += line.len();
    }
    paths
}

fn is_name(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

/// Reads one path or group of paths that continues `path`. Returns the text after it.
fn read_tree<'a>(text: &'a str, mut path: Vec<&'a str>, paths: &mut Vec<Vec<&'a str>>) -> &'a str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') && !rest.is_empty() {
            rest = read_tree(rest, path.clone(), paths);
            // Skips `as Name` too.
            rest = rest.trim_start_matches(|c| c != ',' && c != '}');
            rest = rest.strip_prefix(',').unwrap_or(rest);
        }
        return rest.trim_start().strip_prefix('}').unwrap_or_default();
    }
    let end = if text.starts_with('*') { Some(1) } else { text.find(|c| !is_name(c)) };
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    match name {
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" | "" => {}
        name => path.push(name),
    }
    match rest.strip_prefix("::") {
        Some(rest) => read_tree(rest, path, paths),
        None => {
            paths.push(path);
            rest
        }
    }
}
