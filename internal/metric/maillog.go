package metric

import (
	"context"
	"log/slog"
	"time"

	"bsmtpd/mail"
)

// MailLog logs one line for each event in a message's life. Each such line has the queue ID under "id", so that a
// single grep finds them all. It is safe for concurrent use.
type MailLog struct{ log *slog.Logger }

// NewMailLog returns a MailLog that writes to log, at level Info and above.
func NewMailLog(log *slog.Logger) *MailLog { return &MailLog{log} }

func (m *MailLog) logEvent(level slog.Level, event string, id mail.ID, attrs ...slog.Attr) {
	if m == nil || !m.log.Enabled(context.Background(), level) {
		return
	}
	r := slog.NewRecord(time.Now(), level, event, 0) // Logger.LogAttrs would also walk the stack
	r.AddAttrs(slog.String("id", id.String()))
	r.AddAttrs(attrs...)
	m.log.Handler().Handle(context.Background(), r)
}

// Queued logs that a message was committed to the given queues. reason is why it was quarantined, or empty if it
// was not.
func (m *MailLog) Queued(id mail.ID, client, messageID string, env *mail.Envelope, size int64, queues []string, reason string) {
	attrs := append(make([]slog.Attr, 0, 7), slog.String("client", client), slog.String("from", string(env.From)),
		slog.Int("recipients", len(env.To)), slog.Int64("size", size), slog.Any("queues", queues))
	if reason != "" {
		attrs = append(attrs, slog.String("why", reason))
	}
	m.logEvent(slog.LevelInfo, "queued", id, withMessageID(attrs, messageID)...)
}

// withMessageID appends the Message-ID header to attrs, if the message has one.
func withMessageID(attrs []slog.Attr, messageID string) []slog.Attr {
	if messageID == "" {
		return attrs
	}
	return append(attrs, slog.String("message_id", messageID))
}

// Refused logs that an SMTP command or message was refused before anything was stored. reason holds any detail that
// the reply did not reveal to the client.
func (m *MailLog) Refused(client, stage string, from, to mail.Address, reply mail.Reply, reason string) {
	m.logRefusal(client, stage, "", from, to, reply, reason)
}

// RefusedMessage is like Refused for the DATA stage, at which the Message-ID may be known.
func (m *MailLog) RefusedMessage(client, messageID string, from, to mail.Address, reply mail.Reply, reason string) {
	m.logRefusal(client, "data", messageID, from, to, reply, reason)
}

func (m *MailLog) logRefusal(client, stage, messageID string, from, to mail.Address, reply mail.Reply, reason string) {
	if m == nil {
		return
	}
	attrs := []slog.Attr{slog.String("client", client), slog.String("stage", stage),
		slog.String("from", string(from)), slog.String("to", string(to)), slog.String("reply", reply.String())}
	if reason != "" {
		attrs = append(attrs, slog.String("why", reason))
	}
	m.log.LogAttrs(context.Background(), slog.LevelInfo, "refused", withMessageID(attrs, messageID)...)
}

// Delivery describes the result of a delivery attempt for one recipient.
type Delivery struct {
	ID       mail.ID
	Queue    string
	From, To mail.Address
	Remote   string // the remote server; empty if the result was decided locally
	Reply    mail.Reply
	Delay    time.Duration // time since the message arrived
}

// logDelivery logs all fields of d, so that the line identifies the sender and recipient on its own.
func (m *MailLog) logDelivery(event string, d *Delivery, extra ...slog.Attr) {
	m.logEvent(slog.LevelInfo, event, d.ID, append([]slog.Attr{slog.String("queue", d.Queue), slog.String("from", string(d.From)),
		slog.String("to", string(d.To)), slog.String("remote", d.Remote), slog.String("reply", d.Reply.String()),
		slog.Duration("delay", d.Delay)}, extra...)...)
}

// Sent logs that the remote server accepted the message for a recipient.
func (m *MailLog) Sent(d *Delivery) { m.logDelivery("sent", d) }

// Deferred logs a temporary failure for a recipient, and the time of the next attempt.
func (m *MailLog) Deferred(d *Delivery, next time.Time) {
	m.logDelivery("deferred", d, slog.Time("next", next))
}

// Failed logs a permanent failure for a recipient. A bounce follows if one is required.
func (m *MailLog) Failed(d *Delivery) { m.logDelivery("failed", d) }

// Bounced logs that a DSN for message id was queued as message dsn.
func (m *MailLog) Bounced(id, dsn mail.ID, to mail.Address, action string) {
	m.logEvent(slog.LevelInfo, "bounced", id, slog.String("dsn", dsn.String()), slog.String("to", string(to)), slog.String("action", action))
}

// BounceDropped logs that a pending DSN was discarded because it could not be sent.
func (m *MailLog) BounceDropped(id mail.ID, reason string) {
	m.logEvent(slog.LevelWarn, "unbounced", id, slog.String("reason", reason))
}

// OperatorAction logs an operator's action on a message.
func (m *MailLog) OperatorAction(id mail.ID, queue, action, actor, reason string) {
	m.logEvent(slog.LevelInfo, action, id, slog.String("queue", queue), slog.String("by", actor), slog.String("reason", reason))
}

// Connected logs a connection to a server for delivering a queue. tls is the TLS version and cipher suite, or
// "none" and the reason.
func (m *MailLog) Connected(queue, remote, tls string) {
	if m == nil {
		return
	}
	m.log.LogAttrs(context.Background(), slog.LevelInfo, "connected", slog.String("queue", queue), slog.String("remote", remote), slog.String("tls", tls))
}

// SessionEnded logs the end of a delivery session.
func (m *MailLog) SessionEnded(queue, cause, remote, outcome string, sent int, replyText string, elapsed time.Duration, next time.Time) {
	if m == nil {
		return
	}
	attrs := []slog.Attr{slog.String("queue", queue), slog.String("cause", cause),
		slog.String("remote", remote), slog.String("outcome", outcome), slog.Int("sent", sent),
		slog.String("words", replyText), slog.Duration("took", elapsed)}
	if !next.IsZero() { // next is zero if the queue is empty or held
		attrs = append(attrs, slog.Time("next", next))
	}
	m.log.LogAttrs(context.Background(), slog.LevelInfo, "attempted", attrs...)
}
