package node

import (
	"context"
	"net/netip"
	"time"

	"bsmtpd/account/auth"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/server/imap"
	"bsmtpd/server/mailbox"
	"bsmtpd/server/pop3"
)

// openMailbox makes the desk for customers who collect their mail.
func (n *Node) openMailbox(c *config.Config, fresh func(context.Context) error) *mailbox.Service {
	h, cl := n.opts.Host, n.cluster
	return mailbox.New(collecting(c), mailbox.Deps{
		Host: h, Hostname: n.hostname, Node: c.Node.Name, TempDir: h.FS.PathJoin(c.Node.DataDir, "tmp"),
		Store: cl, Spool: cl.Spool(), Folders: cl.Folders(), Directory: cl.Directory(), Quota: cl.Quota(), Limits: replicated{cl}.limits,
		Auth: porter{n.signin}, Admit: n.admit, Barrier: fresh, Log: n.log, Metrics: n.reg,
	})
}

// collecting are its settings, with the edge's certificate where it has none of its own.
func collecting(c *config.Config) mailbox.Config {
	m := c.Mailbox
	if m.TLSCert == "" {
		m.TLSCert, m.TLSKey = c.SMTPD.TLSCert, c.SMTPD.TLSKey
	}
	return m
}

func (n *Node) servePOP3(ctx context.Context) error {
	return n.mailbox.POP3().Run(ctx, pop3.Protocol{})
}

func (n *Node) serveIMAP(ctx context.Context) error {
	return n.mailbox.IMAP().Run(ctx, imap.New())
}

// mailboxCertificate is what an operator has to do about one that is not the edge's.
func (n *Node) mailboxCertificate() []string {
	if w := n.mailbox.CertWarning(); w != "" && n.opts.Config.Mailbox.TLSCert != "" {
		return []string{"mailbox.tls_cert: " + w}
	}
	return nil
}

// leapUIDs sees to it that new mail gets no number in a folder that mail had which a backup does not know.
func (n *Node) leapUIDs(ctx context.Context) error {
	for {
		err := n.cluster.SetFoldersCluster(ctx)
		if mail.KindOf(err) == mail.Broken {
			n.log.Error("cannot advance mailbox UIDs; still accepting mail", "error", err)
			return nil
		}
		if mail.KindOf(err) != mail.Unavailable || host.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// porter signs in those who come.
type porter struct{ *auth.Authenticator }

var _ mailbox.Authenticator = porter{}

// Begin implements mailbox.Authenticator.
func (c porter) Begin(ctx context.Context, mechanism string, from netip.Addr) (mailbox.SASLExchange, error) {
	return c.Authenticator.Begin(ctx, mechanism, from)
}
