// Package postmaster ensures that mail to the postmaster can always be accepted. [Mailbox] creates a fallback account
// on demand, and warns the operator of mail that is waiting there.
package postmaster

import (
	"context"
	"fmt"
	"strings"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Mailbox manages the fallback account for postmaster mail.
type Mailbox struct {
	Node      string              // the name of this node, for the audit log
	Address   func() mail.Address // returns smtpd.postmaster
	Directory directory.Reader
	Spool     spool.Reader
	Proposer  command.Proposer
	Secrets   credentials.Reader
}

// EnsureAccount returns the account whose mailbox receives postmaster mail if smtpd.postmaster is empty or matches
// no account. RFC 5321 section 4.5.1 requires every server to accept such mail, so the account is created when the
// first message arrives. An existing account with the login or alias postmaster is used unchanged.
func (m *Mailbox) EnsureAccount(ctx context.Context) (*directory.Account, error) {
	dir := m.Directory
	if a, err := dir.Postmaster(); a != nil || err != nil {
		return a, err
	}
	results, err := command.Propose(ctx, m.Proposer, directory.PutAccounts{By: "node " + m.Node,
		Items: []directory.PutAccount{{Account: directory.Account{Login: directory.Postmaster}}}})
	if err != nil {
		return nil, err
	}
	a, err := dir.Postmaster() // another node may have created it first
	if a == nil && err == nil {
		err = mail.Fail(mail.Unavailable, fmt.Sprint("cannot create the postmaster account: ", results[0].Reason))
	}
	return a, err
}

// Warnings returns warnings for the operator if smtpd.postmaster matches no account or if mail is waiting in the
// fallback mailbox.
func (m *Mailbox) Warnings() (out []string) {
	dir := m.Directory
	advice := "set smtpd.postmaster to deliver it elsewhere"
	to := m.Address()
	if to != "" {
		d, err := dir.Lookup(to)
		switch {
		case err != nil || d.DirectoryEmpty:
			return nil
		case d.Account == nil && d.Kind == directory.NoSuchMailbox:
			addArgs := "office"
			if !strings.EqualFold(to.Local(), addArgs) { // an alias must differ from the login
				addArgs += " --alias " + to.Local()
			}
			out = append(out, fmt.Sprintf("smtpd.postmaster is %s, but no account has that address, so its mail and notifications go to the mailbox of the postmaster account; "+
				"create one with \"bsmtpd account add %s\"", to, addArgs))
		}
		if d.Account == nil || d.Account.Login != directory.Postmaster { // an existing fallback account still holds the name postmaster
			advice = fmt.Sprintf("then remove that account so that new mail is delivered to %s", to)
		} else if secret, _ := m.Secrets.Secret(relay.Client{Login: directory.Postmaster}); secret != nil {
			return out // an ordinary mailbox that the operator logs in to
		}
	}
	a, err := dir.Postmaster()
	if err != nil || a == nil || to != "" && a.Login != directory.Postmaster {
		return out
	}
	q, _, err := m.Spool.Queue(spool.MailboxQueue(a.Login))
	if err != nil || q.Messages == 0 {
		return out
	}
	return append(out, fmt.Sprintf("the postmaster has mail (%d): read it with \"bsmtpd mailbox list %s\"; %s", q.Messages, a.Login, advice))
}
