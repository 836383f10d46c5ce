package node

import (
	"context"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/port25/enforcer"
	"bsmtpd/delivery/bounce"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// openAccess makes who looks after port 25 and open relays.
func (n *Node) openAccess(c *config.Config, self *smtpclient.Self) {
	cl := n.cluster
	n.access = enforcer.New(c.Access, enforcer.Deps{Host: n.opts.Host, Self: self, Rows: cl.Access(), Directory: cl.Directory(), Relay: cl.Relay(),
		Ready: cl.KnowsAccess, Do: cl.ChangeAccess, Tell: n.tellOfAccess, Sessions: n.sessionsOf, Login: cl.Login, Lists: n.filter.Listed,
		Now: cl.Now, Log: n.log, Metrics: n.reg, Follow: cl.Client() != nil})
}

func (n *Node) sessionsOf(login mail.Login) ([]directory.Session, error) {
	p, err := n.cluster.Directory().Presence(login, n.cluster.Now(), n.cluster.Settings().Limits.SessionLife)
	return p.Sessions, err
}

// tellOfAccess writes a letter that a dossier owes. One that nobody can get is owed no more: pages and commands tell
// the same.
func (n *Node) tellOfAccess(ctx context.Context, d *port25.Dossier, owed port25.Letter) error {
	notes, err := n.cluster.Access().Notes(d.Login, owed.Case)
	if err != nil {
		return err
	}
	w := bounce.AccessLetter{Hostname: n.hostname, Dossier: d, Owed: owed, Notes: notes}
	if url := *n.portalURL.Load(); url != "" {
		w.Pages = strings.TrimRight(url, "/") + "/my/port25"
	}
	who := n.places().owners(d.Login)
	if owed.About.ToProvider() {
		if who = n.places().people(n.alarm.Operator(), spool.QuarantineQueue("")); len(who.To) == 0 {
			n.log.Warn("cannot send port 25 notification to the provider: set smtpd.postmaster to a deliverable address", "account", d.Login, "about", string(owed.About))
		}
	} else if len(who.To) == 0 { // his mailbox is there though no address leads to it
		who.To = []spool.Target{{Queue: spool.MailboxQueue(d.Login), To: []mail.Recipient{{Address: mail.Address(string(d.Login) + "@" + n.hostname), Notify: mail.NotifyNever}}}}
	}
	letter, body, err := w.Write(who, n.cluster.Now())
	if err != nil {
		n.log.Error("cannot compose port 25 notification; please report this bug", "account", d.Login, "about", string(owed.About), "error", err)
	}
	return n.cluster.Notify(ctx, port25.Told{Login: d.Login, Number: owed.Number}, letter, body)
}
