//! Replaces functions of the C library, on the threads of a simulation.
//!
//! The linker prefers a function of the test program to that of a shared library. On any other thread, each function
//! here only calls the original.

// Each function has the contract of the C function with its name.
#![allow(unsafe_code)]

/// Calls the function of the C library that has this name.
macro_rules! original {
    ($name:ident($($argument:ident: $type:ty),*) -> $result:ty) => {{
        use std::{ffi::c_void, sync::atomic::{AtomicPtr, Ordering::Relaxed}};
        // Not a `OnceLock`, whose waits would come back here.
        static FOUND: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
        if FOUND.load(Relaxed).is_null() {
            let name = concat!(stringify!($name), "\0");
            FOUND.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()), Relaxed);
        }
        type Function = unsafe extern "C" fn($($type),*) -> $result;
        let function = std::mem::transmute::<*mut c_void, Option<Function>>(FOUND.load(Relaxed));
        function.expect("a shared C library")($($argument),*)
    }};
}

/// Defines functions of the C library. A body runs only on a thread of a simulation. It gets that thread, and a
/// closure that calls the original with the same arguments.
macro_rules! replace {
    ($(
        fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty = |$thread:pat_param, $original:pat_param| $body:expr;
    )*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            unsafe {
                let original = || original!($name($($argument: $type),*) -> $result);
                match $crate::scheduler::Thread::current() {
                    Some($thread) => {
                        let $original = original;
                        $body
                    }
                    None => original(),
                }
            }
        }
    )*};
}

mod files;
pub(crate) mod real;
mod sockets;
mod threads;

use std::{ffi::c_int, io};

/// Sets `errno`, and returns the result of a call that failed.
fn fail(error: c_int) -> c_int {
    unsafe { *libc::__errno_location() = error };
    -1
}

/// Returns a result as the C library does.
fn status(result: io::Result<()>) -> c_int {
    result.map_or_else(
        |error| fail(error.raw_os_error().unwrap_or(libc::EINVAL)),
        |()| 0,
    )
}
