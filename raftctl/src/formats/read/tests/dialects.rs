//! Each file is read as its own program reads it, or refused with a line.

use super::*;

#[test]
fn each_kind_of_env_file_has_its_rules() {
    let text = "A=\"x\\ty\" \nB=a\\b # c\n";
    for (format, pairs) in [
        (Format::Env, ["A=x\ty", "B=a\\b"]),
        (Format::Docker, ["A=\"x\\ty\" ", "B=a\\b # c"]),
        (Format::Systemd, ["A=x\\ty", "B=ab # c"]),
    ] {
        assert_eq!(read_as(format, text).pairs(), pairs);
    }
    refuses(
        read_as(Format::Systemd, "; c\nexport B=1"),
        "line 2 is not NAME=value",
    );
    let systemd = read_as(Format::Systemd, "; c\nA=1 \\\n 2\\ \nC='a' \"b\"c'd'");
    assert_eq!(systemd.pairs(), ["A=1  2 ", "C=abc'd'"]);
    refuses(
        read_as(Format::Docker, "A=1\nHOME\n"),
        "line 2: expected NAME=value",
    );
}

#[test]
fn a_backslash_before_a_single_quote_is_read_in_the_way_that_is_valid() {
    let pairs = read("A='C:\\'\nB='O\\'Brien'\nC='\\'x\\''\nD='D:\\'\n").pairs();
    assert_eq!(pairs, ["A=C:\\", "B=O'Brien", "C='x'", "D=D:\\"]);
}

#[test]
fn foreign_syntax_in_an_env_file_is_reported() {
    for line in [
        "B=`id`",
        "B=$'\\n'",
        "B=\"\"\"\nx\n\"\"\"",
        "B=x \\\nC=y",
        "B=\"x\\\ny\"",
        "B+=x",
        ";B=x",
        "B=1\rC=2",
    ] {
        refuses(read_as(Format::Env, &format!("A=1\n{line}\n")), "line 2: ");
    }
}

#[test]
fn properties_are_read_as_java_reads_them() {
    let text = "# C:\\users\\\n! c\na.b = x\\:y #1 \nc:\\u00fc\\ud83d\\ude00\r\nd\\ e  = = 1,\\\r  #2\\\\\nf\ng h\\";
    let pairs = read_as(Format::Properties, text).pairs();
    assert_eq!(pairs, ["a.b=x:y #1 ", "c=ü😀", "d e== 1,#2\\", "f=", "g=h"]);
    let latin = Outcome::of(&b"\na=\xfc"[..], "a.properties", None, 9);
    assert_eq!(latin.pairs(), ["a=ü"]);
    refuses(
        read_as(Format::Properties, "\na=C:\\users"),
        "line 2: `\\u` needs",
    );
    refuses(read_as(Format::Properties, "a=\\ud83d"), "surrogate");
}

#[test]
fn ini_is_read_where_programs_agree() {
    let text = "; c\ntop=1\n[db] ; c\n  host = db.local\n  color: #fff\n\n[a \"b\"]\ndir = C:\\x\nnone =\n";
    let pairs = [
        "top=1",
        "db/host=db.local",
        "db/color=#fff",
        "a \"b\"/dir=C:\\x",
        "a \"b\"/none=",
    ];
    assert_eq!(read(text).pairs(), pairs);
    for line in [
        "b = \"x\"",
        "b = x ; c",
        "b = x # c",
        "b = x\\",
        "  b = 2",
        "b:c = 1",
        "b[] = 1",
        "b =\u{a0}1",
        "b",
        "[b",
    ] {
        refuses(
            read_as(Format::Ini, &format!("[s]\na = 1\n{line}\n")),
            "line 3: ",
        );
    }
}

