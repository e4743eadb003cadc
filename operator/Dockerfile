# The image of the operator: docker build -f operator/Dockerfile -t quorate/operator:0.1.0 .
FROM docker.io/library/rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
# Linked so that it needs no file beside it.
RUN cargo rustc --locked --profile dist -p operator --bin quorate-operator -- -C target-feature=+crt-static \
    -C link-arg=-Wl,-z,pack-relative-relocs

FROM scratch
# The public CAs, for HTTPS servers without a CA file of their own.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /src/target/dist/quorate-operator /bin/quorate-operator
USER 65532:65532
ENTRYPOINT ["/bin/quorate-operator"]
