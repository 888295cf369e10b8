use proptest::{collection::vec, prelude::*};

use super::*;

/// A few elements, or enough for the dense encoding.
fn elements() -> impl Strategy<Value = Vec<u32>> {
    prop_oneof![vec(any::<u32>(), 0..50), vec(any::<u32>(), 1000..4000)]
}

fn of(elements: &[u32]) -> HyperLogLog {
    elements
        .iter()
        .map(|element| element.to_le_bytes())
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn equal_sets_have_equal_bytes(mut elements in elements(), split in any::<prop::sample::Index>()) {
        let bytes = of(&elements).to_bytes();
        let parsed = HyperLogLog::parse(&bytes);
        prop_assert_eq!(parsed, Some(of(&elements)));
        // In another order, in two parts, and with duplicates.
        elements.reverse();
        let (one, other) = elements.split_at(split.index(elements.len() + 1));
        let (mut sum, other) = (of(one), of(other));
        let changed = sum.merge(&other);
        prop_assert_eq!(changed, sum != of(one));
        prop_assert!(!sum.merge(&other) && !sum.merge(&of(one)));
        prop_assert_eq!(sum.to_bytes(), bytes);
    }
}

#[test]
fn the_format_never_changes() {
    let text = |count: u32| {
        let sum = of(&(0..count).collect::<Vec<_>>()).to_bytes();
        format!("{} bytes, {:08x}", sum.len(), crc32c::crc32c(&sum))
    };
    let empty = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff";
    assert_eq!(HyperLogLog::new().to_bytes(), empty);
    assert_eq!(text(1000), "1907 bytes, 5333677a");
    assert_eq!(text(100_000), "12304 bytes, 0c7e9eb9");
}

#[test]
fn invalid_values_are_rejected() {
    let header = &HyperLogLog::new().to_bytes()[..HEADER];
    let sparse = |runs: &[u8]| HyperLogLog::parse(&[header, runs].concat());
    assert_eq!(sparse(b"\x7f\xff"), Some(HyperLogLog::new()));
    // The registers must end exactly at the last one (CVE-2025-32023).
    for runs in [
        &b""[..],
        b"\x7f\xfe",
        b"\x7f\xff\0",
        b"\x7f\xff\x7f\xff",
        b"\x7f",
        b"\x7f\xfe\x81",
    ] {
        assert_eq!(sparse(runs), None, "{runs:?}");
    }
    let mut dense = HyperLogLog::new().to_dense();
    assert_eq!(HyperLogLog::parse(&dense), Some(HyperLogLog::new()));
    assert_eq!(HyperLogLog::parse(&dense[1..]), None);
    dense[HEADER] = 52;
    assert_eq!(HyperLogLog::parse(&dense), None);
    assert_eq!(HyperLogLog::parse(b"HYLL"), None);
}

/// Prints the errors next to the promised ones: `cargo test -p raftnode errors -- --nocapture`.
#[test]
fn the_standard_error_is_below_one_percent() {
    const SETS: u64 = 100;
    for size in [100, 1000, 10_000, 100_000_u64] {
        let (mut squares, mut worst) = (0.0, 0.0_f64);
        for set in 0..SETS {
            let elements = (0..size).map(|element| (set << 32 | element).to_le_bytes());
            let count = elements.collect::<HyperLogLog>().count();
            let error = (count as f64 - size as f64) / size as f64;
            squares += error * error;
            worst = worst.max(error.abs());
        }
        let error = (squares / SETS as f64).sqrt();
        println!(
            "{size} elements: standard error {:.2} %, worst {:.2} %",
            error * 100.0,
            worst * 100.0
        );
        assert!(error <= 0.01 && worst <= 0.04, "{size}: {error}, {worst}");
    }
}
