//! The local machine: child processes, the editor, files, input, prompts and signals.

mod attributes;
pub(crate) mod child;
pub(crate) mod editor;
pub(crate) mod file;
pub(crate) mod folder;
pub(crate) mod input;
mod place;
pub(crate) mod prompt;
mod replacement;
pub(crate) mod signals;

/// Runs a future on a new runtime. It blocks, so a task must not call it.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> std::io::Result<T> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
    let result = runtime.block_on(work);
    // A prompt, a read of stdin or the search for a host name may still block a thread.
    runtime.shutdown_background();
    Ok(result)
}

/// Reads a number from a file in `/proc/self` that has lines such as `flags: 0100001`. Only Linux has these files.
fn own_number(file: &str, label: &str, radix: u32) -> Option<u128> {
    let text = std::fs::read_to_string(format!("/proc/self/{file}")).ok()?;
    let digits = text.lines().find_map(|line| line.strip_prefix(label))?;
    u128::from_str_radix(digits.trim(), radix).ok()
}
