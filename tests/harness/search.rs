//! Searches large files quickly, although the tests are not optimized.

/// Returns whether some bytes contain a text, which must not be empty.
///
/// `str::contains` is compiled with the tests, and is slow for the megabytes of zeros in a log. The search for one
/// character is optimized code of the standard library.
pub(crate) fn has_text(bytes: &[u8], text: &str) -> bool {
    let first = text.chars().next().expect("the text is not empty");
    let content = String::from_utf8_lossy(bytes);

    let mut candidates = content.match_indices(first);
    candidates.any(|(offset, _)| content[offset..].starts_with(text))
}
