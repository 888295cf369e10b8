//! Empty engines for the tests of this layer and those above. A new engine must be added to [`engines`].

use std::sync::Arc;

#[cfg(feature = "rocksdb")]
use super::RocksDb;
use super::{Engine, Memory};

/// An engine with its directory, if it has files.
pub struct TestEngine {
    engine: Option<Arc<dyn Engine>>,
    #[cfg(feature = "rocksdb")]
    dir: Option<tempfile::TempDir>,
}

impl TestEngine {
    pub fn memory() -> Self {
        Self {
            engine: Some(Arc::new(Memory::new())),
            #[cfg(feature = "rocksdb")]
            dir: None,
        }
    }

    #[cfg(feature = "rocksdb")]
    fn rocksdb() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            engine: Some(Arc::new(RocksDb::open(dir.path()).unwrap())),
            dir: Some(dir),
        }
    }

    pub fn get(&self) -> &Arc<dyn Engine> {
        self.engine.as_ref().unwrap()
    }

    /// Persists, closes and opens the engine. The memory engine has no files and stays open.
    pub fn reopen(&mut self) {
        self.get().persist().unwrap();
        #[cfg(feature = "rocksdb")]
        if let Some(dir) = &self.dir {
            self.engine = None;
            self.engine = Some(Arc::new(RocksDb::open(dir.path()).unwrap()));
        }
    }
}

/// Returns an empty engine of each kind in this build.
pub fn engines() -> Vec<TestEngine> {
    vec![
        TestEngine::memory(),
        #[cfg(feature = "rocksdb")]
        TestEngine::rocksdb(),
    ]
}
