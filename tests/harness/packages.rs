//! Installs packages from PyPI, npm, Debian and conda-forge next to the test programs, for this and later runs.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use parking_lot::Mutex;

use crate::harness::cluster::program;

/// A lock for each directory, held during its installation. So a test waits only for the packages that it needs.
static INSTALLING: Mutex<BTreeMap<String, Arc<Mutex<()>>>> = Mutex::new(BTreeMap::new());

/// Runs a command and returns its output. Panics if it fails.
pub(crate) fn run(command: &mut Command) -> String {
    let output = command.output().expect("program is installed");
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{command:?}: {}\n{printed}{}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    printed
}

/// Runs `install` in an empty directory with this name, unless an earlier run did so with the same list of
/// packages, `wanted`. Returns the directory.
fn install(name: &str, wanted: &[u8], install: impl FnOnce(&Path)) -> PathBuf {
    let directory_lock = Arc::clone(INSTALLING.lock().entry(name.to_owned()).or_default());
    let _installing = directory_lock.lock();

    let target = program("raftnoded").with_file_name(name);
    let installed = target.join("installed");
    if !fs::read(&installed).is_ok_and(|found| found == wanted) {
        let _ = fs::remove_dir_all(&target);
        fs::create_dir_all(&target).expect("directory");
        install(&target);
        fs::write(installed, wanted).expect("file");
    }
    target
}

/// Installs the Python packages in `tests/FOLDER/requirements.txt`, which lists all dependencies. Returns
/// the directory for `PYTHONPATH`.
pub(crate) fn python(folder: &str) -> PathBuf {
    let list = directory(folder).join("requirements.txt");
    let wanted = fs::read(&list).expect("list of packages");
    install(&format!("python-{folder}"), &wanted, |target| {
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--no-deps"])
            .args(["--disable-pip-version-check", "--target"])
            .arg(target)
            .arg("--requirement")
            .arg(&list);
        run(&mut pip);
    })
}

/// Installs the Node.js packages in `tests/FOLDER/package-lock.json`. Returns the directory with copies of
/// the programs in `tests/FOLDER`, because Node.js looks for packages next to a program.
pub(crate) fn node(folder: &str) -> PathBuf {
    let source = directory(folder);
    let wanted = fs::read(source.join("package-lock.json")).expect("list of packages");
    let target = install(&format!("node-{folder}"), &wanted, |target| {
        for file in ["package.json", "package-lock.json"] {
            fs::copy(source.join(file), target.join(file)).expect("copy");
        }
        let mut npm = Command::new("npm");
        npm.args(["ci", "--loglevel=error", "--ignore-scripts", "--no-audit"])
            .current_dir(target);
        run(&mut npm);
    });
    for entry in fs::read_dir(source).expect("directory") {
        let path = entry.expect("entry").path();
        if path.extension().is_some_and(|extension| extension == "mjs") {
            let name = path.file_name().expect("file");
            fs::copy(&path, target.join(name)).expect("copy");
        }
    }
    target
}

/// Unpacks a Debian package without its dependencies. Returns the directory. The package is not installed:
/// that needs root, and starts its services.
pub(crate) fn debian(name: &str) -> PathBuf {
    // With its own list of packages, because the system may have none.
    let script = "mkdir -p lists/partial cache/archives/partial
        apt=\"apt-get -qq -o Dir::State::lists=$PWD/lists -o Dir::Cache=$PWD/cache\"
        $apt update && $apt download \"$0\" && dpkg-deb --extract ./*.deb . && rm -r lists cache ./*.deb";
    install(&format!("debian-{name}"), name.as_bytes(), |target| {
        run(Command::new("sh")
            .args(["-c", script, name])
            .current_dir(target));
    })
}

/// Installs packages from conda-forge. Returns the directory of their programs, unless micromamba is missing.
pub(crate) fn conda(name: &str, packages: &[&str]) -> Option<PathBuf> {
    Command::new("micromamba").arg("--version").output().ok()?;
    let target = install(
        &format!("conda-{name}"),
        packages.join(" ").as_bytes(),
        |target| {
            let mut create = Command::new("micromamba");
            create.args(["create", "-q", "-y", "-c", "conda-forge", "-p"]);
            run(create.arg(target.join("prefix")).args(packages));
        },
    );
    Some(target.join("prefix/bin"))
}

/// Returns a directory of the tests.
pub(crate) fn directory(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}
