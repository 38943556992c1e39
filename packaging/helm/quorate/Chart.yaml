apiVersion: v2
name: quorate
description: A key-value store on Raft that speaks the Redis protocol and HTTP
type: application
# packaging/release/chart replaces this with the release's version.
version: 0.1.0
# The first version whose pods can sleep before they stop without a feature gate.
kubeVersion: ">=1.30.0-0"
