# The context is a folder with the Linux tarball of one release: docker build -f deploy/Dockerfile -t sendoff dist
FROM debian:12-slim AS unpack
COPY sendoff-*-unknown-linux-*.tar.gz /dist/
# A build for another processor has only the static binary.
RUN set -- /dist/sendoff-*-"$(uname -m)"-unknown-linux-gnu.tar.gz \
    && if [ ! -f "$1" ]; then set -- /dist/sendoff-*-"$(uname -m)"-unknown-linux-musl.tar.gz; fi \
    && if [ $# -ne 1 ] || [ ! -f "$1" ]; then echo "expected one tarball for $(uname -m), found:" /dist/* >&2; exit 1; fi \
    && mkdir /sendoff \
    && tar --extract --file "$1" --directory /sendoff --strip-components 1 --no-same-owner

FROM debian:12-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --create-home --home-dir /var/lib/sendoff sendoff
COPY --from=unpack /sendoff/sendoff /usr/local/bin/
COPY --from=unpack /sendoff/LICENSE-* /usr/share/doc/sendoff/
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001
RUN sendoff --version
WORKDIR /var/lib/sendoff
HEALTHCHECK --interval=10s --start-period=30s CMD ["sendoff", "health"]
ENTRYPOINT ["sendoff"]
CMD ["relay"]
