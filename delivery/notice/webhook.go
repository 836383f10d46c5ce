package notice

import (
	"context"
	"fmt"
	"strings"

	"bsmtpd/account/events"
	"bsmtpd/spool"
)

// WebhookNotifier notifies an account that one of its webhooks was disabled.
type WebhookNotifier struct {
	Base

	// Commit queues the notice and records it as sent, in one command.
	Commit func(ctx context.Context, sent events.MarkNotified, notice spool.Enqueue, body []byte) error
}

// Send notifies the account that h has been disabled.
func (n *WebhookNotifier) Send(ctx context.Context, h *events.Hook) error {
	notice, body, err := n.compose(h).encode()
	if err != nil {
		n.Log.Error("cannot compose webhook notification; please report this bug", "account", h.Login, "error", err)
	}
	if err = n.Commit(ctx, events.MarkNotified{Hook: h.ID(), Version: h.Version}, notice, body); err == nil {
		n.Log.Info("webhook disabled and owner notified", "account", h.Login, "webhook", h.Number, "host", h.Host(), "state", h.State())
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
