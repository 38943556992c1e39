//! The flags that say how S3 is reached, for `serve` and `backup`.

use quorate_backup::s3::Encryption;

use super::table::{Family, Flag, Offer};

pub(crate) const S3: Family = Family {
    heading: "S3",
    flags: &[
        Flag::value(
            "s3-endpoint",
            "URL",
            "The server for s3:// URLs, as https://HOST[:PORT]; with http:// nothing is encrypted. \
             Default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, the profile's endpoint_url, or \
             Amazon's server of the region.",
        ),
        Flag::value(
            "s3-region",
            "REGION",
            "The bucket's region. Default: AWS_REGION, AWS_DEFAULT_REGION, the profile's, or \
             us-east-1.",
        ),
        Flag::value(
            "s3-url-style",
            "STYLE",
            "Where requests name the bucket. path: after the host. virtual-host: before it. \
             Default: the profile's addressing_style, or virtual-host at Amazon and path with an \
             endpoint.",
        )
        .offer(Offer::OneOf(&["path", "virtual-host"])),
        Flag::file(
            "s3-ca",
            "The CAs that the server's certificate is checked with. Default: AWS_CA_BUNDLE, the \
             profile's ca_bundle, or those of this machine.",
        ),
        Flag::file(
            "s3-credentials-file",
            "A file like ~/.aws/credentials, or with the output of `aws configure \
             export-credentials` or `aws sts`. It is read for each request. Default: \
             AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or the files in \
             ~/.aws. Roles of a machine or a pod are not looked up.",
        ),
        Flag::value(
            "s3-profile",
            "NAME",
            "The profile in those files. Default: AWS_PROFILE, or default.",
        ),
        Flag::value(
            "s3-sse",
            "ALGORITHM",
            "Asks the server to encrypt new objects: AES256 (SSE-S3), aws:kms or aws:kms:dsse. \
             Default: as the bucket is set up.",
        )
        .offer(Offer::OneOf(Encryption::ALGORITHMS)),
        Flag::value(
            "s3-sse-kms-key-id",
            "KEY",
            "The id, ARN or alias of the KMS key for new objects. It implies --s3-sse aws:kms.",
        ),
    ],
};
