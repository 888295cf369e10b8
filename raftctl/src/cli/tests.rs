use clap::CommandFactory;
use clap::error::ErrorKind;

use super::*;

pub(super) fn parse(line: &str) -> Result<Cli, clap::Error> {
    let words = ["raftctl"].into_iter().chain(line.split(' '));
    Cli::from_arguments(&words.map(OsString::from).collect::<Vec<_>>())
}

/// clap wraps paragraphs, so each is one line here. Indented lines stay as they are.
#[test]
fn every_command_and_option_has_help_that_fits_a_terminal() {
    fn check(command: &clap::Command) {
        let name = command.get_name();
        assert!(command.get_about().is_some(), "{name}");
        for argument in command.get_arguments() {
            assert!(argument.get_help().is_some(), "{name} {argument}");
        }
        let texts = [command.get_after_help(), command.get_after_long_help()];
        for text in texts.into_iter().flatten() {
            for line in text.to_string().lines().filter(|line| !line.is_empty()) {
                let fits = match line.starts_with(' ') {
                    true => line.len() <= 80,
                    false => line.ends_with(['.', ':']),
                };
                assert!(fits, "{name}: {line}");
            }
        }
        command.get_subcommands().for_each(check);
    }
    check(&Cli::command());
    Cli::command().debug_assert();
}

#[test]
fn global_options_stand_before_or_after_the_command() {
    assert!(Cli::command().get_arguments().all(clap::Arg::is_global_set));
    for line in [
        "-o json -q --timeout 2s -e a:1,b status",
        "status -o json -q --timeout 2s -e a:1,b",
    ] {
        let globals = parse(line).unwrap().globals;
        assert_eq!(globals.format.resolve().unwrap(), Format::Json);
        assert!(globals.quiet);
        assert_eq!(globals.timeout, Some(Duration::from_secs(2)));
        assert_eq!(globals.access.typed(), " -e a:1,b:7420");
    }
}

#[test]
fn a_value_may_begin_with_a_dash() {
    for value in ["-5", "-", "-1,5", "-Xmx1g", "-V", "---"] {
        let cli = parse(&format!("put default k {value}")).unwrap();
        assert_eq!(cli.command.value(), Some(&Bytes::from(value)), "{value}");
    }
    let cli = parse("elect default scheduler -x").unwrap();
    assert_eq!(cli.command.value(), Some(&Bytes::from("-x")));
    // A misspelled option is no value.
    let error = parse("put default k --if-absnt").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnknownArgument);
    assert!(parse("put default k v --yes").unwrap().globals.yes);
    assert!(!parse("put default k -- --yes").unwrap().globals.yes);
}

#[test]
fn help_never_takes_the_place_of_work() {
    for line in [
        "-h",
        "put -h",
        "-e a:1 ns create -q -h",
        "member list -h",
        "del ns k --help",
        "-ehost help put",
    ] {
        let error = parse(line).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}");
    }

    for line in [
        "put ns k -h -q",
        "put ns k -hunter2 extra",
        "put --ttl 1h ns k -h",
        "del ns k -host",
        "del ns k -qh",
        "get ns -h",
        "get -host",
        "-h host get ns k",
    ] {
        assert!(parse(line).is_err_and(|error| error.use_stderr()), "{line}");
    }
}

#[test]
fn no_part_of_a_line_is_ignored_or_misread() {
    for line in [
        "del ns --prefix --dry-run",
        "del ns --prefix -y",
        "del ns --prefix --",
        "ls ns --start -0",
        "get ns k --default -ojson",
        "put ns k --value --if-absent",
        "put ns k -h",
        "put ns k -o",
        "-e a:1 get ns k -e b:1",
        "-e a:1 get ns k --local",
        "ns -o json ls -o plain",
        "--json get ns k -o plain",
        "-q put ns k -x -v",
        "-o json ls ns -0",
        "--context prod login a:1",
        "-e b:1 login a:1",
        "watch ns -- ./reload.sh",
        "lock ns name --grace 5s",
        "members add https://a:1",
    ] {
        assert!(parse(line).is_err_and(|error| error.use_stderr()), "{line}");
    }

    for line in [
        "del ns --prefix=--dry-run",
        "del ns --prefix -x",
        "put ns k -q",
        "-e redis://a:1/0 get ns k",
        "get ns k --default -1",
        "put ns k --value -----BEGIN",
        "exec ns -- program --prefix --help",
        "-q -e a:1 get ns k -q -e a:1",
        "-e a:1 get ns k --context prod",
        "-o plain ls ns -0",
        "-e a:1 login a:1",
        "watch ns -- app",
        "put ns k v --ttl 60 --timeout 0.5",
        "lease grant 60",
    ] {
        assert!(parse(line).is_ok(), "{line}");
    }
}

