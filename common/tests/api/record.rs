//! Records the API of a release from the JSON of rustdoc. See [`fuzzing::released`].
//!
//! That format is unstable, but only recording reads it. This code knows the one of Rust 1.95, and panics on
//! items that it cannot express.

use std::{env, fs};

use fuzzing::released::{self, record, record_additions};

use crate::{DEPENDENCIES, major_version, program, syntax::Crate};

#[test]
#[ignore = "records the fixtures of a release"]
fn api() {
    released::recording().expect("RECORD_RELEASE names the release");
    let file = env::var("RECORD_RUSTDOC").expect("RECORD_RUSTDOC is the path of raftnode.json");
    let json = serde_json::from_slice(&fs::read(file).expect("file")).expect("JSON");
    let krate = Crate::new(&json);
    let program = program::generate(&krate);
    record("api.rs", || {
        let earlier = released::read_all("api.rs").into_iter();
        program::additions(&program, &String::from_iter(earlier.map(|(_, text)| text)))
    });
    let versions = krate.exposed.take().into_iter().map(|name| {
        let names = [name.clone(), name.replace('_', "-")];
        let line = names
            .iter()
            .find_map(|name| Some(format!("{name} {}", major_version(name)?)));
        line.expect(&name)
    });
    record_additions(DEPENDENCIES, || versions);
}
