//! The report directory. It holds the history and the HTML report of each run, and an index page.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::markup::Escaped;
use super::page::{class, opening, page};
use super::{Report, finding_badge, write};
use crate::checker::{Finding, Verdict};
use crate::history::Entry;

/// A directory of reports.
#[derive(Clone, Debug)]
pub struct ReportDirectory {
    directory: PathBuf,
}

/// One row of the index page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexEntry {
    /// The name of the run.
    pub name: String,
    /// A short description of the outcome.
    pub outcome: String,
    /// The finding that corresponds to the outcome.
    pub finding: Finding,
    /// The file name stem of the run, or `None` if the run has no files.
    pub stem: Option<String>,
}

impl ReportDirectory {
    /// Opens the report directory, and creates it if necessary.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be created.
    pub fn open(directory: &Path) -> anyhow::Result<Self> {
        fs::create_dir_all(directory)
            .with_context(|| format!("cannot create directory {}", directory.display()))?;
        Ok(Self { directory: directory.to_owned() })
    }

    /// Returns the path of the history file for `stem`.
    #[must_use]
    pub fn history(&self, stem: &str) -> PathBuf {
        self.directory.join(format!("{stem}.jsonl"))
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
        let path = self.directory.join(format!("{stem}.html"));
        write(&path, &page(&report))?;
        Ok(path)
    }

    /// Writes the index page and returns its path.
    ///
    /// # Errors
    /// Returns an error if the page cannot be written.
    pub fn list(&self, title: &str, items: &[IndexEntry]) -> anyhow::Result<PathBuf> {
        let path = self.directory.join("index.html");
        write(&path, &index(title, items))?;
        Ok(path)
    }
}

fn index(title: &str, items: &[IndexEntry]) -> String {
    let heading = Escaped(title);
    let mut text = opening(title);
    text.push_str(&format!(
        "<h1>{heading}</h1>\n<table>\n<thead><tr><th>run</th><th>verdict</th><th>history</th></tr>\
         </thead>\n<tbody>\n"
    ));
    for IndexEntry { name, outcome, finding, stem } in items {
        let (name, outcome) = (Escaped(name), Escaped(outcome));
        let (run, history) = match stem {
            None => (name.to_string(), String::new()),
            Some(stem) => {
                let stem = Escaped(stem);
                let page = format!("<a href=\"{stem}.html\">{name}</a>");
                (page, format!("<a href=\"{stem}.jsonl\">JSON lines</a>"))
            }
        };
        let (class, mark) = (class(*finding), finding_badge(*finding));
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
    use super::{IndexEntry, ReportDirectory};
    use crate::checker::Finding;

    #[test]
    fn index_links_to_each_report_and_escapes_names() {
        let directory = tempfile::tempdir().unwrap();
        let reports = ReportDirectory::open(&directory.path().join("new")).unwrap();
        let item = |name: &str, stem: Option<&str>, finding| IndexEntry {
            name: name.to_owned(),
            outcome: "test outcome".to_owned(),
            finding,
            stem: stem.map(str::to_owned),
        };

        let path = reports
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