#[test]
fn a_usage_error_repeats_no_part_of_a_value() {
    for (line, tip) in [
        ("put ns password my s3cret", "quotes"),
        ("put ns password --Xs3cret", "--value=TEXT"),
        ("put ns password s3cret --if-absnt", "--if-absent"),
        ("exec ns app/ PW=s3cret -- job", "unexpected argument"),
        ("elect ns name v PW=s3cret job", "write -- before"),
        ("register ns k v PW=s3cret job", "write -- before"),
        ("register ns k --s3cret", "--value=TEXT"),
        ("hll add ns k --s3cret", "--value=TEXT"),
        ("bloom check ns k --s3cret", "--value=TEXT"),
        ("bloom info ns k s3cret", "unexpected argument"),
        ("-e redis://a?password=s3cret status", "HOST:PORT"),
        ("hll PW=s3cret", "unrecognized subcommand"),
        ("get ns k --metta", "'--metta'"),
    ] {
        let error = parse(line).unwrap_err().to_string();
        assert!(error.contains(tip) && !error.contains("s3cret"), "{error}");
    }
}

#[test]
fn arguments_that_exclude_or_need_each_other_are_checked() {
    let conflict = Err(ErrorKind::ArgumentConflict);
    let missing = Err(ErrorKind::MissingRequiredArgument);
    let invalid = Err(ErrorKind::ValueValidation);
    for (line, expected) in [
        ("put ns k v --file f", conflict),
        ("put ns k v --ttl 3s --lease 7", conflict),
        ("put ns k v --lease 7 --keep-ttl", conflict),
        ("put ns k v --if-version 3 --if-absent", conflict),
        ("get ns k --hex --base64", conflict),
        ("del ns k --prefix p", conflict),
        ("del ns --prefix p --if-version 3", conflict),
        ("export ns f --file g", conflict),
        ("watch ns p --key k", conflict),
        ("get ns k --revision 3 --at 1m", conflict),
        ("history ns k --prefix p", conflict),
        ("undo ns k --prefix p", conflict),
        ("history", missing),
        ("history purge", missing),
        ("history -- purge", Ok(())),
        ("history ns purge", Ok(())),
        ("history help", Ok(())),
        ("ls ns --at 1200", invalid),
        ("ns set bank --history off", Ok(())),
        ("del ns", missing),
        ("touch ns k", missing),
        ("ns set bank", missing),
        ("ls ns --limit 0", invalid),
        ("members add a:1 --no-wait --wait-for 5s", conflict),
        ("members update n3", missing),
        ("members add a:1/path", invalid),
        ("status --interval 2s", missing),
        ("status --watch --interval 1ms", invalid),
        ("--timeout 0s status", invalid),
        ("--timeout 2h status", invalid),
        ("incr ns c 1.5", invalid),
        ("incr ns c -9223372036854775808", Ok(())),
        ("members update 3 --addr a:1 --peer-addr b:2", Ok(())),
    ] {
        let parsed = parse(line).map(|_| ()).map_err(|error| error.kind());
        assert_eq!(parsed, expected, "{line}");
    }
}

#[test]
fn a_usage_error_is_one_line_for_json() {
    let arguments = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
    assert!(wants_json(&arguments("raftctl get -o json")));
    assert!(wants_json(&arguments("raftctl --output=json bogus")));
    assert!(!wants_json(&arguments("raftctl put a -- -o json")));
    let failure = usage_failure(&parse("del ns").unwrap_err());
    assert_eq!((failure.exit().0, failure.code()), (2, "usage"));
    let message = "the following required arguments were not provided: <KEY>...";
    assert_eq!(failure.to_string(), message);
    let hint = usage_failure(&parse("stats").unwrap_err())
        .hint()
        .unwrap()
        .to_string();
    assert!(hint.contains("'status'"), "{hint}");
}
