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

// AboutWebhook is the letter to the owner of one that gets no calls any more. pages is where customers log in; empty: nowhere.
func AboutWebhook(h *events.Hook, who People, hostname, pages string, now mail.Time) (spool.Enqueue, []byte, error) {
	locale := who.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	why := h.LastAttempt.Response
	if h.LastAttempt.Status != 0 {
		why = strings.TrimSpace(fmt.Sprintf("HTTP %d %s", h.LastAttempt.Status, why))
	}
	l := &mailgen.Text{Catalog: sentences[locale], Host: hostname, Account: string(h.Login),
		Placeholders: []string{"{number}", strconv.FormatUint(h.Number, 10), "{place}", mailgen.Printable(h.Host(), true), "{since}", mailgen.DisplayTime(h.FailingSince)}}
	subject, err := l.Sentence("subject-webhook")
	if err == nil {
		err = l.Add(0, "webhook-"+string(h.StopReason))
	}
	if err == nil {
		l.BlankLine()
		l.Paragraph(4, mailgen.Printable(why, true))
		l.BlankLine()
		err = l.Add(0, "webhook-do")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	if pages != "" {
		l.Body.WriteString(fmt.Sprintf("%s%s/my/events/webhooks/%d%[1]s", crlf, pages, h.Number)) // on a line of its own, however long
	}
	body := buildMessage(l, locale, who, subject, fmt.Sprintf("<webhook.%d.%s@%s>", h.Number, mail.ID(now), hostname), now)
	return letterTo(who, body), body, nil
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

// Send writes the letter about one that gets no calls any more.
func (n *WebhookNotifier) Send(ctx context.Context, h *events.Hook) error {
	who := n.Router.Owners(h.Login)
	if len(who.To) == 0 { // his mailbox is there though no address leads to it
		who.To = mailboxTarget(h.Login, n.Hostname)
	}
	letter, body, err := AboutWebhook(h, who, n.Hostname, strings.TrimRight(n.PortalURL(), "/"), n.Now())
	if err != nil {
		n.Log.Error("cannot compose webhook notification; please report this bug", "account", h.Login, "error", err)
	}
	if err = n.Commit(ctx, events.MarkNotified{Hook: h.ID(), Version: h.Version}, letter, body); err == nil {
		n.Log.Info("webhook disabled and owner notified", "account", h.Login, "webhook", h.Number, "host", h.Host(), "state", h.State())
	}
	return err
}
