package notice

import (
	"context"
	"fmt"
	"strings"

	"bsmtpd/account/events"
)

// WebhookNotifier notifies an account that one of its webhooks was disabled.
type WebhookNotifier struct {
	Base

	// Commit queues the notice and records it as sent, in one command.
	Commit CommitFunc[events.MarkNotified]
}

// Send notifies the account that h has been disabled.
func (n *WebhookNotifier) Send(ctx context.Context, h *events.Hook) error {
	log := n.Log.With("account", h.Login)
	err := n.Commit.do(ctx, log, events.MarkNotified{Hook: h.ID(), Version: h.Version}, n.compose(h))
	if err == nil {
		log.Info("webhook disabled and owner notified", "webhook", h.Number, "host", h.Host(), "state", h.State())
	}
	return err
}

// compose returns the notice that a webhook has been disabled.
func (n *WebhookNotifier) compose(h *events.Hook) *draft {
	reason := h.LastAttempt.Response
	if h.LastAttempt.Status != 0 {
		reason = strings.TrimSpace(fmt.Sprintf("HTTP %d %s", h.LastAttempt.Status, reason))
	}
	d := n.newDraft(n.ownersOrMailbox(h.Login))
	d.Set("account", string(h.Login))
	d.Set("number", fmt.Sprint(h.Number))
	d.Set("site", h.Host())
	d.setTime("since", h.FailingSince)
	d.Section("webhook-" + string(h.StopReason))
	d.Quote(reason)
	d.Section("webhook-do")
	d.addPortalLink(fmt.Sprintf("/my/events/webhooks/%d", h.Number))
	return d.finish("webhook", "webhook.%d", h.Number)
}
