//! Defines the S3 connection flags that `serve`, `backup` and `import` share.

use quorate_backup::s3::Encryption;

use super::table::{Completion, Flag, FlagGroup};

pub(crate) const S3: FlagGroup = FlagGroup {
    heading: "S3",
    flags: &[
        Flag::value(
            "s3-endpoint",
            "URL",
            "The S3 endpoint, as https://HOST[:PORT]. An http:// endpoint disables TLS. Default: \
             the first of AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL and the AWS profile's \
             endpoint_url that is set, otherwise the AWS endpoint for the region.",
        )
        .reloaded_on_sighup(),
        Flag::value(
            "s3-region",
            "REGION",
            "The bucket's region. Default: the first of AWS_REGION, AWS_DEFAULT_REGION and the \
             AWS profile's region that is set, otherwise us-east-1.",
        )
        .reloaded_on_sighup(),
        Flag::value(
            "s3-url-style",
            "STYLE",
            "The S3 addressing style. `path` puts the bucket name in the URL path, and \
             `virtual-host` puts it in the host name. Default: the AWS profile's addressing_style \
             if set, otherwise `virtual-host` for AWS and `path` for a custom endpoint.",
        )
        .reloaded_on_sighup()
        .offer(Completion::OneOf(&["path", "virtual-host"])),
        Flag::file(
            "s3-ca",
            "The CA certificates for verifying the S3 server. Default: AWS_CA_BUNDLE or the AWS \
             profile's ca_bundle if set, otherwise the system's CA certificates.",
        )
        .reloaded_on_sighup(),
        Flag::file(
            "s3-credentials-file",
            "A file that contains the S3 credentials. It can use the format of \
             ~/.aws/credentials, or contain the output of `aws configure export-credentials` or \
             `aws sts`. The file is reread for each request. Default: the variables \
             AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or the files in \
             ~/.aws. To use an IAM role instead, set --s3-role-source.",
        )
        .reloaded_on_sighup(),
        Flag::value(
            "s3-profile",
            "NAME",
            "The profile to use in the AWS credentials and config files. Default: AWS_PROFILE if \
             set, otherwise `default`.",
        )
        .reloaded_on_sighup(),
        Flag::value(
            "s3-role-source",
            "SOURCE",
            "Access S3 with the IAM role of this machine. The source is `instance` for EC2, \
             `container` for ECS and EKS Pod Identity, `web-identity` for IRSA, or `auto` to \
             select one from the environment. --s3-credentials-file and --s3-profile take \
             precedence. Default: no role is used, and no metadata service is contacted.",
        )
        .reloaded_on_sighup()
        .offer(Completion::OneOf(&["auto", "web-identity", "container", "instance"])),
        Flag::value(
            "s3-sse",
            "ALGORITHM",
            "The server-side encryption to request for new objects: AES256 (SSE-S3), aws:kms or \
             aws:kms:dsse. Default: the bucket's encryption configuration.",
        )
        .reloaded_on_sighup()
        .offer(Completion::OneOf(Encryption::ALGORITHMS)),
        Flag::value(
            "s3-sse-kms-key-id",
            "KEY",
            "The ID, ARN or alias of the KMS key for new objects. Implies --s3-sse aws:kms.",
        )
        .reloaded_on_sighup(),
    ],
};
