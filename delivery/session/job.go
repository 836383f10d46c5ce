package session

import (
	"io"
	"slices"
	"strconv"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/sevenbit"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// job is one SMTP transaction. Its connection may adapt msg and to before it begins.
type job struct {
	planned *plan.Job // nil for a probe
	msg     spool.Message
	to      []spool.Recipient

	awaitsEnvelope bool          // see plan.Send
	timeout        time.Duration // likewise

	smallBody    []byte         // the whole body, when it is small and about to be sent
	conversion   *sevenbit.Plan // 7-bit or long-line conversion; nil to send the body unchanged
	spamReported bool           // a spam rejection has been counted against the sender
	isInTransit  bool           // guarded by transit.mu

	// link.mu guards the remaining fields until the job is answered.
	mail, data, final mail.Reply
	rcpt              []mail.Reply
	finals            []mail.Reply // with LMTP, each recipient's reply to the message data, which replaces final; else nil
	sent              bool         // the last chunk of the body is being written or has been written
	isAnswered        bool
	wasOutOfStep      bool // it is sent again after a 503 reply to MAIL
	transfers         int
	beganAt, dataAt   time.Time     // when the transaction and its data began
	took              time.Duration // see plan.Replies
}

func (j *job) isProbe() bool { return j.planned == nil }

// part returns a copy of j for some of its recipients, for a local connection.
func (j *job) part(to ...spool.Recipient) *job { return &job{planned: j.planned, msg: j.msg, to: to} }

// reset clears the job's replies for another transaction.
func (j *job) reset() {
	j.mail, j.data, j.final, j.sent = mail.Reply{}, mail.Reply{}, mail.Reply{}, false
	j.rcpt, j.finals = make([]mail.Reply, len(j.to)), nil
	j.beganAt, j.dataAt = time.Now(), time.Time{}
}

func (j *job) hasData() bool { return !j.dataAt.IsZero() }

// finalReply returns the reply to the message data that applies to recipient i, or the zero Reply if there is none.
func (j *job) finalReply(i int) mail.Reply {
	if j.finals != nil {
		return j.finals[i]
	}
	return j.final
}

// size returns the size of the message in bytes, after any conversion.
func (j *job) size() int64 {
	if j.conversion != nil {
		return j.conversion.Size()
	}
	return j.msg.Size
}

// convertBody returns a reader that applies the job's conversion, if any, to r.
func (j *job) convertBody(r io.ReadCloser) io.ReadCloser {
	if j.conversion == nil {
		return r
	}
	return struct {
		io.Reader
		io.Closer
	}{j.conversion.Reader(r), r}
}

// hasRecipients reports whether the server has accepted the envelope for any recipient.
func (j *job) hasRecipients() bool {
	return j.mail.Positive() && slices.ContainsFunc(j.rcpt, mail.Reply.Positive)
}

// unconfirmedRecipients returns the recipients for which the server may have received a job that is still in flight.
// With pipelining, the replies to the envelope may be missing too.
func (j *job) unconfirmedRecipients() (to []mail.Address) {
	if !j.sent || j.mail.Code >= 400 {
		return nil
	}
	for i := range j.to {
		if j.rcpt[i].Code < 400 && j.finalReply(i).Code == 0 {
			to = append(to, j.to[i].Address)
		}
	}
	return to
}

// needsUTF8 reports whether the message, its sender or any recipient address requires SMTPUTF8.
func (j *job) needsUTF8() bool {
	return j.msg.UTF8 || j.msg.From.NeedsUTF8() || slices.ContainsFunc(j.to, func(r spool.Recipient) bool { return r.Address.NeedsUTF8() })
}

// commands returns the job's MAIL and RCPT command lines, without CRLF.
func (j *job) commands(e *smtpclient.Extensions) []string {
	m := &j.msg
	utf8 := e.UTF8 && j.needsUTF8()
	from := "MAIL FROM:<" + m.From.Wire() + ">"
	if e.Size && !j.isProbe() {
		from += " SIZE=" + strconv.FormatInt(j.size(), 10)
	}
	if e.EightBit && m.EightBit && !j.eightBitRefused() {
		from += " BODY=8BITMIME"
	}
	if utf8 {
		from += " SMTPUTF8"
	}
	if m.TLS == mail.TLSRequired {
		from += " REQUIRETLS" // prepare has verified that the server supports it
	}
	if e.DSN {
		from += returnParameters[m.Return]
	}
	if e.DSN && m.EnvID != "" {
		from += " ENVID=" + mail.Xtext(m.EnvID)
	}
	out := []string{from}
	for i := range j.to {
		line := "RCPT TO:<" + j.to[i].Address.Wire() + ">"
		if e.DSN {
			line += dsnParameters(&j.to[i], utf8)
		}
		out = append(out, line)
	}
	return out
}

var (
	returnParameters = map[mail.Return]string{mail.ReturnFull: " RET=FULL", mail.ReturnHeaders: " RET=HDRS"}
	notifyKeywords   = map[mail.Notify]string{mail.NotifyNever: "NEVER", mail.NotifySuccess: "SUCCESS", mail.NotifyFailure: "FAILURE", mail.NotifyDelay: "DELAY"}
)

func dsnParameters(r *spool.Recipient, utf8 bool) (s string) {
	separator := " NOTIFY="
	for bit := mail.NotifyNever; bit <= mail.NotifyDelay; bit <<= 1 {
		if r.Notify&bit != 0 {
			s += separator + notifyKeywords[bit]
			separator = ","
		}
	}
	if kind, addr, ok := mail.SplitORCPT(r.Original); ok {
		if kind == mail.AddrTypeUTF8 {
			s += " ORCPT=utf-8;" + mail.UTF8Xtext(addr, utf8)
		} else {
			s += " ORCPT=" + kind + ";" + mail.Xtext(addr)
		}
	}
	return s
}

// isDecided reports whether the replies received so far determine the result for recipient i. Some replies may be
// missing if the connection was lost.
func (j *job) isDecided(i int) bool {
	isNegative := func(r mail.Reply) bool { return r.Code >= 400 }
	switch {
	case j.finals != nil && j.rcpt[i].Positive():
		return j.finals[i].Code != 0
	case j.isAnswered:
		return !j.hitRecipientLimit(i)
	case isNegative(j.mail):
		return j.mail.Code != 503
	}
	return isNegative(j.rcpt[i]) && j.rcpt[i].Code != 503 && !j.hitRecipientLimit(i)
}

// hitRecipientLimit reports whether recipient i seems to have been refused because the transaction had too many
// recipients. "Clients SHOULD treat a 552 code in this case as a temporary, rather than permanent, failure" (RFC
// 5321 section 4.5.3.1.10). The recipient is retried immediately in a new transaction, which shows whether the
// limit was the cause.
func (j *job) hitRecipientLimit(i int) bool {
	r := j.rcpt[i]
	hasCode := r.Code == 452 || r.Code == 552
	isTooMany := r.Status[1] == 5 && r.Status[2] == 3
	hasStatus := isTooMany || r.Status == mail.Status{}
	return hasCode && hasStatus && slices.ContainsFunc(j.rcpt[:i], mail.Reply.Positive)
}

// replyTo returns the reply that decides the result for recipient i.
func (j *job) replyTo(i int) (replyclass.Stage, mail.Reply) {
	switch {
	case !j.mail.Positive():
		return replyclass.Mail, j.mail
	case !j.rcpt[i].Positive():
		return replyclass.Rcpt, j.rcpt[i]
	case j.finalReply(i).Code != 0:
		return replyclass.EndOfData, j.finalReply(i)
	}
	return replyclass.Data, j.data
}

// isRefused reports whether an answered job was not accepted for all recipients.
func (j *job) isRefused() bool {
	for i := range j.to {
		if _, reply := j.replyTo(i); !reply.Positive() {
			return true
		}
	}
	return false
}

// stageReached returns how far the transaction got before its connection was lost. The loss may have swallowed the
// replies to the envelope of a large message.
func (j *job) stageReached() replyclass.Stage {
	switch {
	case j.hasData() && j.hasRecipients(), j.hasData() && j.msg.Size >= plan.LargeMessage:
		return replyclass.EndOfData
	case j.mail.Positive():
		return replyclass.Rcpt
	}
	return replyclass.Mail
}
