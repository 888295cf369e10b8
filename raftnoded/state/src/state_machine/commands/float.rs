//! Adds decimal numbers.
//!
//! The sum is exact to 17 decimal places, so 0.1 + 0.2 is 0.3 on every member. Numbers beyond about 10²⁰ have the
//! precision of an `f64`.

use bytes::Bytes;
use common::protocol::{AddFloat, Fault};
use raftnoded_base::limits::{FLOAT_PLACES, MAX_FLOAT_TEXT};

use super::{collections::hash, put};
use crate::state_machine::context::lookup;
use crate::state_machine::refusal::StoreError;
use crate::state_machine::store::{Store, write::Content};

pub(crate) fn add(store: &mut Store<'_>, add: &AddFloat) -> Result<Bytes, StoreError> {
    let (namespace, key) = (&add.namespace, &add.key);
    if let Some(field) = &add.field {
        return hash::change(store, namespace, key, |hash| {
            let sum = sum(hash.get(field)?.as_deref(), &add.by)?;
            hash.set(field, sum.clone()).map(|_| sum)
        });
    }
    let found = lookup::with_value(store, namespace, key)?;
    let old = found.as_ref().map(|it| it.value(namespace, key));
    let sum = sum(old.transpose()?, &add.by)?;
    let content = Content::Value(found.and_then(|it| it.head.value_type));
    put::keep(store, namespace, key, sum.clone(), content).map(|_| sum)
}

fn sum(old: Option<&[u8]>, by: &[u8]) -> Result<Bytes, Fault> {
    let ((rough, exact), (rough_by, exact_by)) = (parse(old.unwrap_or(b"0"))?, parse(by)?);
    let Some(sum) = exact
        .zip(exact_by)
        .and_then(|(one, other)| one.checked_add(other))
    else {
        let sum = rough + rough_by;
        return sum
            .is_finite()
            .then(|| sum.to_string().into())
            .ok_or(Fault::NotANumber);
    };
    let (units, one) = (sum.unsigned_abs(), 10u128.pow(FLOAT_PLACES));
    let sign = if sum < 0 { "-" } else { "" };
    let text = format!(
        "{sign}{}.{:0places$}",
        units / one,
        units % one,
        places = FLOAT_PLACES as usize
    );
    Ok(text
        .trim_end_matches('0')
        .trim_end_matches('.')
        .to_owned()
        .into())
}

/// Returns a number, and its multiple of the last place if that fits.
fn parse(text: &[u8]) -> Result<(f64, Option<i128>), Fault> {
    let text = str::from_utf8(text)
        .ok()
        .filter(|it| it.len() <= MAX_FLOAT_TEXT);
    let text = text.ok_or(Fault::NotAFloat)?;
    let rough = text.parse::<f64>().ok().filter(|it| !it.is_nan());
    Ok((rough.ok_or(Fault::NotAFloat)?, units(text)))
}

fn units(text: &str) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let unsigned = mantissa.trim_start_matches(['+', '-']);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let places =
        i64::from(exponent.parse::<i16>().ok()?) + i64::from(FLOAT_PLACES) + whole.len() as i64;
    let mut digits = whole
        .chars()
        .chain(fraction.chars())
        .chain(std::iter::repeat('0'));
    let mut units = 0i128;
    for digit in digits.by_ref().take(usize::try_from(places).unwrap_or(0)) {
        units = units
            .checked_mul(10)?
            .checked_add(digit.to_digit(10)?.into())?;
    }
    let units = units.checked_add((places >= 0 && digits.next()?.to_digit(10)? >= 5).into())?;
    Some(if mantissa.starts_with('-') {
        -units
    } else {
        units
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_decimal() {
        for (old, by, expected) in [
            ("0.1", "0.2", Ok("0.3")),
            ("1000.1", "-1000.1", Ok("0")),
            ("10.50", "-11", Ok("-0.5")),
            ("5.0e3", "2E+2", Ok("5200")),
            ("0", ".000000000000000015", Ok("0.00000000000000002")),
            ("1", "1e-400", Ok("1")),
            ("1e25", "1e25", Ok("20000000000000000000000000")),
            ("1", "inf", Err(Fault::NotANumber)),
            (" 1", "1", Err(Fault::NotAFloat)),
            ("1", "nan", Err(Fault::NotAFloat)),
        ] {
            let found = sum(Some(old.as_bytes()), by.as_bytes());
            assert_eq!(found, expected.map(Bytes::from), "{old} + {by}");
        }
    }
}
