package node

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// A test copy is a node that was restored with --test. It may run with the configuration of the live server, so three
// rules keep it from affecting anything outside its data directory:
//
//   - Its host opens no outbound connection, sends no datagram and runs no DNS hook (silence).
//   - Only the components in testCopyComponents run. Queued mail therefore stays as it is, and no errors are logged
//     about it.
//   - It admits no mail (Node.admit).
//
// Only the backup service has the real host, and opens the configured repository for reading.

var errTestCopy = mail.Fail(mail.Unavailable, "this server is a test copy, which accepts and sends nothing")

// testCopyComponents names the components that run on a test copy.
var testCopyComponents = []string{"leadership transfer", "smtpd", "pop3", "imap", "startup", "catch-up monitor", "operator rules", "mailbox indexer",
	"mirrors", "backups", "object store", "disk space", "queue metrics", "config", "encryption key", "api"}

// IsTestCopy reports whether a data directory belongs to a test copy.
func IsTestCopy(h host.Host, dataDir string) bool { return datadir.IsTestCopy(h, dataDir) }

// silence returns a host that can only accept connections and look up names.
func silence(h host.Host) host.Host {
	h.Net = inboundOnlyNet{h.Net}
	h.DNSHook = func(string, host.DNSHookRequest) error { return errTestCopy }
	return h
}

type inboundOnlyNet struct{ host.Net }

func (inboundOnlyNet) ListenPacket(string, string) (net.PacketConn, error) { return nil, errTestCopy }

func (inboundOnlyNet) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	return nil, errTestCopy
}

// testCopyTiers returns the part of tiers that a test copy runs.
func testCopyTiers(tiers []tier) (out []tier) {
	for _, t := range tiers {
		out = append(out, slices.DeleteFunc(t, func(c component) bool { return !slices.Contains(testCopyComponents, c.name) }))
	}
	return out
}

// testCopyWarnings replaces Node.componentWarnings, most of which are about services that a test copy does not run.
func (n *Node) testCopyWarnings() (out wire.Warnings) {
	out.Add(wire.TopicTestCopy, wire.TestCopyNotice)
	out = append(out, n.keySource.Warnings()...)
	return out
}
