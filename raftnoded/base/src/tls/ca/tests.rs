use rcgen::{CustomExtension, GeneralSubtree, NameConstraints};

use super::*;

/// Returns the key and the certificate of a CA.
fn operator(change: impl FnOnce(&mut CertificateParams)) -> (String, String) {
    let (key, mut params) = (new_key().unwrap(), authority());
    params
        .distinguished_name
        .push(DnType::CommonName, "Example");
    change(&mut params);
    (key.serialize_pem(), params.self_signed(&key).unwrap().pem())
}

fn accept(text: String) -> Result<Authority, String> {
    let authority = Authority::read_new(&AuthorityFile(text))?;
    authority.check(&["localhost".to_owned()])?;
    Ok(authority)
}

#[test]
fn only_the_certificate_is_published_whatever_the_layout_of_the_file() {
    let (key, certificate) = operator(|_| {});
    let (_, unrelated) = operator(|_| {});
    let both = format!("{certificate}{key}");
    for text in [
        format!("{key}{certificate}"),
        format!("{unrelated}Bag Attributes\n{both}"),
        format!("{}{key}", certificate.trim_end()),
        format!("\u{feff}{both}"),
        both.replace('\n', "\r\n"),
        both.replace('\n', " \n  "),
        both,
    ] {
        assert_eq!(accept(text).unwrap().certificates(), certificate);
    }
}

#[test]
fn a_file_that_cannot_work_is_refused_with_the_reason() {
    let (key, certificate) = operator(|_| {});
    let (other_key, _) = operator(|_| {});
    let with = |change: fn(&mut CertificateParams)| {
        let (key, certificate) = operator(change);
        key + &certificate
    };
    let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let constrained = with(|it| {
        it.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("example.com".to_owned())],
            excluded_subtrees: Vec::new(),
        });
    });
    for (text, reason) in [
        (certificate.clone(), "no private key"),
        (key.clone(), "no certificate in PEM"),
        (format!("{other_key}{certificate}"), "belongs to its key"),
        (format!("{key}{other_key}{certificate}"), "several"),
        (format!("{encrypted}{certificate}"), "password"),
        (format!("{certificate}{}", &key[..80]), "incomplete"),
        (with(|it| it.is_ca = IsCa::ExplicitNoCa), "CA:TRUE"),
        (
            with(|it| it.key_usages = vec![KeyUsagePurpose::CrlSign]),
            "keyCertSign",
        ),
        (
            with(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]),
            "serverAuth",
        ),
        (constrained, "must allow raftnode.internal, localhost"),
    ] {
        let error = accept(text).err().unwrap();
        assert!(error.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn a_path_length_may_have_more_than_32_bits() {
    let constraints = yasna::construct_der(|der| {
        der.write_sequence(|fields| {
            fields.next().write_bool(true);
            fields.next().write_u64(1 << 32);
        });
    });
    let (key, certificate) = operator(|params| {
        params.is_ca = IsCa::NoCa;
        params.custom_extensions = vec![CustomExtension::from_oid_content(
            &[2, 5, 29, 19],
            constraints,
        )];
    });

    assert_eq!(accept(key + &certificate).err(), None);
}

#[test]
fn each_certificate_has_its_own_serial_number() {
    let authority = accept(AuthorityFile::generate().unwrap().0).unwrap();
    assert_eq!(authority.validity().unwrap().expiry(), None);
    let member = new_key().unwrap();
    let serial = || {
        let chain = authority.certify(&member, &[]).unwrap();
        let signed = x509::fields(&chain[0]).unwrap().remove(0);
        x509::fields(&signed).unwrap().remove(1)
    };
    assert_ne!(serial(), serial());
}
