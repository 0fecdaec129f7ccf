# Builds an image with the same files and settings as `cargo xtask package --only image`, on any host with Docker or Podman.
# docs/how-to/install.md has the command.
FROM docker.io/library/rust:1.100-bookworm AS build
RUN apt-get update && apt-get install --yes --no-install-recommends cmake
WORKDIR /source
COPY . .
RUN cargo xtask package --only rootfs --out /package && mv /package/tidegate-*-rootfs /rootfs && mv /rootfs/var/lib/tidegate /home-dir

FROM scratch
COPY --from=build /rootfs/ /
COPY --from=build --chown=65532:65532 /home-dir /var/lib/tidegate
LABEL org.opencontainers.image.title=Tidegate org.opencontainers.image.licenses=Apache-2.0
USER 65532:65532
ENV PATH=/usr/bin
WORKDIR /var/lib/tidegate
CMD ["tidegate", "--help"]
