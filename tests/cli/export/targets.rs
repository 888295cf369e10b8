//! A target keeps what it had. The unit tests of `raftctl` cover links, permissions and ACLs.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Stdio},
};

use super::super::{put, single};
use crate::harness::{
    cluster::{Cluster, Raftctl, Run, finish},
    skip,
};

/// Runs a script in a folder, where `$0` is raftctl. `shell` is the command that runs it.
fn script(raftctl: &Raftctl, folder: &Path, shell: &[&str], script: &str) -> Run {
    let inner = raftctl.command();
    let variables = inner.get_envs();
    let mut command = Command::new(shell[0]);
    command.args(&shell[1..]).args(["-ec", script]);
    command.arg(inner.get_program()).current_dir(folder);
    command.envs(variables.filter_map(|(name, value)| Some((name, value?))));
    finish(command.stdin(Stdio::null()), None)
}

#[tokio::test]
async fn a_stream_is_written_where_the_shell_would_write() {
    let (cluster, raftctl, direct) = single().await;
    put(&direct, "a", "1").await;
    let lines = r#"
        out() { "$0" export default --format docker "$@"; }
        echo first > log
        out /dev/stdout >> log
        out /dev/stdout --prefix none/ --allow-empty >> log
        out /dev/stderr 2>> log
        ln -s /proc/self/fd/7 link; out link 7>> log
        exec 8>> log; out /proc/$$/fd/8
        out /dev/fd/3 3< log 2> /dev/null || echo refused >> log
        { echo before; out /dev/stdout; echo after; } > shared
        mkfifo pipe; out pipe & cat pipe; wait $!
        "$0" snapshot save /dev/stdout > backup; "$0" snapshot verify backup > /dev/null
        cat log shared
    "#;
    let printed = "A=1\nfirst\nA=1\nA=1\nA=1\nA=1\nrefused\nbefore\nA=1\nafter\n";
    script(&raftctl, cluster.directory(), &["sh"], lines).prints(printed);
}

#[tokio::test]
#[ignore = "test-all: needs root"]
async fn a_target_keeps_its_owner_and_its_mount() {
    let probe = Command::new("unshare")
        .args(["--mount", "setpriv", "--version"])
        .output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return skip("it needs root, unshare and setpriv");
    }
    let cluster = Cluster::single(&["--insecure", "true"]).await;
    let (raftctl, direct) = (cluster.raftctl(0), cluster.direct(0).await);
    put(&direct, "one/db/a", "1").await;
    put(&direct, "two/db/a", "2").await;
    let folder = cluster.directory();
    fs::set_permissions(folder, Permissions::from_mode(0o755)).expect("mode");
    let check = |lines: &str, printed: &str| {
        // The other user may be unable to reach the program.
        let start = r#"
            [ -e raftctl ] || cp "$0" raftctl
            as=
            user="setpriv --reuid 1234 --regid 1234 --groups 99 env HOME=/nowhere TMPDIR=/nowhere"
            out() { $as ./raftctl -q export default --prefix "$1/" --format "$2" "$3"; }
        "#;
        let shell = ["unshare", "--mount", "sh"];
        script(&raftctl, folder, &shell, &format!("{start}{lines}")).prints(printed);
    };

    let by_root = "out one docker file; out one dir tree; chown -R 12:34 file tree
        out two docker file; out two dir tree; stat -c %u:%g file tree tree/db tree/db/a";
    check(by_root, &"12:34\n".repeat(4));

    let by_a_member = "mkdir -m 777 team; out one docker team/file; out one dir team/tree
        chown -R 12:99 team; chmod -R g+rwX team
        as=$user; out two docker team/file; out two dir team/tree
        cd team; cat file tree/db/a; stat -c %u:%g file tree tree/db tree/db/a";
    check(by_a_member, &format!("DB_A=2\n2{}", "12:99\n".repeat(4)));

    let in_a_closed_parent = "touch own; mkdir run; chown 1234 own run
        as=$user; out one docker own; out one dir run; out two dir run; cat own run/db/a";
    check(in_a_closed_parent, "DB_A=1\n2");

    let read_only = "mkdir -m 777 home; as=$user; out one dir home/tree; chmod -R a-w home/tree
        out two dir home/tree; cat home/tree/db/a; ls -A home | wc -l
        stat -c %a home/tree home/tree/db home/tree/db/a";
    check(read_only, "22\n500\n500\n400\n");

    // Neither a new file nor the old one can have all that is asked for.
    let of_others = "mkdir -m 777 w; mkdir w/tree; touch w/mode w/group
        chown 12:99 w/mode; chmod 660 w/mode; chown 12:34 w/group; chmod 640 w/group
        as=$user; { out one dir w/tree || :; out one docker w/group || :
            $as ./raftctl export default --format docker --mode 640 w/mode || :
        } 2>&1 | grep -c 'would lose its owner'
        ls -A w/tree; cat w/mode w/group; stat -c %a w/mode w/group";
    check(of_others, "3\n660\n640\n");

    let mounted = "touch host inside; mount --bind host inside; out one docker inside
        mkdir -p volume/lost+found config; mount --bind volume config
        out one dir config; out two dir config; cat host volume/db/a
        mount --bind volume/db tree/db; out one dir tree 2>&1 | head -n 1";
    let error = "error: cannot replace tree: \"db\" in it is a mount point\n";
    check(mounted, &format!("DB_A=1\n2{error}"));
}
