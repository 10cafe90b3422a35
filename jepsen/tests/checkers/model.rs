//! A minimal model of a correct replicated store, with message delays and lost responses. It
//! generates valid histories for the checker tests.

use std::collections::{BTreeMap, BTreeSet};

use quorate_jepsen::content::mix;
use quorate_jepsen::history::{CONDITION, Entry, FINAL_READS, Kind, NEMESIS, Operation};
use serde_json::{Value, json};

/// A seeded random number generator.
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(mix(seed))
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = mix(self.0);
        usize::try_from(self.0 % bound.max(1) as u64).unwrap()
    }

    pub(crate) fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub(crate) fn pick<'t, T>(&mut self, from: &'t [T]) -> Option<&'t T> {
        let index = self.below(from.len());
        from.get(index)
    }
}

/// The workload of the model's clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    /// Writes, reads and deletes.
    Register,
    /// Writes, reads, deletes and compare-and-swaps.
    Cas,
    /// Key-value operations with causal contexts.
    Siblings,
    /// Additions to a set.
    Set,
    /// Additions to a counter.
    Counter,
    /// Keys that are put, deleted and listed.
    List,
}

#[derive(Clone)]
pub(crate) struct ModelConfig {
    pub(crate) load: Load,
    pub(crate) replicas: usize,
    /// Number of replicas that a read or write waits for.
    pub(crate) quorum: usize,
    pub(crate) clients: usize,
    pub(crate) keys: usize,
    pub(crate) calls: usize,
    /// The percentages of writes that are indeterminate (`unknown`) and that definitely fail
    /// (`failing`).
    pub(crate) unknown: usize,
    pub(crate) failing: usize,
    pub(crate) level: &'static str,
}

impl ModelConfig {
    /// Configures one replica, which makes every history linearizable.
    pub(crate) fn atomic(load: Load) -> Self {
        Self {
            load,
            replicas: 1,
            quorum: 1,
            clients: 5,
            keys: 3,
            calls: 120,
            unknown: 4,
            failing: 4,
            level: "strong",
        }
    }

    /// Configures three replicas with a quorum of two.
    pub(crate) fn majorities(load: Load) -> Self {
        Self { replicas: 3, quorum: 2, level: "strict", ..Self::atomic(load) }
    }

    /// Configures three replicas with a quorum of one, so the other replicas may lag.
    pub(crate) fn sloppy(load: Load) -> Self {
        Self { quorum: 1, level: "eventual", ..Self::majorities(load) }
    }
}

type Timestamp = (u64, usize);

/// A replica's state for one key. Each workload uses different fields.
#[derive(Clone, Default)]
struct Row {
    last: Option<(Timestamp, Option<u64>)>,
    values: BTreeMap<Timestamp, Option<u64>>,
    seen: BTreeSet<Timestamp>,
    elements: BTreeSet<u64>,
    sum: i64,
}

impl Row {
    fn merge(&mut self, other: &Self) {
        self.last = self.last.max(other.last);
        let stays = |dot: &Timestamp, there: &Self| {
            there.values.contains_key(dot) || !there.seen.contains(dot)
        };
        let mut values = self.values.clone();
        values.retain(|dot, _| stays(dot, other));
        values.extend(other.values.iter().filter(|(dot, _)| stays(dot, self)));
        self.values = values;
        self.seen.extend(&other.seen);
        self.elements.extend(&other.elements);
        // A counter has only one replica.
        self.sum = other.sum;
    }

    fn content(&self) -> Option<u64> {
        self.last.and_then(|(_, content)| content)
    }
}

enum Event {
    Begin {
        client: usize,
    },
    /// A write reaches its coordinator, which assigns a version.
    AssignVersion {
        call: usize,
    },
    /// A row reaches a replica, which acknowledges it.
    Merge {
        call: usize,
        key: String,
        replica: usize,
        row: Row,
    },
    /// A replica is read.
    ReadReplica {
        call: usize,
        replica: usize,
    },
    End {
        call: usize,
        kind: Kind,
    },
}

