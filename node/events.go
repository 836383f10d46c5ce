package node

import (
	"context"
	"net/netip"
	"strings"

	"bsmtpd/account/events"
	"bsmtpd/account/events/webhook"
	"bsmtpd/delivery/bounce"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// openWebhooks makes who calls them.
func (n *Node) openWebhooks(b *building) (err error) {
	cl := n.cluster
	n.webhooks, err = webhook.New(b.c.Events, webhook.Deps{Host: n.opts.Host, Rows: cl.Events(), Ready: cl.MayFeed, Do: cl.ChangeEvents, Tell: n.tellOfWebhook,
		Body: func(login mail.Login, e *events.Event) []byte { return n.api.EventJSON(login, e) }, Own: n.ownAddresses,
		Now: cl.Now, Log: n.log, Metrics: n.reg, Follow: cl.Client() != nil})
	return err
}

func (n *Node) ownAddresses(ctx context.Context) ([]netip.Addr, error) {
	all, err := n.api.OwnAddresses(ctx)
	for _, at := range n.listens() {
		all = append(all, at.Addr())
	}
	return all, err
}

// tellOfWebhook writes the letter about one that gets no calls any more.
func (n *Node) tellOfWebhook(ctx context.Context, h *events.Hook) error {
	who := n.places().owners(h.Login)
	if len(who.To) == 0 { // his mailbox is there though no address leads to it
		who.To = []spool.Target{{Queue: spool.MailboxQueue(h.Login), To: []mail.Recipient{{Address: mail.Address(string(h.Login) + "@" + n.hostname), Notify: mail.NotifyNever}}}}
	}
	letter, body, err := bounce.AboutWebhook(h, who, n.hostname, strings.TrimRight(*n.portalURL.Load(), "/"), n.cluster.Now())
	if err != nil {
		n.log.Error("cannot compose webhook notification; please report this bug", "account", h.Login, "error", err)
	}
	if err = n.cluster.HookEnded(ctx, events.Told{Hook: h.Which(), Turn: h.Turn}, letter, body); err == nil {
		n.log.Info("webhook disabled and owner notified", "account", h.Login, "webhook", h.Number, "host", h.Host(), "state", h.State())
	}
	return err
}
