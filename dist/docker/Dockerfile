# From the root of the repository: docker build -f dist/docker/Dockerfile -t peerage .
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --profile production --locked && strip target/production/peerage

FROM debian:bookworm-slim
# Encrypted backups need age.
RUN apt-get update && apt-get install -y --no-install-recommends age && rm -rf /var/lib/apt/lists
# `peerage model fetch` needs the public CAs.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /src/target/production/peerage /usr/local/bin/
RUN useradd --uid 10001 --user-group --no-create-home --home-dir /var/lib/peerage peerage \
    && install -d -o peerage -g peerage /var/lib/peerage /etc/peerage
USER 10001:10001
ENV PEERAGE_HOST=0.0.0.0 \
    PEERAGE_HTTP_PORT=8379 \
    PEERAGE_DATA_DIR=/var/lib/peerage/data \
    PEERAGE_MODEL_DIR=/var/lib/peerage/model
VOLUME /var/lib/peerage
# Clients, other nodes, HTTP.
EXPOSE 6379 7379 8379
ENTRYPOINT ["peerage"]
CMD ["serve"]