struct PendingCall {
    client: usize,
    operation: Operation,
    seen: BTreeSet<Timestamp>,
    responses: usize,
    found: BTreeMap<String, Row>,
    planned: PlannedOutcome,
    ended: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PlannedOutcome {
    Acknowledged,
    Unknown,
    Rejected,
    /// The precondition is not met.
    PreconditionFailed,
}

struct World {
    config: ModelConfig,
    rng: Rng,
    replicas: Vec<BTreeMap<String, Row>>,
    queue: BTreeMap<(u64, u64), Event>,
    queued: u64,
    now: u64,
    entries: Vec<Entry>,
    calls: Vec<PendingCall>,
    begun: usize,
    numbers: u64,
    processes: Vec<usize>,
    contexts: BTreeMap<String, BTreeSet<Timestamp>>,
    /// Contexts that each client may use, by key.
    client_contexts: BTreeMap<(usize, String), String>,
}

/// Generates a history from `config` and `seed`. The history ends with a read of every key through
/// every node.
pub(crate) fn history(config: &ModelConfig, seed: u64) -> Vec<Entry> {
    let mut world = World {
        config: config.clone(),
        rng: Rng::new(seed),
        replicas: vec![BTreeMap::new(); config.replicas],
        queue: BTreeMap::new(),
        queued: 0,
        now: 0,
        entries: Vec::new(),
        calls: Vec::new(),
        begun: 0,
        numbers: 0,
        processes: (0..config.clients).collect(),
        contexts: BTreeMap::new(),
        client_contexts: BTreeMap::new(),
    };
    for client in 0..config.clients {
        world.schedule(1, Event::Begin { client });
    }
    world.run();
    world.final_reads();
    world.entries
}

impl World {
    /// Schedules `event` within the next `most` time units.
    fn schedule(&mut self, most: usize, event: Event) {
        let after = 1 + self.rng.below(most) as u64;
        self.queued += 1;
        self.queue.insert((self.now + after, self.queued), event);
    }

    fn run(&mut self) {
        while let Some(((time, _), event)) = self.queue.pop_first() {
            self.now = time;
            match event {
                Event::Begin { client } => self.begin(client),
                Event::AssignVersion { call } => self.assign_version(call),
                Event::Merge { call, key, replica, row } => {
                    self.replicas[replica].entry(key).or_default().merge(&row);
                    self.count_response(call);
                }
                Event::ReadReplica { call, replica } => self.read_replica(call, replica),
                Event::End { call, kind } => self.end(call, kind),
            }
        }
    }

    fn record(&mut self, operation: &Operation, kind: Kind, error: Option<&str>) {
        let index = self.entries.len() as u64;
        // One time unit is a millisecond. Adding the index makes every time unique.
        let time = self.now * 1_000_000 + index;
        self.entries.push(operation.entry(index, time, kind, error.map(str::to_owned)));
    }

    fn begin(&mut self, client: usize) {
        if self.begun == self.config.calls {
            return;
        }
        self.begun += 1;
        let node = self.rng.below(self.config.replicas);
        let key = format!("k{}", self.rng.below(self.config.keys));
        let mut operation = Operation {
            process: self.processes[client].to_string(),
            key: Some(key.clone()),
            node: Some(node + 1),
            mode: Some(self.config.level.to_owned()),
            ..Operation::default()
        };
        (operation.f, operation.value) = self.choose();
        if operation.f == "list" {
            operation.key = Some("k".to_owned());
        }
        let changes = is_change(&operation);
        if self.config.load == Load::Siblings && changes && self.rng.chance(70) {
            operation.context = self.client_contexts.get(&(client, key.clone())).cloned();
        }
        let seen = operation.context.as_ref().map(|context| self.contexts[context].clone());
        let planned = match self.rng.below(100) {
            draw if changes && draw < self.config.unknown => PlannedOutcome::Unknown,
            draw if changes && draw < self.config.unknown + self.config.failing => {
                PlannedOutcome::Rejected
            }
            _ => PlannedOutcome::Acknowledged,
        };
        self.record(&operation, Kind::Invoke, None);
        let call = self.calls.len();
        self.calls.push(PendingCall {
            client,
            operation,
            seen: seen.unwrap_or_default(),
            responses: 0,
            found: BTreeMap::new(),
            planned,
            ended: false,
        });
        self.send(call, node);
    }

    fn send(&mut self, call: usize, node: usize) {
        let changes = is_change(&self.calls[call].operation);
        match self.calls[call].planned {
            PlannedOutcome::Rejected => {
                return self.schedule(20, Event::End { call, kind: Kind::Fail });
            }
            PlannedOutcome::Unknown => {
                self.schedule(40, Event::End { call, kind: Kind::Info });
                if self.rng.chance(40) {
                    return;
                }
            }
            PlannedOutcome::Acknowledged | PlannedOutcome::PreconditionFailed => {}
        }
        if changes {
            return self.schedule(10, Event::AssignVersion { call });
        }
        for step in 0..self.config.quorum {
            let replica = (node + step) % self.config.replicas;
            self.schedule(15, Event::ReadReplica { call, replica });
        }
    }

