package diagnose

import (
	"fmt"
	"net/netip"
	"slices"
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

// tlsProblems lists the node warnings about TLS that get their own heading and severity.
var tlsProblems = map[wire.WarningCause]struct {
	heading string
	verdict wire.Verdict
}{
	wire.WarningNoSTARTTLS:   {"STARTTLS is not offered on %s", wire.Warn},
	wire.WarningCertExpired:  {"A TLS certificate has expired on %s", wire.Bad},
	wire.WarningCertExpiring: {"A TLS certificate needs renewal on %s", wire.Warn},
	wire.WarningCertECDSA:    {"An ECDSA certificate needs replacing on %s", wire.Warn}, // clients can get the other one
}

// reportTLSPassed lists the TLS checks as passed on a public server if no node has a warning about TLS.
func (c *healthChecker) reportTLSPassed(s Setup) {
	isTLS := func(w wire.Warning) bool {
		_, hasHeading := tlsProblems[w.Cause]
		return hasHeading || w.Cause == wire.WarningCertOther
	}
	if s.Public && !slices.ContainsFunc(c.warnings, isTLS) {
		c.reportOK("STARTTLS")
		c.reportOK("TLS certificates")
	}
}