#[test]
fn a_dialect_of_ini_decides_the_rest() {
    let python = "[s]\na = \"x\" ; y\nb =\n  1\n\n  # c\n  2\n\nc: d=e\n";
    let pairs = read_as(Format::IniPython, python).pairs();
    assert_eq!(pairs, ["s/a=\"x\" ; y", "s/b=\n1\n\n2", "s/c=d=e"]);
    let php = "[s]\na = \"x;\\\"\" ; y\n  b = 1 #2;c\nl[] = 'x'\nl[k] = y\nl[] = \"C:\\\"\n";
    let pairs = read_as(Format::IniPhp, php).pairs();
    assert_eq!(
        pairs,
        ["s/a=x;\"", "s/b=1 #2", "s/l/0=x", "s/l/k=y", "s/l/1=C:\\"]
    );
    refuses(
        read_as(Format::IniPhp, "a = X \"y\""),
        "line 1: only a part",
    );
    let mysql = "[s]\nflag # c\na = 1#c\nb = \"x#\\\"\" # c\nc = C:\\dir\\sx\n";
    let pairs = read_as(Format::IniMysql, mysql).pairs();
    assert_eq!(pairs, ["s/flag=", "s/a=1", "s/b=x#\"", "s/c=C:\\dir x"]);
    refuses(
        read_as(Format::IniMysql, "\n!includedir d"),
        "line 2: other files",
    );
}

#[test]
fn text_with_two_meanings_needs_the_option() {
    for (format, line) in [
        (Format::Env, "b=${X}/y"),
        (Format::Dotenv, "b=\"$(id)\""),
        (Format::Env, "b=a\\ b"),
        (Format::Env, "b=--name='x y'"),
        (Format::Env, "b=1; c=2"),
        (Format::Properties, "b=\"x\""),
        (Format::Properties, "server {"),
        (Format::IniPython, "b = %(a)s"),
    ] {
        let text = format!("a=1\n{line}\n");
        refuses(read_as(format, &text), "line 2: ");

        let target = Target {
            is_literal: true,
            ..Target::default()
        };
        let options = Options {
            format: Some(format),
            ..Options::default()
        };
        let literal = Outcome::at(target, text.as_bytes(), &options, 9);
        assert_eq!(literal.pairs().len(), 2, "{line}");
    }
}

#[test]
fn wrapped_base64_becomes_no_key() {
    let full = "xY+/".repeat(16);
    for format in [
        Format::Env,
        Format::Docker,
        Format::Systemd,
        Format::Properties,
        Format::Ini,
    ] {
        for (start, rest) in [
            (&*full, "YWI="),
            (&full, "YQ=="),
            (&full, &full),
            ("YWJj", "YQ=="),
        ] {
            let wrapped = read_as(format, &format!("A={start}\r\n{rest}\r\n"));
            refuses(wrapped, "line 2: this line seems to continue the base64");
        }
    }

    let secret = "0f".repeat(32);
    for text in [
        format!("A={secret}\nKEY=\n"),
        format!("A={full}\nDEBUG=\n"),
        format!("A='{full}\nYQ=='\nSEPARATOR==\n"),
    ] {
        assert_eq!(read_as(Format::Env, &text).pairs().len(), 2, "{text}");
    }
}

#[test]
fn an_ordinary_value_needs_no_option() {
    for value in ["-x -Dy=z", "it's", r"C:\dir", r#"{"a":"b"}"#, "5$"] {
        let pair = format!("A={value}");
        assert_eq!(read_as(Format::Env, &pair).pairs(), [pair]);
    }
    let plain = read("A='$X'\nB=\"\\$X\"\n");
    assert_eq!(plain.pairs(), ["A=$X", "B=$X"]);
    assert_eq!(read_as(Format::Dotenv, "A=a\\ b").pairs(), ["A=a\\ b"]);
}

#[test]
fn the_name_of_a_file_can_choose_the_dialect() {
    let read = |name| Outcome::of(&b"[s]\na = \"x\"\n"[..], name, None, 9);
    assert_eq!(read("setup.cfg").pairs(), ["s/a=\"x\""]);
    for name in ["php.ini", "my.cnf", "toml.conf"] {
        assert_eq!(read(name).pairs(), ["s/a=x"]);
    }
    refuses(read("other.cfg"), "line 2: programs that read INI disagree");
}

