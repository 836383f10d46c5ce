package node

import (
	"net/netip"

	"bsmtpd/filter"
	"bsmtpd/filter/policy"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/node/config"
	"bsmtpd/server/smtpd"
)

// sieve is the filter as the edge wants to see it.
type sieve struct{ *filter.Filter }

var _ smtpd.Filter = sieve{}

// Visit implements smtpd.Filter.
func (s sieve) Visit(by policy.Visitor) smtpd.Visit { return s.Filter.Visit(by) }

// sources are the addresses that customers' servers know: questions to them come from where
// pushes do.
func (n *Node) sources() *smtpclient.Sources {
	if p := n.pusher.Load(); p != nil {
		return smtpclient.SourcesOf(p.Sources())
	}
	return nil
}

// pushesFrom is the same for other nodes; nil: this one is starting.
func (n *Node) pushesFrom() []netip.Addr {
	if p := n.pusher.Load(); p != nil {
		return append([]netip.Addr{}, p.Sources()...)
	}
	return nil
}

// setDigests says when customers hear of their quarantines, and whom they can ask.
func (n *Node) setDigests(c *config.Config) {
	at, err := c.Filter.DigestTime()
	if err != nil { // Check has seen it
		n.log.Error("cannot apply filter.digest_at", "error", err)
		return
	}
	n.digester.SetTime(at)
	n.digester.SetOperator(c.SMTPD.Postmaster)
}
