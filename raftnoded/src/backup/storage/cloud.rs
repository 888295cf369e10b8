//! The settings of cloud storage. They come from the environment.
//!
//! `object_store` panics at the first request if a setting cannot be part of a URL or a header, so each one
//! is checked here.

use std::{sync::Arc, time::Duration};

use hyper::Uri;
use object_store::{
    ObjectStore, RetryConfig, aws::AmazonS3Builder, azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
};
use url::Url;

use super::{StorageError, transport::Connector};

/// The setting that adds a checksum to each upload to S3.
const CHECKSUM: &str = "checksum_algorithm";

/// The settings that apply unless a variable has another value.
const DEFAULTS: [(&str, &str); 4] = [
    // A part may take long.
    ("timeout", "2 minutes"),
    // Only the environment names an endpoint, so HTTP is what the operator wants.
    ("allow_http", "true"),
    // Some services for S3 can only delete one object per request.
    ("disable_bulk_delete", "true"),
    // A bucket of S3 with Object Lock demands a checksum.
    (CHECKSUM, "sha256"),
];

/// How long a download may be silent, unless a variable sets a timeout.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Opens a bucket or a container, without contacting it.
pub(super) fn open(
    scheme: &str,
    container: &str,
    retry_timeout: Duration,
    environment: &[(String, String)],
) -> Result<Arc<dyn ObjectStore>, StorageError> {
    // Only the timeout limits the retries.
    let retry = RetryConfig {
        max_retries: usize::MAX,
        retry_timeout,
        ..RetryConfig::default()
    };

    // Some services for S3 know no checksums. The tools of AWS have the same variable for them.
    let checksums = variable(environment, "AWS_REQUEST_CHECKSUM_CALCULATION");
    let wants_checksums = !checksums.eq_ignore_ascii_case("when_required");

    // The three builders have the same methods but no common trait, so a macro configures them.
    macro_rules! store {
        ($builder:ident, $with_container:ident, $prefixes:expr) => {{
            let mut builder = $builder::new();
            for (key, value) in DEFAULTS {
                if (key != CHECKSUM || wants_checksums)
                    && let Ok(key) = key.parse()
                {
                    builder = builder.with_config(key, value);
                }
            }

            // Apply the variables that have a prefix of this provider and name one of its settings.
            let mut stall_timeout = Some(STALL_TIMEOUT);
            for (name, value) in environment {
                // A secret that was made with `echo` ends with a newline, so trim the value.
                let value = value.trim();
                if $prefixes.iter().any(|prefix| name.starts_with(prefix))
                    && !value.is_empty()
                    && let Ok(key) = name.to_ascii_lowercase().parse()
                {
                    check(name, value)?;
                    builder = builder.with_config(key, value);

                    // A timeout from the operator replaces the one for silent downloads.
                    if let Some((_, "TIMEOUT" | "READ_TIMEOUT")) = name.split_once('_') {
                        stall_timeout = None;
                    }
                }
            }

            let builder = builder.$with_container(container).with_retry(retry);
            let connector = Connector { stall_timeout };
            Arc::new(builder.with_http_connector(connector).build()?)
        }};
    }

    Ok(match scheme {
        "s3" => {
            check_encryption(environment)?;
            store!(AmazonS3Builder, with_bucket_name, ["AWS_"])
        }
        "gs" => store!(
            GoogleCloudStorageBuilder,
            with_bucket_name,
            ["GOOGLE_", "SERVICE_ACCOUNT"]
        ),
        _ => store!(
            MicrosoftAzureBuilder,
            with_container_name,
            ["AZURE_", "IDENTITY_ENDPOINT"]
        ),
    })
}

/// Returns the value of a variable, which is empty if it is not set.
fn variable<'a>(environment: &'a [(String, String)], wanted: &str) -> &'a str {
    let found = environment.iter().find(|(name, _)| name == wanted);
    found.map_or("", |(_, value)| value.trim())
}

/// Rejects a key that `object_store` would ignore. The backups would lack the encryption that the operator wants.
fn check_encryption(environment: &[(String, String)]) -> Result<(), StorageError> {
    const KIND: &str = "AWS_SERVER_SIDE_ENCRYPTION";
    let value = |name| variable(environment, name);
    for (key, kind) in [
        ("AWS_SSE_KMS_KEY_ID", "aws:kms"),
        ("AWS_SSE_CUSTOMER_KEY_BASE64", "sse-c"),
    ] {
        if !value(key).is_empty() && !value(KIND).starts_with(kind) {
            return Err(StorageError::new(format!(
                "the environment variable {key} has no effect without {KIND}={kind}; set both, or neither"
            )));
        }
    }
    Ok(())
}

