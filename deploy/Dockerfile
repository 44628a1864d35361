# An image that contains only the static binary. Build it from the root of the repository:
#   docker build -f deploy/Dockerfile -t baton:0.10.0 .
# `cargo xtask release` creates the same image from its own binary, without Docker.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
ARG BATON_COMMIT
RUN cargo rustc --profile dist --locked -p baton-server --bin baton -- -C target-feature=+crt-static
RUN install -D target/dist/baton /image/root/usr/bin/baton \
    && install -D -m 644 /etc/ssl/certs/ca-certificates.crt -t /image/root/etc/ssl/certs \
    && install -D -m 644 LICENSE NOTICE deploy/packages/other-licenses.txt \
        -t /image/root/usr/share/doc/baton \
    && mkdir /image/data

FROM scratch
COPY --from=build /image/root /
# A new volume inherits the owner of this empty directory.
COPY --from=build --chown=7600:7600 /image/data /var/lib/baton
USER 7600:7600
VOLUME /var/lib/baton
ENV BATON_DATA=/var/lib/baton PATH=/usr/bin
EXPOSE 7600 7700
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/baton"]
CMD ["serve"]
