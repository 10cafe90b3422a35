//! Former names of exported items, so that programs written against earlier releases still compile.
//!
//! Each module here is named after the module that glob-exports it. These exports are hidden from
//! the documentation. Code in this repository uses the current names. When you rename an exported
//! item, add its former name here.

pub(crate) mod root {
    pub use crate::{node_location as place, run_directory as folder, testbed as arena};
}

pub(crate) mod checker_progress {
    pub use crate::checker::progress::FaultInterval as Fault;
}

pub(crate) mod checker_register {
    pub use crate::checker::register::{Access as Told, RegisterHistory as Past};
}

pub(crate) mod checker_regular {
    pub use crate::checker::regular::StalePolicy as Stale;
}

pub(crate) mod checker_search {
    pub use crate::checker::search::{
        SearchOutcome as Found, SearchResult as Searched, first_violation as first_without,
    };
}

pub(crate) mod checker_suite {
    pub use crate::checker::suite::{Guarantee as Promise, Requirements as Demands};
}

pub(crate) mod checker_witness {
    pub use crate::checker::witness::{Witness as Kept, minimize as shorten};
}

pub(crate) mod client_kv {
    pub use crate::client::kv::WriteResponse as Told;
}

pub(crate) mod content {
    pub use crate::content::{BodySizes as Sizes, WriteSpec as Written};
}

pub(crate) mod growth {
    pub use crate::growth::{GrowthConfig as Order, GrowthResult as Grown, Preload as Stock};
}

pub(crate) mod inspect {
    pub use crate::inspect::{CheckArgs as Subject, InspectCommand as Inspect};
}

pub(crate) mod load {
    pub use crate::load::{ClientHandle as Running, FailurePolicy as Tolerance};
}

pub(crate) mod matrix {
    pub use crate::matrix::{all_passed as all_held, supported_mix as possible};
}

pub(crate) mod negative {
    pub use crate::negative::{NegativeResult as Shown, run_control as show};
}

pub(crate) mod nemesis {
    pub use crate::nemesis::{NemesisResult as Done, summarize as tell};
}

pub(crate) mod node_location {
    pub use crate::node_location::NodeLocation as Place;
}

pub(crate) mod operator {
    pub use crate::operator::{
        all_members as who_is_member, node_name as name_of, remaining_members as who_stays,
    };
}

pub(crate) mod report {
    pub use crate::report::{
        directory as shelf, fault_summary as strike, finding_badge as mark, finding_label as word,
    };
}

pub(crate) mod report_directory {
    pub use crate::report::directory::{IndexEntry as Item, ReportDirectory as Shelf};
}

pub(crate) mod report_errors {
    pub use crate::report::errors::{ErrorGroup as Mishap, group_errors as mishaps};
}

pub(crate) mod report_fault_summary {
    pub use crate::report::fault_summary::{
        EffectStatus as Took, FaultSummary as Strike, format_nodes as listed,
    };
}

pub(crate) mod report_quantiles {
    pub use crate::report::quantiles::format_duration as told;
}

pub(crate) mod report_series {
    pub use crate::report::series::served_latency as served_after;
}

pub(crate) mod run {
    pub use crate::run::{
        RunConfig as Order, RunResult as Ran, workload_requirements as demands_of,
    };
}

pub(crate) mod run_directory {
    pub use crate::run_directory::{RunDirectory as Folder, remove_abandoned as sweep};
}

pub(crate) mod split_sides {
    pub use crate::split_sides::ConflictPolicy as Conflicts;
}

pub(crate) mod testbed {
    pub use crate::testbed::{
        ClockSource as Clocks, LinkQuality as Quality, PacketStats as Figures, Testbed as Arena,
        TestbedConfig as Plan, await_convergence as settle, faketime_library as library,
    };
}

pub(crate) mod testbed_sandbox {
    pub use crate::testbed::sandbox::prepare as furnish;
}

pub(crate) mod workload {
    pub use crate::workload::{
        Completion as Ended, RequestCounts as Tally, Target as Where, Worker as Hand,
        WorkloadContext as Ground,
    };
}