/// Checks the value of a variable. The error omits the value, which may be a secret.
fn check(name: &str, value: &str) -> Result<(), StorageError> {
    let is = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
    let is_endpoint = name.contains("_ENDPOINT") && !name.contains("USE_");
    let (is_valid, expected) = if is(&["SERVICE_ACCOUNT_KEY", "_CERTIFICATE"]) {
        // JSON and PEM have several lines.
        return Ok(());
    } else if is_endpoint || is(&["_BASE_URL", "_SERVICE_URL", "_FULL_URI", "_AUTHORITY_HOST"]) {
        (is_url(value), "a URL, such as https://HOST:PORT")
    } else if is(&["_REGION"]) {
        let is_valid = is_url(&format!("https://s3.{value}.example"));
        (is_valid, "the name of a region, such as us-east-1")
    } else if is(&["_TIMEOUT"]) {
        let timeout = humantime::parse_duration(value);
        let is_valid = timeout.is_ok_and(|it| !it.is_zero() && it.as_secs() <= u32::MAX.into());
        (is_valid, "a duration, such as 30s")
    } else {
        let is_valid = !value.contains(char::is_control);
        (is_valid, "one line without control characters")
    };
    match is_valid {
        true => Ok(()),
        false => Err(StorageError::new(format!(
            "the environment variable {name} must be {expected}"
        ))),
    }
}

/// Returns whether both parsers of `object_store` accept a URL.
fn is_url(text: &str) -> bool {
    let is_http = |uri: Uri| matches!(uri.scheme_str(), Some("http" | "https"));
    text.parse().is_ok_and(is_http) && Url::parse(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(scheme: &str, name: &str, value: &str) -> Result<(), String> {
        let environment = [
            ("AWS_ACCESS_KEY_ID", "test"),
            ("AWS_SECRET_ACCESS_KEY", "test"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
            (name, value),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let store = open(scheme, "backups", Duration::ZERO, &environment);
        store.map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn an_unusable_variable_is_named_without_its_value() {
        for (scheme, name, value) in [
            ("s3", "AWS_ACCESS_KEY_ID", "two\nlines"),
            ("s3", "AWS_SESSION_TOKEN", "bell\x07"),
            ("s3", "AWS_ENDPOINT_URL", "127.0.0.1:9000"),
            ("s3", "AWS_ENDPOINT_URL_S3", "http://127.0.0.1:99999"),
            ("s3", "AWS_ENDPOINT", "http://127.0.0.1/a b"),
            ("s3", "AWS_REGION", "us east"),
            ("s3", "AWS_TIMEOUT", "45"),
            ("s3", "AWS_SSE_KMS_KEY_ID", "alias/backups"),
            ("s3", "AWS_SSE_CUSTOMER_KEY_BASE64", "dGVzdA=="),
            ("gs", "GOOGLE_BASE_URL", "localhost"),
            ("az", "AZURE_STORAGE_ENDPOINT", "localhost:10000"),
            ("az", "AZURE_STORAGE_TOKEN", "two\nlines"),
        ] {
            let error = opened(scheme, name, value).unwrap_err();
            assert!(error.contains(name) && !error.contains(value), "{error}");
        }
    }

    #[test]
    fn a_missing_account_is_a_lack_of_credentials() {
        let environment = [
            ("AZURE_STORAGE_ACCOUNT_KEY", "dGVzdA=="),
            ("AZURE_STORAGE_ENDPOINT", "http://127.0.0.1:1"),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned()));

        let store = open("az", "backups", Duration::ZERO, &environment);
        let error = store.map(drop).unwrap_err().to_string();
        assert!(error.contains("has no credentials"), "{error}");
    }

    #[test]
    fn empty_padded_and_unrelated_variables_do_no_harm() {
        for (name, value) in [
            ("AWS_ACCESS_KEY_ID", "test\r\n"),
            ("AWS_ENDPOINT_URL_S3", ""),
            ("AWS_ENDPOINT_URL_SQS", "localhost"),
            ("AZURE_STORAGE_ENDPOINT", "localhost"),
        ] {
            assert_eq!(opened("s3", name, value), Ok(()), "{name}");
        }
    }
}