#[test]
fn comments_in_json_change_no_value_and_no_line() {
    let text = "/* a\n* b **/{\"u\": \"//x/*\\\",]\", // c\r\"l\": [1, [ /**/ ], ],\n\"z\": 2,}//";
    let lines = Vec::from_iter(read(text).batches[0].iter().map(|it| it.line));
    assert_eq!(lines, [2, 3, 3, 4]);
    assert_eq!(
        read(text).pairs(),
        ["u=//x/*\",]", "l/0=1", "l/1=[]", "z=2"]
    );
    let record = read("[{\"key\": \"a\", \"value\": [1,\n 2]},]");
    assert_eq!(record.pairs(), ["a=[1,\n 2]"]);
    for text in [
        "{\"a\": [,]}",
        "{\"a\": 1,,}",
        "{\"a\": 1/**/2}",
        "{\"a\": 1 / 2}",
        "{\"a\": 1} /*",
        "{a: 1}",
    ] {
        refuses(read(text), "line 1: ");
    }
    // The comma is the last byte of a buffer.
    let long = format!("{{\"a\":\"{}\",}}", "x".repeat(64 * 1024 - 8));
    assert_eq!(read_as(Format::Json, &long).ended, Ok(()));
}

#[test]
fn yaml_is_read_as_its_programs_read_it() {
    let text = "a:\n  b: [\n    1\n  ]\nc:\nd: ~\ne: !!binary |\n  aG\n  k=\nf: !!str 1\ng: |\n  x";
    assert_eq!(
        read(text).pairs(),
        ["a/b/0=1", "c=", "d=~", "e=hi", "f=1", "g=x"]
    );
    refuses(read("a: 1\nb: !secret db\n"), "line 2: the value has a tag");
    refuses(
        read("a: 1\nb: {{ .Values.b }}\n"),
        "line 2: a name must be text",
    );
}

#[test]
fn a_text_that_fits_two_formats_needs_the_option() {
    for (text, message) in [
        (
            "a=1\nshop.slogan=We are #1\n",
            "line 2: the formats env and properties",
        ),
        (
            "URL=https\\://a\n",
            "line 1: the formats env and properties",
        ),
        (
            "a = 1\nvm.swappiness = 10\n",
            "line 2: the formats toml and ini",
        ),
        ("[a.b]\nc = 1\n", "line 2: the formats toml and ini"),
        ("a=1\nports=[1, 2]\n", "line 2: the formats env and toml"),
        (
            "title: x\nseed: |\n  name,value\n  a,3\n",
            "line 1: the formats yaml and csv",
        ),
        (
            "[a]\np = \"C:\\temp\"\n",
            "line 2: the formats toml and ini-php",
        ),
        ("a: Caf\\u00e9\n", "line 1: the formats yaml and properties"),
        ("a = 1\nb = 2 // c\n", "line 2: the format is unknown"),
        ("# c\n<a b=\"c\">\n", "line 2: the format is unknown"),
        ("a.b=1,\\\n  2\n", "as env, line 1: "),
        ("[a]\nb = c ; d\n", "as ini, line 2: "),
    ] {
        refuses(read(text), message);
    }
    for text in [
        "a.b=1\n",
        "[s]\na = 1\n",
        "a = b c\n",
        "A='\n[x]\n'\n",
        "a=\"x\"\n",
    ] {
        assert_eq!(read(text).pairs().len(), 1, "{text}");
    }
}

#[test]
fn only_our_own_table_loses_apostrophes() {
    let rows = "\u{feff}a,'=1,\n ,  ,\n'-k,''x,\n";
    let own = read(&format!("key,value,raftnode_csv_1\n{rows}"));
    assert_eq!(own.warnings, [""; 0]);
    assert_eq!(own.pairs(), ["\u{feff}a==1", " =  ", "-k=''x"]);
    assert_eq!(read("key,value\na,'=1\n").pairs(), ["a='=1"]);
}
