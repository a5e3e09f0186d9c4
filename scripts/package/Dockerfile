# From the top of the source tree: docker build -f scripts/package/Dockerfile -t moonclave:1.2.0 .
ARG BASE=debian:bookworm-slim

FROM $BASE AS build
WORKDIR /source
COPY scripts/deps scripts/needs scripts/
RUN scripts/deps && apt-get install -y --no-install-recommends dpkg-dev git
COPY . .
ENV RELEASE=1
RUN make -s -j"$(nproc)" CFLAGS= && scripts/package/deb /packages

FROM $BASE
COPY --from=build /packages /packages
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates tzdata /packages/*.deb \
    && rm -rf /packages /var/lib/apt/lists/* \
    && install -d -o 10001 -g 0 -m 770 /data /secret
# With group 0, the node can read a secret that Kubernetes mounts.
USER 10001:0
WORKDIR /data
EXPOSE 5001 9091
ENTRYPOINT ["moonclave"]
CMD ["help"]
