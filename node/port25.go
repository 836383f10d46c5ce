package node

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/port25/enforcer"
	"bsmtpd/delivery/notice"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/node/config"
)

// buildPort25 creates the service that handles port 25 exceptions and open relay cases.
func (n *Node) buildPort25(c *config.Config, self *smtpclient.Identity) {
	cl := n.cluster
	notifier := &notice.Port25Notifier{Base: n.noticeBase(), Cases: cl.Port25(), Commit: cl.SendPort25Notice}
	n.port25 = enforcer.New(c.Port25, enforcer.Deps{Host: n.opts.Host, Self: self, Reader: cl.Port25(), Directory: cl.Directory(), Relay: cl.Relay(),
		Propose: cl.ChangePort25, SendNotice: notifier.Send, Sessions: stateAdapter{cl}.onlineSessions, RecordLoginEvent: cl.Login, Blocklists: n.filter.LookupDNSBL,
		Lists: n.filter.DNSBL(), Now: cl.Now, Log: n.log, Metrics: n.reg, Clustered: cl.Client() != nil})
}

func (a stateAdapter) onlineSessions(login mail.Login) ([]directory.Session, error) {
	p, err := a.Directory().Presence(login, a.Now(), a.limits().SessionLifetime)
	return p.Sessions, err
}
