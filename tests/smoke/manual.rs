//! Tests of the manual: its tutorials work as written, and its links and commands exist.

use holdfast_tests::{Process, binary, until};
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::future::ready;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Commands that are not run: `start_cluster` replaces the first, and the second runs this test.
const XTASK: [&str; 2] = ["cargo xtask up", "cargo xtask test"];

#[derive(Default)]
struct Page {
    /// The language and the text of each code block.
    blocks: Vec<(String, String)>,
    links: Vec<String>,
    anchors: Vec<String>,
}

fn parse(path: &Path) -> Page {
    let source = fs::read_to_string(path).expect("a page");
    let (mut page, mut text, mut language) = (Page::default(), String::new(), String::new());
    for event in Parser::new_ext(&source, Options::ENABLE_TABLES) {
        match event {
            Event::Text(part) | Event::Code(part) => text.push_str(&part),
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                page.links.push(dest_url.into_string());
            }
            Event::Start(Tag::Heading { .. }) => text.clear(),
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(name))) => {
                (language, text) = (name.into_string(), String::new());
            }
            Event::End(TagEnd::CodeBlock) => page.blocks.push((take(&mut language), text.clone())),
            Event::End(TagEnd::Heading(_)) => {
                // GitHub's rule, which numbers repeated headings.
                let mut slug = text.to_lowercase().replace(' ', "-");
                slug.retain(|c| c.is_alphanumeric() || "-_".contains(c));
                let numbered = (1..1000).map(|n| format!("{slug}-{n}"));
                let mut names = std::iter::once(slug.clone()).chain(numbered);
                let free = names.find(|name| !page.anchors.contains(name));
                page.anchors.extend(free);
            }
            _ => {}
        }
    }
    page
}

/// All files below a directory, except hidden ones and build results.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a directory").flatten();
    entries
        .filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'))
        .filter(|entry| entry.file_name() != "target")
        .flat_map(|entry| match entry.path() {
            path if path.is_dir() => files(&path),
            path => path.canonicalize().into_iter().collect(),
        })
        .collect()
}

fn pages() -> BTreeMap<PathBuf, Page> {
    let mut paths = files(Path::new(ROOT));
    paths.retain(|path| path.extension().is_some_and(|end| end == "md"));
    paths.iter().map(|at| (at.clone(), parse(at))).collect()
}

/// Does what `cargo xtask up` does, on free ports. Returns what it prints.
async fn start_cluster(home: &Path) -> (Process, String) {
    let built = home.join("target/debug");
    fs::create_dir_all(&built).expect("a directory");
    std::os::unix::fs::symlink(binary(), built.join("holdfast")).expect("a link");
    let (output, log) = (home.join("dev.out"), home.join("dev.log"));
    let mut dev = Command::new(binary());
    dev.args("dev --nodes 3 --listen 127.0.0.1:0 --data-dir".split(' '))
        .arg(home.join(".local/state/holdfast/dev"))
        .stdout(File::create(&output).expect("a file"));
    let process = Process::start(dev, &log);
    let summary = until("the dev cluster", Duration::from_secs(60), || {
        let text = fs::read_to_string(&output).unwrap_or_default();
        let ended = text.contains("Ctrl-C").then_some(text);
        ready(ended.ok_or_else(|| fs::read_to_string(&log)))
    });
    (process, summary.await)
}

/// Runs the `sh` blocks of a page in one shell. A `text` block is an excerpt of the output of the
/// block before it, in which `…` stands for any text. Without curl, its blocks are left out.
async fn follow(name: &str, with_curl: bool) {
    let home = tempfile::tempdir().expect("a temporary directory");
    let (_cluster, summary) = start_cluster(home.path()).await;
    let mut script = "exec 2>&1; trap 'kill $(jobs -p) || true' EXIT\n".to_owned();
    let lines = summary.split_inclusive('\n');
    // The reader's shell is still set up for another cluster.
    script.push_str("export HOLDFAST_ADDR=: HOLDFAST_TOKEN=other VAULT_AGENT_ADDR=:\n");
    let is_pasted = |line: &&str| line.starts_with("  unset ") || line.starts_with("  export ");
    script.extend(lines.filter(is_pasted));
    let mut excerpts = Vec::new();
    let mut is_left_out = false;
    for (language, text) in parse(&Path::new(ROOT).join(name)).blocks {
        if language == "sh" {
            is_left_out = !with_curl && text.starts_with("curl ");
        }
        let is_xtask = |line: &str| XTASK.contains(&line.split('#').next().unwrap_or(line).trim());
        match language.as_str() {
            _ if is_left_out => {}
            "sh" if text.lines().all(is_xtask) => {}
            // It needs two terminals and over a minute. `dev` and `gamedays` test both commands.
            "sh" if text.starts_with("holdfast dev --regions") => {}
            "sh" => {
                script.push_str(&format!("echo NEXT-BLOCK\n{text}"));
                excerpts.push(String::new());
            }
            "text" => *excerpts.last_mut().expect("a command before its output") = text,
            // It must be part of the SDK's README, which a doctest compiles.
            "rust" => {
                let compiled = include_str!("../../crates/holdfast-client/README.md");
                assert!(compiled.replace("\n    ", "\n").contains(&text), "{name}: {text}");
            }
            _ => panic!("{name} has a block that this test cannot check: {text}"),
        }
    }
    assert!(excerpts.iter().any(|text| !text.is_empty()), "{name}");
    let run = Command::new("timeout")
        .args(["120", "bash", "-e", "-o", "pipefail", "-c", &script])
        .env_clear()
        .env("HOME", home.path())
        .env("PATH", std::env::var_os("PATH").expect("PATH"))
        .env("TMPDIR", home.path())
        .current_dir(home.path())
        .output()
        .expect("bash must start");
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let output = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success(), "{name}: {}\n{output}", run.status);
    let outputs: Vec<_> = output.split("NEXT-BLOCK").skip(1).map(words).collect();
    assert_eq!(outputs.len(), excerpts.len(), "{output}");
    for (output, excerpt) in outputs.iter().zip(excerpts) {
        let mut rest = output.as_str();
        for part in excerpt.split('…').map(words) {
            let found = rest.split_once(&part);
            (_, rest) = found.unwrap_or_else(|| panic!("{name}: no {part:?} in {output:?}"));
        }
    }
}

