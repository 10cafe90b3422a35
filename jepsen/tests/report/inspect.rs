use std::fs;

use clap::Parser;
use quorate_jepsen::inspect::InspectCommand;

use crate::script::history;

#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    inspect: InspectCommand,
}

/// Runs a command on the history scripted in `text` and returns the exit code. `FILE` is replaced
/// with the path of the history.
fn status(text: &str, command: &str) -> u8 {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("history.jsonl");
    let entries = history(text);
    let lines = entries.iter().map(|entry| serde_json::to_string(entry).unwrap() + "\n");
    fs::write(&file, lines.collect::<String>()).unwrap();
    let words = command.split(' ').map(|word| match word {
        "FILE" => file.display().to_string(),
        word => word.replace("OUT", &directory.path().display().to_string()),
    });
    let line = CommandLine::try_parse_from(std::iter::once("test".to_owned()).chain(words));
    let status = line.unwrap().inspect.run();
    for word in command.split(' ').filter(|word| word.starts_with("OUT")) {
        let made = word.replace("OUT", &directory.path().display().to_string());
        assert!(fs::exists(made).unwrap(), "{word}");
    }
    status
}

const VALID: &str = "1 write k 1\n1 ok\n2 read k\n2 ok 1";
const STALE: &str = "1 write k 1\n1 ok\n1 write k 2\n1 ok\n2 read k\n2 ok 1";
const NO_READS: &str = "1 write k 1\n1 ok";

#[test]
fn exit_code_reflects_the_finding() {
    for command in ["check FILE --workload register", "report FILE --html OUT/page.html"] {
        assert_eq!(status(VALID, command), 0, "{command}");
        assert_eq!(status(STALE, command), 1, "{command}");
        assert_eq!(status(NO_READS, command), 2, "{command}");
    }
}

#[test]
fn options_select_the_guarantee() {
    let finals = "\nnemesis final-reads {\"phase\":\"begin\"}\n3 read k\n3 ok 2";
    let stale = format!("{STALE}{finals}");

    assert_eq!(status(&stale, "check FILE --workload lww --skew-ms 0"), 0);
    assert_eq!(status(&stale, "check FILE --workload register"), 1);
    assert_eq!(status(&stale, "check FILE --promise eventual"), 0);
    assert_eq!(status(VALID, "check FILE --promise strong"), 0);
}

#[test]
fn unreadable_history_is_inconclusive() {
    let line = CommandLine::try_parse_from(["test", "check", "/dev/null/none"]);

    assert_eq!(line.unwrap().inspect.run(), 2);
}

#[test]
fn export_writes_each_requested_format_and_requires_one() {
    let both = "export FILE --edn OUT/history.edn --porcupine OUT/logs";

    assert_eq!(status(VALID, both), 0);
    assert!(CommandLine::try_parse_from(["test", "export", "history.jsonl"]).is_err());
}
