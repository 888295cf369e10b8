//! Checks `/v1/openapi.json` with generated requests, using schemathesis.

use std::{fs, process::Command};

use crate::harness::{cluster::Cluster, curl::curl, packages, seed};

#[tokio::test]
#[ignore = "test-clients: needs Python"]
async fn the_openapi_document_is_correct() {
    let cluster = Cluster::start(&[]).await;
    let installed = packages::python("protocols/http");
    let address = cluster.address(0);
    let url = format!("http://{address}/v1/openapi.json");
    let document = cluster.directory().join("openapi.json");
    let response = curl(&[&url]).expect("response").expect(200);
    fs::write(&document, response.body).expect("file");
    let python = |module| {
        let mut python = Command::new("python3");
        python
            .args(["-B", "-m", module])
            .env("PYTHONPATH", &installed)
            // The order of a set decides which requests are generated.
            .env("PYTHONHASHSEED", "0")
            // schemathesis stores its state here.
            .current_dir(cluster.directory());
        python
    };
    packages::run(python("openapi_spec_validator").arg(document));
    packages::run(
        python("schemathesis.cli")
            .args(["--no-color", "--config-file"])
            .arg(packages::directory("protocols/http").join("schemathesis.toml"))
            .args(["run", &url, "--max-examples", "20"])
            .args(["--seed", &seed().to_string()]),
    );
}