#[tokio::test]
async fn tutorials_work_as_written() {
    follow("README.md", false).await;
    follow("docs/getting-started.md", false).await;
}

#[tokio::test]
async fn tutorial_works_with_its_curl_commands() {
    if holdfast_tests::are_installed(&["/usr/bin/curl"]) {
        follow("docs/getting-started.md", true).await;
    }
}

#[test]
fn links_resolve_and_contents_list_every_page() {
    let (root, pages) = (Path::new(ROOT).canonicalize().expect("the root"), pages());
    // Each link with the file that contains it, and the directory that it is relative to.
    let mut links = Vec::new();
    for (path, page) in &pages {
        let dir = path.parent().expect("a directory");
        let relative = page.links.iter().filter(|link| !link.contains(':'));
        links.extend(relative.map(|link| (path.clone(), dir, link.clone())));
    }
    for path in files(&root) {
        let is_rust = path.extension().is_some_and(|end| end == "rs");
        if is_rust || path.starts_with(root.join("cluster-config")) {
            let text = fs::read_to_string(&path).expect("a text file");
            let words = text.split(|c: char| !c.is_alphanumeric() && !"/._-#".contains(c));
            let mentions = words.filter_map(|word| word.get(word.find("docs/")?..));
            for link in mentions.filter(|word| word.contains(".md")) {
                links.push((path.clone(), &root, link.trim_end_matches('.').to_owned()));
            }
        }
    }
    let (mut broken, mut linked) = (Vec::new(), Vec::new());
    for (from, dir, link) in links {
        let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
        let to = file.is_empty().then(|| from.clone());
        let has_anchor = |page: &Page| page.anchors.iter().any(|name| name == anchor);
        match to.unwrap_or_else(|| dir.join(file)).canonicalize() {
            Ok(to) if anchor.is_empty() || pages.get(&to).is_some_and(has_anchor) => {
                linked.push((from, to));
            }
            _ => broken.push(format!("{}: {link}", from.display())),
        }
    }
    let (docs, api) = (root.join("docs"), root.join("docs/reference/api"));
    for path in pages.keys().filter(|path| path.starts_with(&docs)) {
        let contents =
            if path.starts_with(&api) { api.with_extension("md") } else { docs.join("README.md") };
        if *path != contents && !linked.contains(&(contents, path.clone())) {
            broken.push(format!("{}: not in the contents", path.display()));
        }
    }
    assert!(!linked.is_empty() && broken.is_empty(), "{broken:#?}");
}

#[test]
fn commands_and_flags_exist() {
    let blocks = pages().into_values().flat_map(|page| page.blocks);
    let scripts = blocks.filter_map(|(language, text)| (language == "sh").then_some(text));
    let script = scripts.collect::<String>().replace("\\\n", " ");
    let mut helps = BTreeMap::new();
    for line in script.split(['\n', '|', ';', '&', '(', ')']) {
        let arguments = line.trim().trim_start_matches("sudo -u holdfast ");
        let words = arguments.strip_prefix("holdfast ").unwrap_or_default();
        let (mut command, mut previous) = (Vec::new(), "");
        for word in words.split(' ').take_while(|w| !["--", "#"].contains(w)) {
            let help = helps.entry(command.clone()).or_insert_with(|| {
                let run = Command::new(binary()).args(&command).arg("--help").output();
                String::from_utf8(run.expect("holdfast must start").stdout).expect("text")
            });
            if word.starts_with("--") {
                let mut flags = help.split(|c: char| !c.is_alphanumeric() && c != '-');
                let exists = flags.any(|flag| word.split('=').next() == Some(flag));
                assert!(exists, "unknown flag {word} in: {line}");
            } else if !word.is_empty() && word.chars().all(|c| c.is_lowercase() || c == '-') {
                let is_command = help.contains("COMMAND") && help.contains(&format!("\n  {word} "));
                let usage = help.lines().find(|text| text.starts_with("Usage:"));
                let needs_command = usage.expect("a usage line").ends_with("<COMMAND>");
                let is_argument = previous.starts_with("--") || !needs_command;
                assert!(is_command || is_argument, "no command {word} in: {line}");
                command.extend(is_command.then_some(word));
            }
            previous = word;
        }
    }
    assert!(helps.len() > 1, "no command was checked");
}
