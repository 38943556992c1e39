# The environment in which releases are compiled. AlmaLinux 9 keeps glibc 2.34 for its whole lifetime.
# packaging/release/compile mounts the sources and the Rust toolchain.
FROM docker.io/library/almalinux:9.6
# Redis provides the clients for packaging/pgo/train. The base image already contains curl, and Python for dnf.
RUN dnf -y module enable redis:7 \
 && dnf -y install --setopt=install_weak_deps=False diffutils findutils gawk gcc make redis \
 && dnf clean all
# This distribution's gcc defaults to x86-64-v2, which some virtual machines do not support.
ENV CFLAGS_x86_64_unknown_linux_gnu=-march=x86-64
