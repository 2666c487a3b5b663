# A static rcc on scratch. Build it in the repository's root, whose go.work it needs:
#   docker build -f cmd/rcc/Dockerfile -t rcc .
# The image also has the licences and the public CAs. Without arguments, it runs "rcc exporter --listen :9476":
#   docker run -p 9476:9476 -e RCC_BROKERS=kafka-1:9092 rcc
#   docker run -p 9476:9476 -v /etc/kafka:/etc/kafka:ro rcc exporter --listen :9476 -F /etc/kafka/client.properties
# It runs as user 65532, which needs read access to mounted files. Mount a directory, so that it sees replaced files.
ARG GO_IMAGE=docker.io/library/golang:1.26

FROM ${GO_IMAGE} AS build
ENV CGO_ENABLED=0
WORKDIR /src
COPY . .
RUN ["/usr/local/go/bin/go", "build", "-trimpath", "-ldflags=-s -w", "-o", "/rcc", "./cmd/rcc"]
RUN ["/usr/local/go/bin/go", "run", "-trimpath", "./internal/tools/licenses", "./cmd/rcc", "/THIRD_PARTY_LICENSES"]

FROM scratch
# For brokers and token endpoints whose certificates come from a public CA.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /rcc /src/LICENSE /THIRD_PARTY_LICENSES /
# A number lets Kubernetes verify runAsNonRoot.
USER 65532:65532
EXPOSE 9476
ENTRYPOINT ["/rcc"]
CMD ["exporter", "--listen", ":9476"]
