package diagnose

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// Setup describes how a node is exposed and configured, for the checks of the provider's own setup.
type Setup struct {
	Trial  bool         // the MX listener is reachable only on loopback
	Public bool         // the internet may reach the MX listener
	Addrs  []netip.Addr // the public addresses that the MX listener is bound to; empty for a wildcard

	Postmaster    mail.Address
	Smarthost     bool          // all outbound mail goes through smarthosts
	DefaultRoute  nexthop.Route // delivery.smarthost
	MaxForwards   int
	Limits        wire.ServerLimits
	CheckDNS      bool
	MaxBackupAge  time.Duration // 0 disables the check
	HasBackupRepo bool          // backup.repo is set

	TestCopy bool           // the node was restored with --test
	Recovery *wire.Recovery // nil on a test copy

	Protocol         int // the protocol version in use
	InRollbackWindow bool
}

// checkBackup reports that no recent backup can be restored. A trial server needs none, until its first one is made. If
// the newest backup is unusable, a node warning has the cause and the advice.
func (c *healthChecker) checkBackup(s Setup) {
	if s.Recovery == nil {
		return
	}
	advice := "Set backup.repo for scheduled backups, or run this daily on one node: bsmtpd backup create --repo DIR. If you back up in another way, set node.max_backup_age to 0."
	if s.HasBackupRepo {
		advice = `To make one now, run "bsmtpd backup create".`
	}
	switch last, unusable := s.Recovery.Restorable, s.Recovery.Unusable; {
	case unusable != nil && last == nil && s.MaxBackupAge > 0:
		c.report(wire.TopicBackup, "backup", wire.Warn, "", "No backup can be restored in full", "Accounts, keys and mail could be lost in a disaster.", "To get one: "+unusable.Advice+".")
	case s.MaxBackupAge == 0, last == nil && s.Trial:
	case last == nil:
		c.report(wire.TopicBackup, "backup", wire.Warn, "", "No backup has been made", "Accounts, keys and mail could not be restored after a disaster.", advice)
	case c.now.Sub(mail.At(last.At)) > s.MaxBackupAge:
		c.report(wire.TopicBackup, "backup", wire.Warn, "", fmt.Sprintf("The last backup was %s ago", formatAge(c.now.Sub(mail.At(last.At)))),
			"A restore would lose all mail and changes since then.", advice)
	default:
		c.reportOK("backup")
	}
}

// tlsProblems lists the node warnings about TLS, which get their own heading and severity. A warning matches if it
// contains both the setting and the text.
var tlsProblems = []struct {
	setting, text, heading string
	verdict                wire.Verdict
}{
	{"tls_cert", wire.NoSTARTTLS, "STARTTLS is not offered on %s", wire.Warn},
	{"tls_cert", " expired on ", "A TLS certificate has expired on %s", wire.Bad},
	{"tls_cert", " expires on ", "A TLS certificate needs renewal on %s", wire.Warn},
	{"tls_ecdsa_cert", "", "An ECDSA certificate needs replacing on %s", wire.Warn}, // clients can get the other one
	{"acme: ", "the current certificate expired on ", "A TLS certificate has expired on %s", wire.Bad},
	{"acme: ", "the current certificate expires on ", "A TLS certificate needs renewal on %s", wire.Warn},
}

// reportTLSWarning reports a warning of the given nodes if it is about TLS, and returns whether it is.
func (c *healthChecker) reportTLSWarning(warning string, nodes []string) bool {
	for _, p := range tlsProblems {
		if strings.Contains(warning, p.setting) && strings.Contains(warning, p.text) {
			c.report(wire.TopicTLS, "warning", p.verdict, "member/"+nodes[0], fmt.Sprintf(p.heading, strings.Join(nodes, ", ")), warning, "")
			return true
		}
	}
	return false
}

// reportTLSPassed lists the TLS checks as passed on a public server if no node has a warning about TLS.
func (c *healthChecker) reportTLSPassed(s Setup) {
	isTLS := func(w string) bool {
		return strings.Contains(w, "tls_cert") || strings.Contains(w, "tls_ecdsa_cert") || strings.HasPrefix(w, "acme: ")
	}
	if s.Public && !slices.ContainsFunc(c.warnings.Texts(), isTLS) {
		c.reportOK("STARTTLS")
		c.reportOK("TLS certificates")
	}
}
