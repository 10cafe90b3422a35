//! Former names of exported items, so that programs written against earlier releases still compile.
//!
//! Each module here is named after the module that glob-exports it. These exports are hidden from
//! the documentation. Code in this repository uses the current names. When you rename an exported
//! item, add its former name here.

pub(crate) mod root {
    pub use crate::{io_counters as work, mounts as bays};
}

pub(crate) mod cluster {
    pub use crate::cluster::{PowerMode as Mains, StartCallback as Started};
}

pub(crate) mod coverage {
    pub use crate::coverage::ArmedCrash as Armed;
}

pub(crate) mod faults {
    pub use crate::faults::{
        DESTRUCTIVE as RUIN, FaultMix as Mix, FaultTarget as Machines, MULTI_DISK as BAYS,
        isolate_nodes as cut_off, run_schedule as carry_out,
    };
}

pub(crate) mod gossip {
    pub use crate::gossip::GossipNetwork as GossipField;
}

pub(crate) mod io_counters {
    pub use crate::io_counters::IoCounters as Work;
}

pub(crate) mod mounts {
    pub use crate::mounts::SimMounts as Bays;
}

pub(crate) mod mutations {
    pub use crate::mutations::{Detector as Finder, SeedRange as Search, evaluate as judge};
}

pub(crate) mod scenario {
    pub use crate::scenario::{phases as stage, tombstones as graves};
}

pub(crate) mod scenario_buckets {
    pub use crate::scenario::buckets::generate_plan as draw;
}

pub(crate) mod scenario_members {
    pub use crate::scenario::members::{
        generate_erasure_plan as draw_coded, generate_plan as draw,
        generate_successors_plan as draw_successors,
    };
}

pub(crate) mod scenario_objects {
    pub use crate::scenario::objects::{
        generate_erasure_plan as draw_coded, generate_multi_disk_plan as draw_disks,
        generate_plan as draw,
    };
}

pub(crate) mod scenario_phases {
    pub use crate::scenario::phases::{
        Findings as Found, Phase as Stage, SharedPhase as Curtain, bootstrap as found,
        bootstrap_with as found_with, create_cluster as cluster_of, create_world as world_of,
        finish_membership_changes as end_changes, inject_faults as suffer,
    };
}

pub(crate) mod scenario_register {
    pub use crate::scenario::register::generate_plan as draw;
}

pub(crate) mod scenario_set {
    pub use crate::scenario::set::generate_plan as draw;
}

pub(crate) mod scenario_sloppy {
    pub use crate::scenario::sloppy::generate_plan as draw;
}

pub(crate) mod scenario_strong {
    pub use crate::scenario::strong::generate_plan as draw;
}

pub(crate) mod scenario_strong_values {
    pub use crate::scenario::strong::values::generate_plan as draw;
}

pub(crate) mod scenario_tombstones {
    pub use crate::scenario::tombstones::generate_plan as draw;
}
