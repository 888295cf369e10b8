use std::time::Duration;

use bytes::Bytes;
use common::{
    protocol::{ControlRequest, Run},
    types::{
        AddMemberRequest, ChangeSchedule, Comparison, Delete, DeletePrefix, Edit, Grant, Lifetime,
        Put, ScheduleChange, Touch, Txn, ValueChange,
    },
};
use raftnoded_state::state_machine::cost::estimate::DataUse;

use super::*;

const BOUNDS: Bounds = Bounds {
    max_value_bytes: 1 << 20,
    max_connections: 1,
    max_in_flight: 1,
    scale: raftnoded_base::limits::Scale::SMALL,
};

fn edit(key: &'static str, change: ValueChange) -> Step {
    Step::Edit(Edit {
        namespace: "n".to_owned(),
        key: key.into(),
        change,
    })
}

fn overwrite(offset: u64) -> Step {
    let bytes = "x".into();
    edit("a", ValueChange::Overwrite { offset, bytes })
}

fn run(steps: Vec<Step>) -> Command {
    Command::Run(Run {
        steps,
        ..Run::default()
    })
}

#[test]
fn a_small_command_can_create_large_values() {
    let mebibytes = |count, offset| {
        let (cost, _) = cost_of(&run(vec![overwrite(offset); count]));
        cost.growth.map(|size| size >> 20)
    };
    assert_eq!(mebibytes(2, 1 << 20), Some(2));
    assert_eq!(mebibytes(1000, 1 << 20), Some(32));
    assert_eq!(mebibytes(2, u64::MAX), Some(32));
}

#[test]
fn reads_and_removals_add_nothing() {
    let mut steps = vec![
        Step::Get(Get::new("n", "a")),
        edit("a", ValueChange::RemoveFields(vec!["f".into()])),
    ];
    assert!(!adds_data(&run(steps.clone())));
    steps.push(edit("a", ValueChange::Append("".into())));
    assert!(adds_data(&run(steps)));
}

#[test]
fn only_a_step_may_expire_a_key_at_once() {
    let touch = Touch {
        namespace: "n".to_owned(),
        key: "a".into(),
        lifetime: Lifetime::Ttl(Duration::ZERO),
        ..Touch::default()
    };
    assert!(touch.limits(&BOUNDS).is_err());
    let command = run(vec![Step::Touch(touch)]);
    assert!(of_command(&command).limits(&BOUNDS).is_ok());
    assert!(!adds_data(&command));
}

#[test]
fn a_run_has_the_cost_of_its_steps() {
    let (a, b) = (Bytes::from("a"), Bytes::from("b"));
    let mut delete = Delete::new("n", vec![a.clone(), b.clone()]);
    delete.previous = true;
    let put = Step::Put(Put::new("n", "c", "v"));
    let command = run(vec![overwrite(7), Step::Delete(delete), put]);
    let expected = [DataUse::Returns("n", &a), DataUse::Returns("n", &b)];
    assert_eq!(uses_of(&command), expected);
    let (cost, uses) = cost_of(&command);
    assert_eq!((cost.parts, uses.returned), (5, 2));
}

#[test]
fn a_run_is_rehearsed_only_if_its_steps_belong_together() {
    let shape = |steps, all_or_none| {
        let run = Run {
            steps: vec![overwrite(0); steps],
            all_or_none,
            ..Run::default()
        };
        run.shape()
    };
    assert_eq!(shape(1, false), Shape::Run { is_whole: true });
    assert_eq!(shape(2, true), Shape::Run { is_whole: true });
    assert_eq!(shape(2, false), Shape::Run { is_whole: false });
}

#[test]
fn a_transaction_has_the_rights_and_cost_of_both_cases() {
    let delete = DeletePrefix {
        namespace: "otherwise".to_owned(),
        prefix: "p".into(),
    };
    let txn = Txn {
        compare: vec![Comparison {
            namespace: "compared".to_owned(),
            key: "k".into(),
            target: common::types::Target::Exists(true),
        }],
        then: vec![Operation::Put(Put::new("then", "k", "v"))],
        otherwise: vec![Operation::DeletePrefix(delete.clone())],
    };
    let mut grants = Vec::new();
    while let Err(missing) = txn.rights(&Rights(&grants)) {
        assert!(!grants.contains(&missing), "{missing}");
        grants.push(missing);
    }
    let needed: Vec<String> = grants.iter().map(Grant::to_string).collect();
    assert_eq!(needed, ["read:compared", "write:then", "write:otherwise"]);
    assert_eq!(uses_of(&txn.into()), [DataUse::DeletesPrefix(&delete)]);
}

#[test]
fn a_request_for_a_backup_is_audited_but_not_its_progress() {
    let audit = |change| {
        let name = "daily".to_owned();
        ChangeSchedule { name, change }.audit()
    };
    let expected = Audit::after("run backup schedule", "daily");
    assert_eq!(audit(ScheduleChange::Run), Some(expected));
    assert_eq!(audit(ScheduleChange::Progress { claim: 1, bytes: 1 }), None);
}

#[test]
fn a_new_member_needs_an_operator_and_a_valid_address() {
    let rules = |address: &str| {
        let request = AddMemberRequest {
            address: address.to_owned(),
            learner: false,
            replaces: None,
        };
        control::rules(&ControlRequest::AddMember { request })
    };
    assert!(rules("n4").limits.is_err());
    let valid = rules("n4:7000");
    assert_eq!((valid.grant, valid.limits), (Grant::Operate, Ok(())));
    assert_eq!(valid.audit, Some(Audit::before("add member", "n4:7000")));
}
