package node

import (
	"bsmtpd/account/events"
	"bsmtpd/account/events/webhook"
	"bsmtpd/delivery/notice"
	"bsmtpd/mail"
)

// buildWebhooks creates the service that delivers events to webhooks.
func (n *Node) buildWebhooks(b *buildState) (err error) {
	cl := n.cluster
	notifier := &notice.WebhookNotifier{Base: n.noticeBase(), Commit: cl.SendWebhookNotice}
	n.webhooks, err = webhook.New(b.cfg.Events, webhook.Deps{Host: n.opts.Host, Reader: cl.Events(), IsFrozen: cl.Directory().IsFrozen, Ready: cl.CheckEventsAvailable, Propose: cl.ChangeEvents, NotifyStopped: notifier.Send,
		EncodeEvent: func(login mail.Login, e *events.Event) []byte { return n.api.Events().EventJSON(login, e) }, ClusterAddrs: n.ownAddresses,
		Now: cl.Now, Log: n.log, Metrics: n.reg, Clustered: cl.Client() != nil})
	return err
}
