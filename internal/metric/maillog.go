package metric

import (
	"context"
	"log/slog"
	"time"

	"bsmtpd/mail"
)

// MailLog writes one line per event in a message's life, always with its queue
// ID under "id", so that one grep tells the whole story. It is safe for use by
// many goroutines.
type MailLog struct{ log *slog.Logger }

// NewMailLog writes to log, at level Info and above.
func NewMailLog(log *slog.Logger) *MailLog { return &MailLog{log} }

func (m *MailLog) logEvent(level slog.Level, event string, id mail.ID, attrs ...slog.Attr) {
	if m == nil || !m.log.Enabled(context.Background(), level) {
		return
	}
	all := make([]slog.Attr, 0, len(attrs)+1)
	all = append(all, slog.String("id", id.String()))
	m.log.LogAttrs(context.Background(), level, event, append(all, attrs...)...)
}

// Queued: a message was committed. queues names where it waits, and why what keeps it in
// quarantine; empty: it is in none.
func (m *MailLog) Queued(id mail.ID, client string, env *mail.Envelope, size int64, queues []string, reason string) {
	attrs := []slog.Attr{slog.String("client", client), slog.String("from", string(env.From)),
		slog.Int("recipients", len(env.To)), slog.Int64("size", size), slog.Any("queues", queues)}
	if reason != "" {
		attrs = append(attrs, slog.String("why", reason))
	}
	m.logEvent(slog.LevelInfo, "queued", id, attrs...)
}

// Refused: a command or message was refused before anything was stored. why is what the
// client was not told; empty: it knows all.
func (m *MailLog) Refused(client, stage string, from, to mail.Address, reply mail.Reply, reason string) {
	if m == nil {
		return
	}
	attrs := []slog.Attr{slog.String("client", client), slog.String("stage", stage),
		slog.String("from", string(from)), slog.String("to", string(to)), slog.String("reply", reply.String())}
	if reason != "" {
		attrs = append(attrs, slog.String("why", reason))
	}
	m.log.LogAttrs(context.Background(), slog.LevelInfo, "refused", attrs...)
}

// Delivery is a message's way to one of its recipients, as far as it has come.
type Delivery struct {
	ID       mail.ID
	Queue    string
	From, To mail.Address
	Remote   string // the server; empty: this node has decided it
	Reply    mail.Reply
	Delay    time.Duration // since the message arrived
}

// logDelivery writes all of it on one line, so that nobody needs a second one to know whose mail it was.
func (m *MailLog) logDelivery(event string, d *Delivery, extra ...slog.Attr) {
	m.logEvent(slog.LevelInfo, event, d.ID, append([]slog.Attr{slog.String("queue", d.Queue), slog.String("from", string(d.From)),
		slog.String("to", string(d.To)), slog.String("remote", d.Remote), slog.String("reply", d.Reply.String()),
		slog.Duration("delay", d.Delay)}, extra...)...)
}

// Sent: the next server took the message for a recipient.
func (m *MailLog) Sent(d *Delivery) { m.logDelivery("sent", d) }

// Deferred: the next server said "later" for a recipient.
func (m *MailLog) Deferred(d *Delivery, next time.Time) {
	m.logDelivery("deferred", d, slog.Time("next", next))
}

// Failed: a recipient failed for good; a bounce is owed unless nobody wants it.
func (m *MailLog) Failed(d *Delivery) { m.logDelivery("failed", d) }

// Bounced: the notification about a message was queued under its own ID.
func (m *MailLog) Bounced(id, dsn mail.ID, to mail.Address, action string) {
	m.logEvent(slog.LevelInfo, "bounced", id, slog.String("dsn", dsn.String()), slog.String("to", string(to)), slog.String("action", action))
}

// Unbounced: a notification was owed and could not be given to anybody.
func (m *MailLog) BounceDropped(id mail.ID, reason string) {
	m.logEvent(slog.LevelWarn, "unbounced", id, slog.String("reason", reason))
}

// Operated: an operator changed a message.
func (m *MailLog) OperatorAction(id mail.ID, queue, action, actor, reason string) {
	m.logEvent(slog.LevelInfo, action, id, slog.String("queue", queue), slog.String("by", actor), slog.String("reason", reason))
}

// Connected: a server takes mail of a queue. tls is the version and the cipher suite, or
// "none" and why.
func (m *MailLog) Connected(queue, remote, tls string) {
	if m == nil {
		return
	}
	m.log.LogAttrs(context.Background(), slog.LevelInfo, "connected", slog.String("queue", queue), slog.String("remote", remote), slog.String("tls", tls))
}

// Attempted: a push session to a queue ended.
func (m *MailLog) SessionEnded(queue, cause, remote, outcome string, sent int, replyText string, elapsed time.Duration, next time.Time) {
	if m == nil {
		return
	}
	attrs := []slog.Attr{slog.String("queue", queue), slog.String("cause", cause),
		slog.String("remote", remote), slog.String("outcome", outcome), slog.Int("sent", sent),
		slog.String("words", replyText), slog.Duration("took", elapsed)}
	if !next.IsZero() { // zero: the queue is empty or held
		attrs = append(attrs, slog.Time("next", next))
	}
	m.log.LogAttrs(context.Background(), slog.LevelInfo, "attempted", attrs...)
}
