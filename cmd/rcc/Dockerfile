# A static rcc on scratch. Build it in the repository's root, whose go.work it needs:
#   docker build -f cmd/rcc/Dockerfile -t rcc .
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
