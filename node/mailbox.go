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

// newMailboxService returns the service through which customers read their mailboxes.
func (n *Node) newMailboxService(c *config.Config, readBarrier func(context.Context) error) *mailbox.Service {
	cl, tmp := n.cluster, n.opts.Host.FS.PathJoin(c.Node.DataDir, "tmp")
	return mailbox.New(mailboxConfig(c), mailbox.Deps{
		Host: n.hostWithTempFS(tmp), Hostname: n.hostname, Node: c.Node.Name, TempDir: tmp,
		Store: cl, Spool: cl.Spool(), Folders: cl.Folders(), Directory: cl.Directory(), Quota: cl.Quota(), Limits: stateAdapter{cl}.limits,
		Auth: mailboxAuth{n.auth}, Signer: n.filter.Signer, TrainMoved: n.filter.TrainMoved, Admit: n.admit, Barrier: readBarrier, DefaultCerts: n.acme.Certs(), Log: n.log, Metrics: n.reg,
	})
}

// mailboxConfig returns the mailbox settings. The TLS certificate defaults to that of the MX listener.
func mailboxConfig(c *config.Config) mailbox.Config {
	m := c.Mailbox
	if m.TLSCert == "" {
		m.TLSCert, m.TLSKey = c.SMTPD.TLSCert, c.SMTPD.TLSKey
		m.ECDSAFiles = c.SMTPD.ECDSAFiles
	}
	return m
}

func (n *Node) servePOP3(ctx context.Context) error {
	return n.mailbox.POP3().Run(ctx, pop3.Protocol{})
}

func (n *Node) serveIMAP(ctx context.Context) error {
	return n.mailbox.IMAP().Run(ctx, imap.New())
}

// mailboxCertWarnings returns the warnings about the mailbox's TLS certificate, unless it uses that of the MX
// listener.
func (n *Node) mailboxCertWarnings() []host.CertWarning {
	if n.opts.Config.Mailbox.TLSCert != "" {
		return n.mailbox.CertWarnings()
	}
	return nil
}

// advanceUIDs ensures that, after a restore, new mail does not reuse IMAP UIDs that were assigned after the backup
// was made. It retries while the cluster is unavailable.
func (n *Node) advanceUIDs(ctx context.Context) error {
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

// mailboxAuth authenticates POP3 and IMAP clients.
type mailboxAuth struct{ *auth.Authenticator }

var _ mailbox.Authenticator = mailboxAuth{}

// Begin implements mailbox.Authenticator.
func (a mailboxAuth) Begin(ctx context.Context, mechanism string, from netip.Addr) (mailbox.SASLExchange, error) {
	return a.Authenticator.Begin(ctx, mechanism, from)
}
