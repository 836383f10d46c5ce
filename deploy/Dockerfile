# docker build -f deploy/Dockerfile -t bsmtpd:2.0.0 .
FROM golang:1.27-bookworm AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -pgo=deploy/bsmtpd.pgo -ldflags=-s -o /out/bsmtpd ./cmd/bsmtpd

FROM debian:bookworm-slim
# CA certificates for verifying remote servers.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/bsmtpd /usr/bin/bsmtpd
RUN useradd --system --uid 10025 --user-group --no-create-home --shell /usr/sbin/nologin bsmtpd && \
    install -d -o bsmtpd -g bsmtpd -m 0750 /var/lib/bsmtpd
USER 10025:10025
# Use a subdirectory, created at the first start, because the volume may contain lost+found.
ENV BSMTPD_NODE_DATA_DIR=/var/lib/bsmtpd/data
VOLUME /var/lib/bsmtpd
# SMTP, HTTP API, RADIUS accounting, cluster
EXPOSE 2525 8025 18130/udp 2600
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/bsmtpd"]
CMD ["serve"]
