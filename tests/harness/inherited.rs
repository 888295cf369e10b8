//! Hides from the tests how they were started, as under `nohup`, in a background job, or in a shell that uses a cluster.
//!
//! Tests start programs in many ways, but each inherits from this process. So it resets itself before `main`.

#![allow(unsafe_code)]

use std::{env, ffi::c_int, mem, os::unix::process::CommandExt, process::Command, ptr};

use super::packages::run;

/// The starts of the variables that change what our programs do or print.
const SETTINGS: [&str; 6] = [
    "RAFTCTL_",
    "RAFTNODED_",
    "NO_COLOR",
    "CLICOLOR",
    "FORCE_COLOR",
    "COLORTERM",
];

/// The hosts of the members. Other hosts keep their proxy, because some tests install packages.
const LOOPBACK: &str = "localhost,127.0.0.1,127.0.0.0/8,::1";

#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = reset;

extern "C" fn do_nothing(_: c_int) {}

extern "C" fn reset() {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let settings = names.filter(|name| SETTINGS.iter().any(|it| name.starts_with(it)));
    let direct = match env::var("no_proxy").or_else(|_| env::var("NO_PROXY")) {
        Ok(all) if all == "*" => all,
        Ok(hosts) if !hosts.is_empty() => format!("{hosts},{LOOPBACK}"),
        _ => LOOPBACK.to_owned(),
    };
    // SAFETY: There is no other thread yet. All pointers are to local values, for which zeros are valid.
    unsafe {
        settings.for_each(|name| env::remove_var(name));
        env::set_var("no_proxy", &direct);
        env::set_var("NO_PROXY", &direct);
        libc::umask(0o022);

        for signal in 1..=libc::SIGRTMAX() {
            let mut action: libc::sigaction = mem::zeroed();
            libc::sigaction(signal, ptr::null(), &raw mut action);
            // This process still survives the signal, but a handler is not inherited.
            if action.sa_sigaction == libc::SIG_IGN {
                action.sa_sigaction = do_nothing as *const () as libc::sighandler_t;
                action.sa_flags = libc::SA_RESTART;
                libc::sigaction(signal, &raw const action, ptr::null_mut());
            }
        }
        let mut none = mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const none, ptr::null_mut());
    }
}

#[test]
fn a_child_starts_with_the_defaults() {
    let status = run(Command::new("cat").arg("/proc/self/status"));
    let field = |name| {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        value.expect(name).trim()
    };
    assert_eq!(field("Umask:"), "0022");
    for name in ["SigIgn:", "SigBlk:"] {
        let signals = u64::from_str_radix(field(name), 16).expect("mask");
        // The C library keeps the signals 32 and 33 for itself.
        assert_eq!(signals & !(0b11 << 31), 0, "{name}");
    }
    for line in run(&mut Command::new("env")).lines() {
        assert!(!SETTINGS.iter().any(|it| line.starts_with(it)), "{line}");
    }
    let direct = run(Command::new("printenv").arg("no_proxy"));
    assert!(direct.contains(LOOPBACK) || direct == "*\n", "{direct}");
}

#[test]
fn that_holds_under_any_parent() {
    let mut tests = Command::new(env::current_exe().expect("path of the test binary"));
    tests.arg("inherited::a_child_starts_with_the_defaults");
    tests.envs([
        ("RAFTCTL_OUTPUT", "json"),
        ("RAFTNODED_STORE", "rocksdb"),
        ("NO_COLOR", "1"),
        ("no_proxy", "example.com"),
    ]);
    // SAFETY: These functions are safe after a fork.
    unsafe {
        tests.pre_exec(|| {
            for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT, libc::SIGCHLD] {
                libc::signal(signal, libc::SIG_IGN);
            }
            let mut all = mem::zeroed();
            libc::sigfillset(&raw mut all);
            libc::sigprocmask(libc::SIG_SETMASK, &raw const all, ptr::null_mut());
            libc::umask(0o077);
            Ok(())
        });
    }
    let printed = run(&mut tests);
    assert!(printed.contains("1 passed"), "{printed}");
}
