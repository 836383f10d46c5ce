package node

import (
	"fmt"
	"net"
	"net/netip"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/api/diagnose"
	"bsmtpd/api/wire"
	"bsmtpd/filter/outbound"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// describeSetup returns the facts that the overview needs to check the provider's own setup.
func (n *Node) describeSetup() diagnose.Setup {
	c, listeners := n.appliedConfig.Load(), n.smtpd.Addrs("smtpd")
	s := diagnose.Setup{Trial: true, Public: config.PublicMXListener(c, addrStrings(listeners)) != "",
		Smarthost: n.hasSmarthost(), CheckDNS: c.Node.CheckDNS, MaxBackupAge: c.Node.MaxBackupAge, MaxForwards: c.Relay.MaxForwards}
	s.TestCopy, s.Recovery, s.HasBackupRepo = n.testCopy, n.backups.Recovery(), c.Backup.Repo != ""
	s.Limits = describeLimits(c)
	s.InRollbackWindow = n.cluster.InRollbackWindow()
	s.Protocol, _ = n.cluster.CommonProtocol()              // the damage check reports a read error
	s.DefaultRoute, _ = c.Delivery.DefaultSmarthost()       // the configuration is valid
	s.Postmaster, _ = mail.ParseAddress(c.SMTPD.Postmaster) // empty if it is not set
	for _, listener := range listeners {
		addrPort, _ := netip.ParseAddrPort(listener.String())
		addr := addrPort.Addr().Unmap()
		s.Trial = s.Trial && addr.IsLoopback() && !s.Public
		if len(c.SMTPD.Proxies) == 0 && dnsrecords.IsPublicAddress(addr) {
			s.Addrs = append(s.Addrs, addr)
		}
	}
	return s
}

func describeLimits(c *config.Config) wire.ServerLimits {
	describePlan := func(p outbound.FreePlan) wire.PlanLimits {
		return wire.PlanLimits{Recipients: p.Recipients, Messages: p.Messages, Volume: int64(p.Volume),
			RecipientsUnknown: p.RecipientsUnknown, MessagesUnknown: p.MessagesUnknown}
	}
	return wire.ServerLimits{
		MaxMessage:    int64(c.SMTPD.MaxMessage),
		MaxSubmission: int64(c.Relay.MaxMessage),
		MaxUpload:     int64(c.Mailbox.MaxMessage),
		MaxRecipients: c.SMTPD.MaxRecipients,
		Allowance:     wire.Allowance{Mailboxes: c.API.Mailboxes.Max, Space: int64(c.API.Mailboxes.Space)},
		Free:          describePlan(c.Relay.Plans.Free),
		Paid:          describePlan(outbound.FreePlan(c.Relay.Plans.Paid)),
	}
}

// starttlsWarning returns a warning if a public MX listener does not offer STARTTLS. The remedy also covers
// the other SMTP and mailbox listeners, which use the same certificate by default.
func (n *Node) starttlsWarning() string {
	listener := config.PublicMXListener(n.appliedConfig.Load(), addrStrings(n.smtpd.PlaintextMXAddrs()))
	if listener == "" {
		return ""
	}
	return fmt.Sprintf("%s on %s, so mail arrives unencrypted and some senders refuse to deliver; "+
		"set acme.directory, or smtpd.tls_cert and smtpd.tls_key", wire.NoSTARTTLS, listener)
}

func addrStrings(addrs []net.Addr) (out []string) {
	for _, a := range addrs {
		out = append(out, a.String())
	}
	return out
}
