package node

import (
	"context"
	"slices"
	"time"

	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// Limits of the metric that names the accounts that refuse mail.
const (
	refusingInterval  = 15 * time.Second
	maxRefusingSeries = 20
)

// capacity returns a reader with the current limits and protocol version.
func (a stateAdapter) capacity() capacity.Reader {
	protocol, _ := a.Node.CommonProtocol() // the command decides in any case
	return capacity.Reader{R: a.Node.Quota().R, Limits: a.limits(), Protocol: protocol}
}

// Level implements smtpd.QuotaReader.
func (a stateAdapter) Level(acct *directory.Account, q spool.QueueName, size int64) (quota.Level, error) {
	return a.capacity().Level(acct, q, size)
}

// FitsWanted implements smtpd.QuotaReader.
func (a stateAdapter) FitsWanted(login mail.Login, level quota.Level, size int64) (bool, error) {
	return a.capacity().FitsWanted(login, level, size)
}

// warningLevel returns the level that an account's warnings follow. It is zero if the account is gone or unreadable.
func (a stateAdapter) warningLevel(login mail.Login) quota.Level {
	acct, err := a.Node.Directory().Account(login)
	if err != nil || acct == nil || acct.Removed != 0 {
		return quota.Level{}
	}
	level, err := a.capacity().WarningLevel(acct)
	if err != nil {
		return quota.Level{}
	}
	return level
}

// exportRefusing keeps the metric of the accounts that refuse mail up to date until ctx is done.
func (n *Node) exportRefusing(ctx context.Context) error {
	gauge := n.reg.GaugeVec("quota_refusing", "1 for each of up to 20 accounts and user mailboxes that reject or defer mail because of their quota.", "account")
	var exported []mail.Login
	for {
		var logins []mail.Login
		var err error
		for login := range (stateAdapter{n.cluster}).capacity().Refusing(n.cluster.Now(), &err) {
			gauge.WithLabelValues(string(login)).Set(1)
			if logins = append(logins, login); len(logins) == maxRefusingSeries {
				break
			}
		}
		if err != nil {
			n.log.Error("cannot list the accounts that refuse mail", "error", err)
		}
		for _, login := range exported {
			if !slices.Contains(logins, login) {
				gauge.DeleteLabelValues(string(login))
			}
		}
		exported = logins
		if host.Sleep(ctx, refusingInterval) != nil {
			return nil
		}
	}
}