    fn choose(&mut self) -> (String, Value) {
        let draw = self.rng.below(100);
        let mut number = || {
            self.numbers += 1;
            self.numbers
        };
        let (f, value) = match (self.config.load, draw) {
            (Load::List, 0..30) => ("list", Value::Null),
            (Load::List, 30..60) => ("delete", Value::Null),
            (Load::List, _) => ("write", json!(number())),
            (Load::Set, 0..60) => ("add", json!(number())),
            (Load::Counter, 0..60) => ("add", json!(i64::try_from(draw % 7).unwrap() - 2)),
            (_, 50..) => ("read", Value::Null),
            (Load::Cas, 0..25) => {
                let old = self.rng.below(usize::try_from(self.numbers).unwrap() + 1) as u64;
                let old = (old > 0).then_some(old);
                self.numbers += 1;
                ("cas", json!([old, self.numbers]))
            }
            (_, 45..50) => ("delete", Value::Null),
            _ => ("write", json!(number())),
        };
        (f.to_owned(), value)
    }

    fn assign_version(&mut self, call: usize) {
        let running = &self.calls[call];
        let key = running.operation.key.clone().unwrap();
        let node = running.operation.node.unwrap() - 1;
        let timestamp = (self.now * 1_000 + call as u64, node);
        let value = running.operation.value.clone();
        let row = self.replicas[node].entry(key.clone()).or_default();
        match running.operation.f.as_str() {
            "write" | "delete" => {
                let content = value.as_u64();
                row.last = row.last.max(Some((timestamp, content)));
                if self.config.load == Load::Siblings {
                    let blind = running.operation.context.is_none();
                    let found = row.seen.clone();
                    let covers = if blind && content.is_none() { &found } else { &running.seen };
                    row.values.retain(|dot, _| !covers.contains(dot));
                    row.seen.extend(covers.iter().copied());
                    row.seen.insert(timestamp);
                    row.values.insert(timestamp, content);
                }
            }
            "cas" => {
                if value[0].as_u64() != row.content() {
                    if running.planned == PlannedOutcome::Acknowledged {
                        self.calls[call].planned = PlannedOutcome::PreconditionFailed;
                        self.schedule(10, Event::End { call, kind: Kind::Fail });
                    }
                    return;
                }
                row.last = Some((timestamp, value[1].as_u64()));
            }
            _ if self.config.load == Load::Counter => row.sum += value.as_i64().unwrap(),
            _ => row.elements.extend(value.as_u64()),
        }
        let row = row.clone();
        if self.config.load == Load::Siblings && self.rng.chance(50) {
            self.issue_context(call, &row);
        }
        self.count_response(call);
        // Some writes replicate slowly.
        let slow = if self.rng.chance(20) { 150 } else { 15 };
        for replica in (0..self.config.replicas).filter(|replica| *replica != node) {
            let lost = self.calls[call].planned == PlannedOutcome::Unknown && self.rng.chance(50);
            if !lost {
                let (key, row) = (key.clone(), row.clone());
                self.schedule(slow, Event::Merge { call, key, replica, row });
            }
        }
    }

    /// Gives the client a causal context for its write if the written value has no siblings.
    fn issue_context(&mut self, call: usize, row: &Row) {
        let running = &mut self.calls[call];
        if running.planned == PlannedOutcome::Acknowledged
            && row.values.len() == 1
            && running.operation.f == "write"
        {
            let context = format!("w{call}");
            self.contexts.insert(context.clone(), row.seen.clone());
            running.found.insert(context, Row::default());
        }
    }

    fn count_response(&mut self, call: usize) {
        let running = &mut self.calls[call];
        running.responses += 1;
        if running.responses == self.config.quorum
            && running.planned == PlannedOutcome::Acknowledged
        {
            self.schedule(10, Event::End { call, kind: Kind::Ok });
        }
    }

