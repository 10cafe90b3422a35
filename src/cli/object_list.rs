//! The `quorate object list` command, which lists degraded, unreadable and lost objects.

use clap::Args;

use quorate_admin::admin_api::{ListedObject, ObjectList, ObjectListQuery, ObjectPart, endpoints};
use quorate_base::types::counted;
use quorate_blob::Availability;
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::{Table, or_dash};

#[derive(Args, Debug)]
#[group(id = "state", required = true, multiple = false)]
struct StateArgs {
    /// List objects that are missing a replica or fragment, including unreadable and lost objects
    #[arg(long)]
    degraded: bool,
    /// List objects that cannot be read right now, including lost objects
    #[arg(long)]
    unreadable: bool,
    /// List objects that would be unreadable even if every down node came back
    #[arg(long)]
    lost: bool,
}

#[derive(Args, Debug)]
pub(super) struct ListArgs {
    #[command(flatten)]
    state: StateArgs,
    /// Examine only this bucket [default: all buckets]
    #[arg(long, value_name = "NAME")]
    bucket: Option<String>,
    /// Stop after listing this many objects [default: no limit]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

impl StateArgs {
    const fn availability(&self) -> Availability {
        match (self.degraded, self.unreadable, self.lost) {
            (_, _, true) => Availability::Lost,
            (_, true, _) => Availability::Unreadable,
            _ => Availability::Degraded,
        }
    }
}

/// Runs `quorate object list`. The exit code is 3 if some shards could not be examined.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    args: ListArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let state = args.state.availability();
    let mut query = ObjectListQuery { state, bucket: args.bucket, cursor: None };
    let limit = args.limit.map_or(usize::MAX, |limit| limit as usize);
    let mut all = admin.call(endpoints::OBJECTS_AT_RISK, [], &query).await?;
    while let Some(cursor) = all.next.as_ref().filter(|_| all.objects.len() < limit) {
        query.cursor = Some(cursor.clone());
        let page = admin.call(endpoints::OBJECTS_AT_RISK, [], &query).await?;
        all.objects.extend(page.objects);
        all.examined += page.examined;
        all.unreadable_omitted += page.unreadable_omitted;
        all.unreadable_entries = page.unreadable_entries;
        all.skipped.extend(page.skipped);
        all.next = page.next;
    }
    let is_truncated = all.next.take().is_some() || all.objects.len() > limit;
    all.objects.truncate(limit);
    let exit = if all.skipped.is_empty() { Exit::Ok } else { Exit::Warn };
    let footer = if is_truncated { "The listing stopped at --limit.\n" } else { "" };
    Ok(Report::formatted(output, &all, |all| render(all, state_name(state)) + footer)?.exit(exit))
}

fn render(list: &ObjectList, state: &str) -> String {
    let examined = counted(list.examined, "object");
    let mut text = if list.objects.is_empty() {
        format!("No {state} objects were found among {examined}.\n")
    } else {
        let mut table = Table::new(&["State", "Available", ">Bytes", "Version", "Bucket", "Key"]);
        list.objects.iter().for_each(|object| table.row(row(object)));
        format!("{}\nListed {} of {examined}.\n", table.render(), list.objects.len())
    };
    if list.unreadable_omitted > 0 {
        text.push_str(&format!(
            "Nodes or disks that are down or were replaced may still hold the data of {}. For a list, run: \
             quorate object list --unreadable\n",
            counted(list.unreadable_omitted, "unreadable object")
        ));
    }
    for (bucket, entries) in &list.unreadable_entries {
        text.push_str(&format!("Unreadable key-value entries in {bucket}: {entries}\n"));
    }
    for skipped in &list.skipped {
        let (shard, bucket, reason) = (skipped.shard, &skipped.bucket, &skipped.reason);
        text.push_str(&format!("Index shard {shard} of {bucket} was not examined: {reason}\n"));
    }
    text
}

const fn state_name(state: Availability) -> &'static str {
    match state {
        Availability::Complete => "complete",
        Availability::Degraded => "degraded",
        Availability::Unreadable => "unreadable",
        Availability::Lost => "lost",
    }
}

fn row(object: &ListedObject) -> [String; 6] {
    let state = state_name(object.state);
    let part = match object.part {
        ObjectPart::Metadata => "metadata replicas",
        ObjectPart::Replicas => "replicas",
        ObjectPart::Fragments => "fragments",
    };
    [
        state.to_owned(),
        format!("{} of {} {part}", object.available, object.wanted),
        object.size.to_string(),
        or_dash(object.version_id.clone()),
        object.bucket.clone(),
        object.key.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::{Availability, ListedObject, ObjectList, ObjectPart, render};

    #[test]
    fn buckets_with_unreadable_entries_are_named() {
        let unreadable_entries = [("leases".to_owned(), 7)].into();

        let output =
            render(&ObjectList { unreadable_entries, ..ObjectList::default() }, "unreadable");

        assert!(output.ends_with("Unreadable key-value entries in leases: 7\n"), "{output}");
    }

    #[test]
    fn a_key_cannot_add_lines_or_escape_sequences_to_the_table() {
        let object = ListedObject {
            bucket: "photos".to_owned(),
            key: "größe\n\u{1b}[2J".to_owned(),
            version_id: None,
            size: 7,
            state: Availability::Lost,
            part: ObjectPart::Fragments,
            available: 3,
            wanted: 6,
        };
        let list = ObjectList { objects: vec![object], examined: 1, ..ObjectList::default() };

        let output = render(&list, "lost");

        let lines: Vec<&str> = output.lines().collect();
        assert_eq!(lines[1], r"lost   3 of 6 fragments      7  -        photos  größe\n\u{1b}[2J");
        assert_eq!(lines[3], "Listed 1 of 1 object.");
    }
}
