//! Links into the repository: relative links in Markdown, and paths of the manual's pages in all
//! other files, such as alerts, messages and comments.

use std::{fs, path::Path};

/// Describes each link in a file whose target or anchor does not exist.
pub fn broken(root: &Path, name: &str, text: &str) -> Vec<String> {
    let file = root.join(name);
    let (folder, links) = match file.parent() {
        Some(folder) if name.ends_with(".md") => (folder, markdown_links(text)),
        _ => (root, page_paths(text)),
    };
    let check = |(line, link): (usize, String)| {
        let (path, anchor) = link.split_once('#').unwrap_or((&link, ""));
        let target = if path.is_empty() { file.clone() } else { folder.join(path) };
        if !target.exists() {
            return Some(format!("{name}:{line}: {path} does not exist"));
        }
        if anchor.is_empty() || target.extension().is_none_or(|extension| extension != "md") {
            return None;
        }
        let page = fs::read_to_string(target).unwrap_or_default();
        let is_known = anchors(&page).iter().any(|known| known == anchor);
        (!is_known).then(|| format!("{name}:{line}: no heading matches {link}"))
    };
    links.into_iter().filter_map(check).collect()
}

/// The lines outside code blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (&str, usize)> {
    let mut in_code = false;
    text.lines().zip(1..).filter(move |(line, _)| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

/// The targets of inline links, images and link definitions, except URLs.
fn markdown_links(text: &str) -> Vec<(usize, String)> {
    let (mut links, mut in_span) = (Vec::new(), false);
    for (line, number) in prose(text) {
        // A code span may continue on the next line, but not in the next paragraph.
        in_span &= !line.is_empty();
        let outside_spans = line.chars().filter(|c| {
            in_span ^= *c == '`';
            !in_span
        });
        let line: String = outside_spans.collect();
        let defined = line.strip_prefix('[').and_then(|rest| rest.split_once(']'));
        let defined = defined.and_then(|(_, rest)| rest.strip_prefix(": "));
        let targets = line.split("](").skip(1).chain(defined);
        let targets = targets.filter_map(|rest| rest.split([')', ' ']).next());
        links.extend(targets.filter(|link| !link.contains(':')).map(|link| (number, link.into())));
    }
    links
}

/// The words that start with the manual's folder and name a Markdown file.
fn page_paths(text: &str) -> Vec<(usize, String)> {
    let is_in_path = |c: char| c.is_ascii_alphanumeric() || "/._-#".contains(c);
    let mut paths = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        for word in line.split(|c| !is_in_path(c)).filter(|word| !word.starts_with("//")) {
            let Some(start) = word.find("docs/") else { continue };
            let path = word[start..].trim_end_matches('.');
            if path.ends_with(".md") || path.contains(".md#") {
                paths.push((number, path.into()));
            }
        }
    }
    paths
}

/// The anchors that GitHub gives the headings of a page.
fn anchors(page: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    for (line, _) in prose(page).filter(|(line, _)| line.starts_with('#')) {
        let Some(heading) = line.trim_start_matches('#').strip_prefix(' ') else { continue };
        let plain = anchor_of(heading);
        let mut candidates =
            (0..).map(|n| if n == 0 { plain.clone() } else { format!("{plain}-{n}") });
        let unused = candidates.find(|candidate| !anchors.contains(candidate));
        anchors.extend(unused);
    }
    anchors
}

/// The anchor of the first heading with this text.
pub fn anchor_of(heading: &str) -> String {
    let mut parts = heading.trim().split("](");
    let first = parts.next().unwrap_or_default();
    let without_targets = parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest));
    let text = [first].into_iter().chain(without_targets).collect::<String>().to_lowercase();
    text.replace(' ', "-").chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages for a file of the repository, if it had this text.
    fn check(name: &str, text: &str) -> Vec<String> {
        broken(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), name, text)
    }

    #[test]
    fn missing_files_and_headings_are_reported() {
        let text = "[a](../CONTRIBUTING.md#rules), [b](../CONTRIBUTING.md#none)\n\
                    ![c](none.png) [d](https://example.com/none.md) `[e](none.md)`\n\
                    ```\n[f](none.md)\n```\n[g]: gone.md\n";
        assert_eq!(
            check("xtask/a.md", text),
            [
                "xtask/a.md:1: no heading matches ../CONTRIBUTING.md#none",
                "xtask/a.md:2: none.png does not exist",
                "xtask/a.md:6: gone.md does not exist",
            ]
        );
    }

    #[test]
    fn other_files_name_pages_from_the_root() {
        let folder = "docs";
        let page = format!("{folder}/reference/settings.md");
        let text = format!("See {page}#groups.\nurl: \"{page}#none\" (`{folder}/none.md`)");
        assert_eq!(
            check("deploy/a.yml", &text),
            [
                format!("deploy/a.yml:2: no heading matches {page}#none"),
                format!("deploy/a.yml:2: {folder}/none.md does not exist"),
            ]
        );
    }

    #[test]
    fn anchors_are_those_of_github() {
        let page = "# 10. `max_size`, [a link](b.md)?\n## Set up\n```sh\n# no\n```\n### Set up\n";
        assert_eq!(anchors(page), ["10-max_size-a-link", "set-up", "set-up-1"]);
    }
}