    fn read_replica(&mut self, call: usize, replica: usize) {
        let prefix = self.calls[call].operation.key.clone().unwrap();
        let is_list = self.calls[call].operation.f == "list";
        let rows: Vec<(String, Row)> = self.replicas[replica]
            .iter()
            .filter(|(key, _)| **key == prefix || is_list)
            .map(|(key, row)| (key.clone(), row.clone()))
            .collect();
        for (key, row) in rows {
            self.calls[call].found.entry(key).or_default().merge(&row);
        }
        self.count_response(call);
    }

    fn end(&mut self, call: usize, kind: Kind) {
        let client = self.calls[call].client;
        if std::mem::replace(&mut self.calls[call].ended, true) {
            return;
        }
        let mut operation = self.calls[call].operation.clone();
        operation.context = None;
        let error = match (kind, self.calls[call].planned) {
            (Kind::Fail, PlannedOutcome::PreconditionFailed) => {
                Some(format!("{CONDITION} not met"))
            }
            (Kind::Fail, _) => Some("refused".to_owned()),
            (Kind::Info, _) => Some("timed out".to_owned()),
            _ => None,
        };
        if kind == Kind::Ok {
            self.fill_response(call, client, &mut operation);
        }
        self.record(&operation, kind, error.as_deref());
        if kind == Kind::Info {
            self.processes[client] += self.config.clients;
        }
        self.schedule(10, Event::Begin { client });
    }

    fn fill_response(&mut self, call: usize, client: usize, operation: &mut Operation) {
        let running = &self.calls[call];
        let key = operation.key.clone().unwrap();
        let found = running.found.get(&key).cloned().unwrap_or_default();
        match (self.config.load, operation.f.as_str()) {
            (_, "list") => {
                let shown = running.found.iter().filter(|(_, row)| row.content().is_some());
                operation.value = shown.map(|(key, _)| key.clone()).collect();
            }
            (Load::Siblings, "read") => {
                operation.value = found.values.values().flatten().copied().collect();
                if !found.seen.is_empty() {
                    let context = format!("r{call}");
                    operation.context = Some(context.clone());
                    self.contexts.insert(context.clone(), found.seen);
                    self.client_contexts.insert((client, key), context);
                }
            }
            (Load::Siblings, "write") => {
                let context = format!("w{call}");
                if running.found.contains_key(&context) {
                    operation.context = Some(context.clone());
                    self.client_contexts.insert((client, key), context);
                }
            }
            (Load::Set, "read") => operation.value = found.elements.iter().copied().collect(),
            (Load::Counter, "read") => operation.value = json!(found.sum),
            (_, "read") => operation.value = json!(found.content()),
            _ => {}
        }
    }

    fn final_reads(&mut self) {
        let mut all: BTreeMap<String, Row> = BTreeMap::new();
        for (key, row) in self.replicas.iter().flatten() {
            all.entry(key.clone()).or_default().merge(row);
        }
        self.replicas.fill(all);
        let mark = Operation {
            process: NEMESIS.to_owned(),
            f: FINAL_READS.to_owned(),
            value: json!({"phase": "begin"}),
            ..Operation::default()
        };
        self.record(&mark, Kind::Info, None);
        let list = self.config.load == Load::List;
        let keys: Vec<String> = (0..self.config.keys).map(|key| format!("k{key}")).collect();
        for node in 0..self.config.replicas {
            for key in &keys {
                self.read_one("read", key, node);
            }
            if list {
                self.read_one("list", "k", node);
            }
        }
    }

    fn read_one(&mut self, f: &str, key: &str, node: usize) {
        let operation = Operation {
            process: "audit".to_owned(),
            f: f.to_owned(),
            key: Some(key.to_owned()),
            node: Some(node + 1),
            mode: Some(self.config.level.to_owned()),
            ..Operation::default()
        };
        self.now += 1;
        self.record(&operation, Kind::Invoke, None);
        let call = self.calls.len();
        self.calls.push(PendingCall {
            client: 0,
            operation,
            seen: BTreeSet::new(),
            responses: 0,
            found: BTreeMap::new(),
            planned: PlannedOutcome::Acknowledged,
            ended: false,
        });
        for replica in 0..self.config.quorum {
            self.read_replica(call, replica);
        }
        self.now += 1;
        let mut operation = self.calls[call].operation.clone();
        self.fill_response(call, 0, &mut operation);
        self.record(&operation, Kind::Ok, None);
        self.queue.clear();
    }
}

fn is_change(operation: &Operation) -> bool {
    !matches!(operation.f.as_str(), "read" | "list")
}
