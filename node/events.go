package node

import (
	"context"
	"net/netip"

	"bsmtpd/account/events"
	"bsmtpd/account/events/webhook"
	"bsmtpd/delivery/notice"
	"bsmtpd/mail"
)

// openWebhooks makes who calls them.
func (n *Node) openWebhooks(b *building) (err error) {
	cl := n.cluster
	notifier := &notice.WebhookNotifier{Hostname: n.hostname, Router: n.noticeRouter(),
		Commit:    cl.SendWebhookNotice,
		PortalURL: func() string { return *n.portalURL.Load() }, Now: cl.Now, Log: n.log}
	n.webhooks, err = webhook.New(b.c.Events, webhook.Deps{Host: n.opts.Host, Reader: cl.Events(), Ready: cl.CheckEventsAvailable, Propose: cl.ChangeEvents, NotifyStopped: notifier.Send,
		EncodeEvent: func(login mail.Login, e *events.Event) []byte { return n.api.Events().EventJSON(login, e) }, ClusterAddrs: n.ownAddresses,
		Now: cl.Now, Log: n.log, Metrics: n.reg, Clustered: cl.Client() != nil})
	return err
}

func (n *Node) ownAddresses(ctx context.Context) ([]netip.Addr, error) {
	all, err := n.api.Topology().OwnAddresses(ctx)
	for _, at := range n.listens() {
		all = append(all, at.Addr())
	}
	return all, err
}
