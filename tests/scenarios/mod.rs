//! The fault scenarios. [`Run`](crate::harness::run::Run) does the checks. The number in a test's name is
//! that of the scenario. They use RocksDB, because the simulations in `bad_days` cover the memory store. Only kills and
//! power cuts run with both. With RocksDB, a `Run` has a closed cluster.
//!
//! ```text
//! processes    1 kill the leader; 2 pause the leader
//! partitions   3 isolate the leader; 4 one-way cuts
//! latency      5 slow links and connections that break within a frame
//! disks        6 power cuts; 9 full disks
//! failpoints   8 a sync of the log fails; 14 kills at failpoints
//! damage       10 damaged files of a stopped member
//! members      12 kills during a change; wiped and copied members
//! clocks       13 a clock is changed
//! overload     15 a flood of requests and connections
//! history      16 past lists and events through kills, partitions and snapshots
//! queues       17 numbers move between lists, while members are killed and paused
//! large_changes   18 kills, restarts and snapshots during a large delete and a large undo
//! etcd         19 registers and mirrors over gRPC, while members are killed, paused and isolated
//! groups       20 a consumer group delivers each item, while members and consumers die
//! churn        21 random changes of the members, with kills in between
//! ```
//!
//! `bad_days` draws faults and conditions at random, in a simulation.

#[cfg(feature = "simulation")]
mod bad_days;
mod broken;
mod churn;
mod clocks;
mod damage;
mod disks;
mod etcd;
pub(crate) mod failpoints;
mod groups;
mod history;
mod large_changes;
mod latency;
mod members;
mod overload;
mod partitions;
mod processes;
mod queues;
mod soak;
