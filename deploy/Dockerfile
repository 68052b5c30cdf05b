# From the repository root: docker build -f deploy/Dockerfile -t sendoff .
FROM rust:1.95-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends cmake libssl-dev zlib1g-dev
WORKDIR /src
COPY . .
RUN cargo install --locked --path crates/cli --root /out

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates libssl3 libstdc++6 zlib1g \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --create-home --home-dir /var/lib/sendoff sendoff
COPY --from=build /out/bin/sendoff /usr/local/bin/sendoff
USER 10001
WORKDIR /var/lib/sendoff
ENTRYPOINT ["sendoff"]
CMD ["relay"]
