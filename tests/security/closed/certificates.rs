//! Certificates of operators, and clients with an older version of TLS.

use std::{fs, path::Path, process::Command};

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

use super::{local, start};
use crate::harness::{
    cluster::{Cluster, wait_for},
    curl::curl,
    packages::run,
};

/// Creates CAs with OpenSSL. The name of the first has a repeated attribute.
const AUTHORITIES: &str = "
    new() { name=$1; shift; openssl req -x509 -key $name.key -out $name.crt \"$@\"; }
    openssl genrsa -traditional -out rsa.key 2048
    new rsa -subj '/DC=com/DC=example/CN=Example Root'
    cat rsa.crt rsa.key | sed 's/$/\\r/' >rsa.pem

    openssl ecparam -genkey -name secp384r1 -out ec.key
    new ec -subj '/CN=Example Storage' -CA rsa.crt -CAkey rsa.key
    cat rsa.crt ec.key ec.crt >ec.pem";

/// Returns whether curl trusts the first member because of these certificates.
fn is_trusted(cluster: &Cluster, certificates: &Path, options: &[&str]) -> bool {
    let url = format!("https://{}/livez", cluster.address(0));
    let certificates = certificates.to_str().expect("text");
    curl(&[&["--cacert", certificates, &url], options].concat()).is_some()
}

#[tokio::test]
#[ignore = "test-all: needs openssl"]
async fn the_authority_of_an_operator_works_and_keeps_its_key() {
    let directory = tempfile::tempdir().expect("directory");
    let file = |name| directory.path().join(name);
    run(Command::new("sh")
        .args(["-ec", AUTHORITIES])
        .current_dir(&directory));
    for authority in [file("rsa.pem"), file("ec.pem")] {
        let mut cluster = Cluster::prepare(1, &[]);
        cluster.close();
        let member = cluster.member(0);
        member.forget_settings();
        member.set(&["--ca", authority.to_str().expect("text")]);
        member.start();
        cluster.leader().await;
        let published = cluster.members()[0].data().join("tls/ca.pem");
        let certificates = fs::read_to_string(&published).expect("file");
        assert!(!certificates.contains("PRIVATE KEY"));
        assert!(is_trusted(&cluster, &published, &[]));
        assert!(is_trusted(&cluster, &file("rsa.crt"), &[]));
        let shown = cluster.raftctl(0).run(&["ca", "show"]);
        assert!(shown.code == 0 && certificates.starts_with(&shown.text()));

        cluster.member(0).kill();
        fs::copy(&authority, &published).expect("copy");
        cluster.member(0).start();
        cluster.leader().await;
        assert_eq!(fs::read_to_string(&published).expect("file"), certificates);
        wait_for("the log has a warning", async || {
            let log = cluster.members()[0].stderr();
            log.contains("removed the private key").then_some(())
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "test-all: needs openssl"]
async fn expired_certificates_cause_alarms() {
    let mut cluster = Cluster::prepare(1, &[]);
    cluster.close();
    let (key, mut params) = (
        KeyPair::generate().expect("key"),
        CertificateParams::default(),
    );
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(2021, 1, 1);
    let certificate = params.self_signed(&key).expect("certificate");
    let file = cluster.directory().join("expired.pem");
    fs::write(&file, certificate.pem() + &key.serialize_pem()).expect("file");
    let file = file.to_str().expect("text");
    let member = cluster.member(0);
    member.forget_settings();
    member.set(&["--ca", file, "--tls-cert", file, "--tls-key", file]);
    member.start();
    cluster.leader().await;
    let health = local(&cluster, 0, &["health"]);
    let printed = health.text() + &health.stderr;
    assert_eq!(health.code, 1, "{printed}");
    for alarm in ["in --tls-cert expired", "in tls/ca.key expired"] {
        assert!(printed.contains(alarm), "{printed}");
    }
    let token = local(&cluster, 0, &["user", "add", "prometheus", "monitor"]).text();
    let url = format!("https://{}/metrics", cluster.address(0));
    let metrics = curl(&["--insecure", "--oauth2-bearer", token.trim(), &url]).expect("response");
    let metrics = String::from_utf8(metrics.body).expect("text");
    for line in [
        "raftnode_alarms 2",
        "raftnode_ca_expiry_timestamp_seconds 1609459200",
    ] {
        assert!(metrics.lines().any(|it| it == line), "{line}: {metrics}");
    }
}

#[tokio::test]
#[ignore = "test-all: needs openssl"]
async fn tls_1_2_is_an_option_for_clients_only() {
    let mut cluster = start(1, &[]).await;
    let authority = cluster.members()[0].data().join("tls/ca.pem");
    let old = ["--tls-max", "1.2"];
    assert!(!is_trusted(&cluster, &authority, &old));
    wait_for("the log names the option", async || {
        let log = cluster.members()[0].stderr();
        log.contains("--tls-min-version 1.2").then_some(())
    })
    .await;

    cluster.member(0).kill();
    cluster.member(0).set(&["--tls-min-version", "1.2"]);
    cluster.member(0).start();
    cluster.leader().await;
    assert!(is_trusted(&cluster, &authority, &old));
    let peer = cluster.members()[0].peer();
    assert!(super::openssl(&["s_client", "-connect", peer, "-tls1_3"]).0);
    assert!(!super::openssl(&["s_client", "-connect", peer, "-tls1_2"]).0);
}
