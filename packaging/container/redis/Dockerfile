# The image that replaces the images of Redis and Valkey (docs/use/redis-server.md). It takes the binary from the main image.
ARG QUORATE=localhost/quorate
ARG RUNTIME=docker.io/library/debian:bookworm-slim

FROM ${QUORATE} AS quorate

FROM ${RUNTIME}
# Health checks and backup scripts call redis-cli.
RUN command -v redis-cli || { apt-get update && apt-get install -y --no-install-recommends redis-tools && rm -rf /var/lib/apt/lists/*; }
COPY --from=quorate /usr/bin/quorate /usr/bin/quorate
COPY --from=quorate /usr/share/doc/quorate /usr/share/doc/quorate
COPY --from=quorate /etc/ssl/certs /etc/ssl/certs
COPY docker-entrypoint.sh /usr/local/bin/
COPY cli.sh /usr/local/bin/redis-cli
# 999 is the user of both images, and therefore owns existing volumes. A service may select that user by either name, or select any other ID.
RUN groupmod --non-unique --gid 999 redis \
 && usermod --non-unique --uid 999 --gid 999 redis \
 && groupadd --non-unique --gid 999 valkey \
 && useradd --system --non-unique --uid 999 --gid 999 --home-dir /data --shell /usr/sbin/nologin valkey \
 && install -d -o 999 -g 999 -m 1777 /data /run/valkey
# Debian's sh does not execute the command of `sh -c` in its own process, so the server would never receive SIGTERM. Bash does.
RUN ln -s /usr/bin/quorate /usr/local/bin/redis-server \
 && ln -s /usr/bin/quorate /usr/local/bin/valkey-server \
 && ln -s redis-cli /usr/local/bin/valkey-cli \
 && ln -s /bin/bash /usr/local/bin/sh
# As in both images, other containers can connect without a password unless the configuration says otherwise.
ENV QUORATE_REDIS_PROTECTED_MODE=no
VOLUME /data
WORKDIR /data
EXPOSE 6379
STOPSIGNAL SIGTERM
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]
