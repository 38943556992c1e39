//! The flags that say how S3 is reached, for `serve` and `backup`.

use super::table::{Family, Flag, Offer};

pub(crate) const S3: Family = Family {
    heading: "S3",
    flags: &[
        Flag::value(
            "s3-endpoint",
            "URL",
            "The server for s3:// URLs, as https://HOST[:PORT]; with http:// nothing is encrypted. \
             Default: AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or Amazon's server of the region.",
        ),
        Flag::value(
            "s3-region",
            "REGION",
            "The bucket's region. Default: AWS_REGION, AWS_DEFAULT_REGION, or us-east-1.",
        ),
        Flag::value(
            "s3-url-style",
            "STYLE",
            "Where requests name the bucket. path: after the host. virtual-host: before it. \
             Default: virtual-host at Amazon, path with an endpoint.",
        )
        .offer(Offer::OneOf(&["path", "virtual-host"])),
        Flag::file(
            "s3-ca",
            "The CAs that the server's certificate is checked with. Default: those of this \
             machine.",
        ),
        Flag::file(
            "s3-credentials-file",
            "A file like ~/.aws/credentials, of which the profile default is used. It is read for \
             each request. Default: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and \
             AWS_SESSION_TOKEN. Roles of a machine or a pod are not looked up.",
        ),
    ],
};
