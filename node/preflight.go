package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"syscall"
	"time"

	"bsmtpd/account/events/webhook"
	"bsmtpd/api"
	"bsmtpd/cluster/members/bootstrap"
	"bsmtpd/host"
	"bsmtpd/node/config"
)

// This file has the checks that predict whether New would fail. They change no file and take no lock, so they are
// safe while a server runs.

// CheckDataDir returns an error if a server could not start on the data directory, and warnings about what the next
// start does or needs.
func CheckDataDir(h host.Host, c config.Node) (warnings []string, err error) {
	return bootstrap.CheckStart(h, c.DataDir, c.Name, c.Cluster.Listen != "")
}

// CheckTokensAndCA returns an error if api.token_file or events.ca_file is unusable.
func CheckTokensAndCA(h host.Host, c *config.Config) error {
	return errors.Join(api.CheckTokenFile(h.FS, c.API), webhook.CheckCAFile(h.FS, c.Events))
}

// CheckLocalSetup returns an error if the admin socket, the admin token or the open file limit would stop the start.
func CheckLocalSetup(h host.Host, c *config.Config) error {
	_, _, _, err := config.FitFileLimit(*c, (&Options{Host: h}).maxOpenFiles())
	return errors.Join(err, api.CheckDataDir(h.FS, c.Node.DataDir))
}

// adminSocketTimeout is how long ListenWarnings waits for a running server.
const adminSocketTimeout = time.Second

// ListenWarnings binds each configured address for a moment, and returns a warning for each that fails. It does
// nothing if a server may be running on the data directory, because that server holds its own ports.
func ListenWarnings(ctx context.Context, h host.Host, c *config.Config) (warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, adminSocketTimeout)
	defer cancel()
	conn, err := h.Net.Dial(ctx, "unix", netip.Addr{}, h.FS.PathJoin(c.Node.DataDir, api.SocketName))
	if err == nil {
		conn.Close()
	}
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ECONNREFUSED) {
		return nil
	}
	try := func(key, network string, addresses ...string) {
		for _, address := range addresses {
			// The service has the capability to bind privileged ports, which this process may lack.
			if err := tryListen(h.Net, network, address); err != nil && !errors.Is(err, fs.ErrPermission) {
				warnings = append(warnings, fmt.Sprintf("%s: cannot listen on %s now: %v; %s", key, address, err, host.ListenHint(err)))
			}
		}
	}
	try("smtpd.listen", "tcp", c.SMTPD.Listen...)
	try("relay.listen", "tcp", c.Relay.Listen...)
	try("relay.listen_tls", "tcp", c.Relay.ListenTLS...)
	try("relay.odmr.listen", "tcp", c.Relay.ODMR.Listen...)
	try("relay.odmr.listen_tls", "tcp", c.Relay.ODMR.ListenTLS...)
	for _, l := range c.Mailbox.ListenSettings() {
		try("mailbox."+l.Key, "tcp", l.Addresses...)
	}
	acmePlain, acmeTLS := c.ACME.ListenAddrs()
	try("acme.listen", "tcp", acmePlain...)
	try("acme.listen_tls", "tcp", acmeTLS...)
	try("login.radius.listen", "udp", c.Login.Radius.Listen)
	try("api.address", "tcp", c.API.Address)
	try("node.cluster.listen", "tcp", c.Node.Cluster.Listen)
	return warnings
}

// tryListen binds an address and releases it. An empty address is a disabled listener.
func tryListen(n host.Net, network, address string) (err error) {
	var l io.Closer
	switch {
	case address == "":
		return nil
	case network == "udp":
		l, err = n.ListenPacket(network, address)
	default:
		l, err = n.Listen(network, address)
	}
	if err != nil {
		return err
	}
	return l.Close()
}
