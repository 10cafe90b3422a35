//! The report directory. It holds the history and the HTML report of each run, and an index page.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::markup::Escaped;
use super::page::{class, opening, page};
use super::{Report, mark, write};
use crate::checker::{Finding, Verdict};
use crate::history::Entry;

/// A directory of reports.
#[derive(Clone, Debug)]
pub struct Shelf {
    folder: PathBuf,
}

/// One row of the index page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The name of the run.
    pub name: String,
    /// A short description of the outcome.
    pub outcome: String,
    /// The finding that corresponds to the outcome.
    pub finding: Finding,
    /// The file name stem of the run, or `None` if the run has no files.
    pub stem: Option<String>,
}

impl Shelf {
    /// Opens the report directory, and creates it if necessary.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be created.
    pub fn open(folder: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(folder)
            .with_context(|| format!("cannot create directory {}", folder.display()))?;
        Ok(Self { folder: folder.to_owned() })
    }

    /// Returns the path of the history file for `stem`.
    #[must_use]
    pub fn history(&self, stem: &str) -> PathBuf {
        self.folder.join(format!("{stem}.jsonl"))
    }

    /// Writes the HTML report of a run next to its history and returns its path.
    ///
    /// # Errors
    /// Returns an error if the history is malformed or the report cannot be written.
    pub fn keep(
        &self,
        stem: &str,
        promised: &str,
        entries: &[Entry],
        verdicts: Vec<Verdict>,
    ) -> anyhow::Result<PathBuf> {
        let mut report = Report::of(stem, entries, verdicts)?;
        report.promised = promised.to_owned();
        let path = self.folder.join(format!("{stem}.html"));
        write(&path, &page(&report))?;
        Ok(path)
    }

    /// Writes the index page and returns its path.
    ///
    /// # Errors
    /// Returns an error if the page cannot be written.
    pub fn list(&self, title: &str, items: &[Item]) -> anyhow::Result<PathBuf> {
        let path = self.folder.join("index.html");
        write(&path, &index(title, items))?;
        Ok(path)
    }
}

fn index(title: &str, items: &[Item]) -> String {
    let heading = Escaped(title);
    let mut text = opening(title);
    text.push_str(&format!(
        "<h1>{heading}</h1>\n<table>\n<thead><tr><th>run</th><th>verdict</th><th>history</th></tr>\
         </thead>\n<tbody>\n"
    ));
    for Item { name, outcome, finding, stem } in items {
        let (name, outcome) = (Escaped(name), Escaped(outcome));
        let (run, history) = match stem {
            None => (name.to_string(), String::new()),
            Some(stem) => {
                let stem = Escaped(stem);
                let page = format!("<a href=\"{stem}.html\">{name}</a>");
                (page, format!("<a href=\"{stem}.jsonl\">JSON lines</a>"))
            }
        };
        let (class, mark) = (class(*finding), mark(*finding));
        text.push_str(&format!(
            "<tr><td>{run}</td><td><span class=\"finding {class}\">{mark}</span> {outcome}</td>\
             <td>{history}</td></tr>\n"
        ));
    }
    text.push_str("</tbody>\n</table>\n</main>\n</body>\n</html>\n");
    text
}

#[cfg(test)]
mod tests {
    use super::{Item, Shelf};
    use crate::checker::Finding;

    #[test]
    fn the_list_leads_to_each_page_and_shows_foreign_words_as_words() {
        let folder = tempfile::tempdir().unwrap();
        let shelf = Shelf::open(&folder.path().join("new")).unwrap();
        let item = |name: &str, stem: Option<&str>, finding| Item {
            name: name.to_owned(),
            outcome: "test outcome".to_owned(),
            finding,
            stem: stem.map(str::to_owned),
        };

        let path = shelf
            .list(
                "runs",
                &[
                    item("set <p>", Some("set-p-1"), Finding::Violated),
                    item("lww x", None, Finding::Unknown),
                ],
            )
            .unwrap();

        let text = std::fs::read_to_string(path).unwrap();
        assert!(text.contains("<a href=\"set-p-1.html\">set &lt;p&gt;</a>"), "{text}");
        assert!(text.contains("<td>lww x</td>"), "{text}");
        assert!(text.contains("finding violated"), "{text}");
    }
}
