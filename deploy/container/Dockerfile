# An image with all programs, built from the Debian package. In the repository:
#
#   make package && podman build --tag holdfast --file deploy/container/Dockerfile target      # or docker build
#
# It needs only the base image and Debian's packages. BASE may be any Debian 12.
ARG BASE=docker.io/library/debian:12-slim
FROM ${BASE}
COPY holdfast_*.deb /tmp/
RUN apt-get update \
 && apt-get install -y --no-install-recommends /tmp/holdfast_*.deb \
 && rm -rf /tmp/holdfast_*.deb /var/lib/apt/lists/* \
 && install -d -o holdfast -g holdfast -m 700 /var/lib/holdfast
VOLUME /var/lib/holdfast
EXPOSE 9460 9000 9007
CMD ["holdfast", "--help"]
