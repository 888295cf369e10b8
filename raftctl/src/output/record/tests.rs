use std::time::Duration;

use bytes::Bytes;

use super::*;

fn entry(key: &'static [u8], ttl: Option<Duration>, revision: u64) -> Record {
    Record::new()
        .json("namespace", "default")
        .field("key", &Bytes::from_static(key))
        .field("value", "one\ntwo")
        .last()
        .field("revision", Value::Id(revision))
        .detail("create_revision", Value::Id(3))
        .field("ttl_ms", ttl.map(Value::Millis))
        .field("keys", Value::Count(1200))
}

#[test]
fn one_list_of_fields_makes_all_formats() {
    let ttl = Some(Duration::from_millis(1_798_500));
    let entries = [entry(b"a\tb", None, 7), entry(b"\xff", ttl, 1200)];
    let plain: String = entries.iter().map(Record::plain).collect();
    assert_eq!(
        plain,
        "a\\tb\tone\\ntwo\t7\t3\t-\t1200\n\\xff\tone\\ntwo\t1200\t3\t1798500\t1200\n"
    );
    assert_eq!(
        serde_json::to_string(&entries[1]).unwrap(),
        r#"{"namespace":"default","key_b64":"/w==","value":"one\ntwo","revision":"1200","create_revision":"3","ttl_ms":1798500,"keys":1200}"#
    );
    assert_eq!(
        Table::default().part(&entries, Style::PLAIN),
        "KEY   REVISION  TTL       KEYS  VALUE\n\
         a\\tb         7  -        1 200  one\\ntwo\n\
         \\xff      1200  29m 58s  1 200  one\\ntwo\n"
    );
    assert_eq!(
        entries[0].lines(Style::PLAIN),
        "key              a\\tb\nvalue            one\\ntwo\nrevision         7\n\
         create revision  3\nkeys             1 200\n"
    );
    assert_eq!(
        entries[0].summary(),
        "key a\\tb  value one\\ntwo  revision 7  keys 1 200"
    );
}

#[test]
fn a_column_appears_with_its_first_value() {
    let mut table = Table::default();
    let part = table.part(&[entry(b"a", None, 7)], Style::PLAIN);
    assert_eq!(
        part,
        "KEY  REVISION   KEYS  VALUE\na           7  1 200  one\\ntwo\n"
    );
    let ttl = Some(Duration::from_secs(5));
    let part = table.part(&[entry(b"b", ttl, 8)], Style::PLAIN);
    assert!(
        part.starts_with("KEY  REVISION  TTL   KEYS  VALUE\n"),
        "{part}"
    );
    let part = table.part(&[entry(b"c", None, 9)], Style::PLAIN);
    assert_eq!(part, "c           9  -    1 200  one\\ntwo\n");
}

#[test]
fn a_narrow_terminal_omits_columns_and_then_cuts_lines() {
    let record = Record::new()
        .field("name", "n1")
        .field("store", "memory")
        .rank(1)
        .field("lag", Value::Count(0))
        .rank(2)
        .field("health", "ok \u{6f22}");
    let shown = |width| {
        let style = Style {
            width: Some(width),
            ..Style::PLAIN
        };
        Table::default().part(std::slice::from_ref(&record), style)
    };
    let all = "NAME  STORE   LAG  HEALTH\nn1    memory    0  ok \u{6f22}\n";
    assert_eq!(shown(25), all);
    assert_eq!(shown(24), "NAME  LAG  HEALTH\nn1      0  ok \u{6f22}\n");
    assert_eq!(shown(12), "NAME  HEALTH\nn1    ok \u{6f22}\n");
    assert_eq!(shown(8), "NAME  H\u{2026}\nn1    o\u{2026}\n");
}

#[test]
fn records_inside_a_record_follow_it() {
    let change = |key: &str| Record::new().field("key", key);
    let record = Record::new()
        .field("deleted", Value::Count(2))
        .field("previous", vec![change("a"), change("b")]);
    assert_eq!(record.plain(), "2\na\nb\n");
    assert_eq!(record.tables(Style::PLAIN), "KEY\na\nb\n");
    assert_eq!(
        serde_json::to_string(&record).unwrap(),
        r#"{"deleted":2,"previous":[{"key":"a"},{"key":"b"}]}"#
    );
}
