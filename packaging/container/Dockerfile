# The image: the binary on a small Debian, not as root, with its data in /data.
ARG BUILDER=docker.io/library/rust:1.100-bookworm
ARG RUNTIME=docker.io/library/debian:bookworm-slim

FROM ${BUILDER} AS build
WORKDIR /src
ENV CARGO_PROFILE_RELEASE_STRIP=true
# The builder's own toolchain. Otherwise rust-toolchain.toml would fetch another one, without the tools below.
ENV RUSTUP_TOOLCHAIN=${RUST_VERSION}
# The tools for a profile-guided build. With PGO=no the build takes half the time, and the nodes are slower.
ARG PGO=yes
RUN [ "$PGO" = no ] || { rustup component add llvm-tools && apt-get update && apt-get install -y redis-tools curl; }
RUN command -v python3 || { apt-get update && apt-get install -y python3; }
COPY . .
RUN mkdir /image && python3 packaging/licenses.py >/image/LICENSES.txt
# For `quorate --version`: the repository is not copied.
ARG SOURCE_COMMIT
RUN if [ "$PGO" = no ]; then packaging/pgo/build --or-plain; else packaging/pgo/build; fi \
 && mkdir -p /image/data /image/certs \
 && cp target/pgo/quorate /image/quorate
# The small Debian has no CAs, and backups to S3 need them.
RUN [ ! -e /etc/ssl/certs/ca-certificates.crt ] || cp /etc/ssl/certs/ca-certificates.crt /image/certs/

FROM ${RUNTIME}
COPY --from=build /image/quorate /usr/bin/quorate
COPY --from=build /image/LICENSES.txt /usr/share/doc/quorate/copyright
COPY --from=build /image/certs /etc/ssl/certs
# Numbers, so that the image needs no entry in /etc/passwd and an orchestrator can see that this is not root.
COPY --from=build --chown=65532:65532 /image/data /data
USER 65532:65532
ENV QUORATE_DATA_DIR=/data QUORATE_LISTEN=0.0.0.0:7400
VOLUME /data
EXPOSE 7400
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=3s --start-period=10s CMD ["quorate", "health"]
ENTRYPOINT ["quorate"]
CMD ["serve"]
