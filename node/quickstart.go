package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// This file has what "bsmtpd quickstart" needs from a node and from the cluster.

// ParseJoinToken parses the output of "bsmtpd cluster token".
func ParseJoinToken(text string) (pki.Token, error) { return pki.ParseToken(text) }

// CheckSameRelease returns an error unless the member at address is reachable and runs the same release as this node.
// Otherwise its settings may have other names and defaults. The token only identifies the cluster, and is not used up.
func CheckSameRelease(ctx context.Context, h host.Host, address string, token pki.Token, version string) error {
	protocol, err := link.QueryProtocol(ctx, h, address, token)
	if _, ok := errors.AsType[*pki.AuthError](err); ok {
		return err
	}
	if err != nil {
		return fmt.Errorf("cannot reach the cluster: %v\ncheck that bsmtpd has been started on that node, that its name resolves, and that the firewall allows the port", err)
	}
	if protocol != ProtocolVersion {
		return fmt.Errorf("the member at %s runs another release than this node (%s), so its settings cannot be copied; "+
			"install the same release on both, and run this command again", address, version)
	}
	return nil
}

// FetchInheritance begins a join and returns the member's settings. The node cannot start until Join has completed
// the join with the same token, so the caller can save the settings first. The result is nil if the node is already a
// member.
func FetchInheritance(ctx context.Context, h host.Host, c config.Node, address, token, version string) (*config.Inheritance, error) {
	var in config.Inheritance
	errFetched := errors.New("the settings have been fetched")
	_, err := join(ctx, h, c, address, token, version, func(settings []byte) error {
		if err := json.Unmarshal(settings, &in); err != nil {
			return fmt.Errorf("cannot parse the settings of the member at %s: %w", address, err)
		}
		return errFetched
	})
	if errors.Is(err, errFetched) {
		return &in, nil
	}
	return nil, err
}

// joinSettings implements cluster.Options.JoinSettings.
func (n *Node) joinSettings() ([]byte, error) {
	c := n.appliedConfig.Load()
	if c == nil {
		return nil, mail.Fail(mail.Unavailable, "the node is starting; try again in a moment")
	}
	in, err := c.Inheritance(n.opts.Host.FS)
	if err != nil {
		return nil, fmt.Errorf("read the settings for the new node: %w", err)
	}
	return json.Marshal(in)
}

// InspectDataDir reports whether a data directory has been initialized, and whether its node has other members or
// has begun to join them.
func InspectDataDir(h host.Host, dir string) (initialized, hasPeers bool, err error) {
	id, fresh, err := datadir.LoadIdentity(h, dir, "", true)
	if err != nil || fresh {
		return false, false, err
	}
	return true, !datadir.IsAlone(h, dir, id), nil
}

// RunIsolated runs a node on c's data directory while f runs, and creates the directory if it is missing or empty.
// The node serves only its admin socket, so queued mail is not delivered, expired or bounced. It connects to nothing,
// so it must not have peers.
func RunIsolated(ctx context.Context, h host.Host, c *config.Config, version string, f func(context.Context) error) error {
	isolated := config.Default()
	isolated.Node, isolated.Spool, isolated.History, isolated.Quota = c.Node, c.Spool, c.History, c.Quota
	isolated.Mirror = c.Mirror // startup reconciles the mirrors
	isolated.Login.SessionTTL, isolated.SMTPD.Postmaster = c.Login.SessionTTL, c.SMTPD.Postmaster
	isolated.SMTPD.Listen = []string{"127.0.0.1:0"} // the MX listener cannot be disabled
	isolated.Relay.Listen, isolated.Mailbox.POP3.Listen, isolated.Mailbox.IMAP.Listen = nil, nil, nil
	isolated.API.Address, isolated.Login.Radius.Listen, isolated.Login.Files.Dir = "", "", ""
	if cl := &isolated.Node.Cluster; cl.Listen != "" { // only a node with a cluster port creates join tokens
		cl.Listen, cl.Advertise = "127.0.0.1:0", cl.AdvertisedAddr()
	}
	h.Net, h.DNS = isolatedNet{h.Net}, isolatedDNS{}
	n, err := New(Options{Config: isolated, Host: h, Log: slog.New(slog.DiscardHandler), Version: version, Init: true})
	if err != nil {
		return err
	}
	defer n.smtpd.Close()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() {
		defer stop()
		done <- n.run(ctx, tier{{"startup", n.start}}, tier{{"api", n.api.Run}})
	}()
	select {
	case <-n.readyCh:
		err = f(ctx)
	case <-ctx.Done():
		err = ctx.Err()
	}
	stop()
	if runErr := <-done; !errors.Is(runErr, context.Canceled) {
		err = errors.Join(runErr, err)
	}
	return err
}

var errIsolated = errors.New("the network is not used during setup")

// isolatedNet is a host.Net that dials only Unix sockets.
type isolatedNet struct{ host.Net }

func (i isolatedNet) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	if network != "unix" {
		return nil, &net.OpError{Op: "dial", Net: network, Err: errIsolated}
	}
	return i.Net.Dial(ctx, network, local, address)
}

// isolatedDNS is a host.DNS whose lookups fail temporarily.
type isolatedDNS struct{}

func isolatedLookup(name string) error {
	return &net.DNSError{Err: errIsolated.Error(), Name: name, IsTemporary: true}
}

func (isolatedDNS) MX(_ context.Context, name string) ([]*net.MX, bool, error) {
	return nil, false, isolatedLookup(name)
}

func (isolatedDNS) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	return nil, false, isolatedLookup(name)
}

func (isolatedDNS) TXT(_ context.Context, name string) ([]string, error) {
	return nil, isolatedLookup(name)
}

func (isolatedDNS) PTR(_ context.Context, addr netip.Addr) ([]string, error) {
	return nil, isolatedLookup(addr.String())
}
