package notice

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"

	"bsmtpd/account/events"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// ComposeWebhook composes the notice that a webhook has been disabled. portalURL is "" if there is no portal.
func ComposeWebhook(h *events.Hook, rcpts Recipients, hostname, portalURL string, now mail.Time) (spool.Enqueue, []byte, error) {
	locale := rcpts.locale()
	reason := h.LastAttempt.Response
	if h.LastAttempt.Status != 0 {
		reason = strings.TrimSpace(fmt.Sprintf("HTTP %d %s", h.LastAttempt.Status, reason))
	}
	text := &mailgen.Text{Catalog: catalogs[locale], Host: hostname, Account: string(h.Login),
		Placeholders: []string{"{number}", strconv.FormatUint(h.Number, 10), "{site}", mailgen.Printable(h.Host(), true), "{since}", mailgen.DisplayTime(h.FailingSince)}}
	subject, err := text.Sentence("subject-webhook")
	if err == nil {
		err = text.Add(0, "webhook-"+string(h.StopReason))
	}
	if err == nil {
		text.BlankLine()
		text.Paragraph(4, mailgen.Printable(reason, true))
		text.BlankLine()
		err = text.Add(0, "webhook-do")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	if portalURL != "" {
		text.Body.WriteString(fmt.Sprintf("%s%s/my/events/webhooks/%d%[1]s", crlf, portalURL, h.Number)) // URLs are never wrapped
	}
	body := buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<webhook.%d.%s@%s>", h.Number, mail.ID(now), hostname), now)
	return enqueueCommand(rcpts, body), body, nil
}

// WebhookNotifier notifies an account that one of its webhooks was disabled.
type WebhookNotifier struct {
	Hostname  string
	Router    Router
	PortalURL func() string
	Now       func() mail.Time
	Log       *slog.Logger

	// Commit queues the notice and records it as sent, in one command.
	Commit func(ctx context.Context, sent events.MarkNotified, notice spool.Enqueue, body []byte) error
}

// Send notifies the account that h has been disabled.
func (n *WebhookNotifier) Send(ctx context.Context, h *events.Hook) error {
	rcpts := n.Router.Owners(h.Login)
	if len(rcpts.To) == 0 { // the account has a mailbox even if no address routes to it
		rcpts.To = mailboxTarget(h.Login, n.Hostname)
	}
	notice, body, err := ComposeWebhook(h, rcpts, n.Hostname, strings.TrimRight(n.PortalURL(), "/"), n.Now())
	if err != nil {
		n.Log.Error("cannot compose webhook notification; please report this bug", "account", h.Login, "error", err)
	}
	if err = n.Commit(ctx, events.MarkNotified{Hook: h.ID(), Version: h.Version}, notice, body); err == nil {
		n.Log.Info("webhook disabled and owner notified", "account", h.Login, "webhook", h.Number, "host", h.Host(), "state", h.State())
	}
	return err
}
