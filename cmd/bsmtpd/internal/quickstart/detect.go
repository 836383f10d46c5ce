package quickstart

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"bsmtpd/host"
	"bsmtpd/node/config"
)

const (
	probeTimeout  = 3 * time.Second
	maxProbeReply = 4 << 10
)

// detectScanners returns the addresses of a local Rspamd and clamd, each empty if the scanner does not respond.
func detectScanners(ctx context.Context, network host.Net) (rspamd, clamd string) {
	return findScanner(ctx, network, "GET /ping HTTP/1.0\r\n\r\n", "pong", "127.0.0.1:11333"),
		findScanner(ctx, network, "zPING\x00", "PONG", "/run/clamav/clamd.ctl", "/run/clamd.scan/clamd.sock", "127.0.0.1:3310")
}

// findScanner returns the first address whose reply to ping contains pong.
func findScanner(ctx context.Context, network host.Net, ping, pong string, addresses ...string) string {
	for _, address := range addresses {
		if strings.Contains(probe(ctx, network, address, ping), pong) {
			return address
		}
	}
	return ""
}

// probe sends a request and returns the reply, which is empty if there is none.
func probe(ctx context.Context, network host.Net, address, request string) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	protocol := "tcp"
	if strings.HasPrefix(address, "/") {
		protocol = "unix"
	}
	conn, err := network.Dial(ctx, protocol, netip.Addr{}, address)
	if err != nil {
		return ""
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(probeTimeout))
	io.WriteString(conn, request)
	reply, _ := io.ReadAll(io.LimitReader(conn, maxProbeReply))
	return string(reply)
}

// warnOfBusyPorts warns about the listeners whose port another program has, such as the mail server being replaced.
func (r *run) warnOfBusyPorts(c *config.Config) {
	var busy []string
	for _, l := range listeners(c) {
		for _, address := range l.addresses {
			var socket io.Closer
			var err error
			if l.protocol == "udp" {
				socket, err = r.app.Host.Net.ListenPacket(l.protocol, address)
			} else {
				socket, err = r.app.Host.Net.Listen(l.protocol, address)
			}
			if err == nil {
				socket.Close()
			} else if errors.Is(err, syscall.EADDRINUSE) {
				busy = append(busy, fmt.Sprintf("%s (%s)", address, l.service))
			}
		}
	}
	if len(busy) > 0 {
		r.warn("another program listens on %s; stop it before you start bsmtpd", strings.Join(busy, ", "))
	}
}

// listener is a service of the node, for the firewall.
type listener struct {
	service, protocol, clients string
	addresses                  []string
}

func listeners(c *config.Config) []listener {
	optional := func(address string) []string { return strings.Fields(address) }
	all := []listener{
		{"SMTP", "tcp", "anywhere", c.SMTPD.Listen},
		{"submission", "tcp", "customers", slices.Concat(c.Relay.Listen, c.Relay.ListenTLS)},
		{"ODMR", "tcp", "customers", slices.Concat(c.Relay.ODMR.Listen, c.Relay.ODMR.ListenTLS)},
		{"POP3", "tcp", "customers", slices.Concat(c.Mailbox.POP3.Listen, c.Mailbox.POP3.ListenTLS)},
		{"IMAP", "tcp", "customers", slices.Concat(c.Mailbox.IMAP.Listen, c.Mailbox.IMAP.ListenTLS)},
		{"portal and API", "tcp", "staff and customers", optional(c.API.Address)},
		{"RADIUS accounting", "udp", "RADIUS clients", optional(c.Login.Radius.Listen)},
		{"cluster", "tcp", "the other nodes", optional(c.Node.Cluster.Listen)},
	}
	if c.ACME.Enabled() {
		all = append(all, listener{"ACME challenges", "tcp", "anywhere", slices.Concat(c.ACME.Listen, c.ACME.ListenTLS)})
	}
	return all
}
