# The image of a member, with the same files as that of packaging/release:
#
#   docker build -f node-agent/Dockerfile --build-arg QUORATE_COMMIT=$(git rev-parse HEAD) -t quorate/agent:0.1.0 .
FROM docker.io/library/rust:1.95-slim-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends ipxe jq
WORKDIR /src
COPY . .
# The build context has no .git. Without this argument, the binary reports its commit as unknown.
ARG QUORATE_COMMIT
ARG SOURCE_DATE_EPOCH
RUN packaging/image-root quorate-agent /image

FROM scratch
ARG QUORATE_COMMIT
LABEL org.opencontainers.image.title="quorate-agent"
LABEL org.opencontainers.image.description="A member of a highly available TFTP server, key-value store or ADC hub"
LABEL org.opencontainers.image.licenses="Apache-2.0"
LABEL org.opencontainers.image.revision="$QUORATE_COMMIT"
COPY --from=build /image/ /
ENV PATH=/bin
USER 65532:65532
ENTRYPOINT ["/bin/quorate-agent"]
