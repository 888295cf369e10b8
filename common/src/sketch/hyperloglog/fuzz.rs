//! Values with mutated bytes.

use super::HyperLogLog;

#[test]
fn hyperloglog() {
    let samples = [0_u32, 3, 100, 5000].map(|count| {
        let elements = (0..count).map(u32::to_le_bytes);
        elements.collect::<HyperLogLog>().to_bytes()
    });
    let read = |value: &[u8]| -> fuzzing::Answer {
        let sum = HyperLogLog::parse(value).ok_or("not a HyperLogLog")?;
        let bytes = sum.to_bytes();
        assert_eq!(HyperLogLog::parse(&bytes).as_ref(), Some(&sum));
        sum.count();
        Ok(format!(
            "encoding {}",
            if bytes[4] == 0 { "dense" } else { "sparse" }
        ))
    };
    let target = fuzzing::Target::new("hyperloglog", env!("CARGO_MANIFEST_DIR"));
    target.samples(samples).rounds(300).run(read);
}
