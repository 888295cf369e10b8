//! The options for scripts.

use super::single;
use crate::harness::cluster::{Raftctl, Run};

fn run(raftctl: &Raftctl, line: &str) -> Run {
    raftctl.run_with_input(b"unread\n", &line.split(' ').collect::<Vec<_>>())
}

#[tokio::test]
async fn any_text_can_be_a_value_or_a_default() {
    let (_cluster, raftctl, _) = single().await;
    for text in ["-", "", "-qy", "--", "--help"] {
        let run = |line: &str| run(&raftctl, &line.replace('@', text));
        run("put -q default k --value=@").prints("");
        run("get default k --default other").prints(text);
        run("get default missing --default=@").prints(text);
        run("get -q missing k --default=@").prints(text);
        run("hll add -q default count --value=@").prints("");
        run("bloom add -q default seen --value=@").prints("");
        run("bloom check -q default seen -- @").prints("");
    }
    run(&raftctl, "hll count default count").prints("5\n");
    let json = run(&raftctl, "get default missing --default x -o json").objects();
    assert!(json[0]["value"] == "x" && json[0]["default"] == true);
}
