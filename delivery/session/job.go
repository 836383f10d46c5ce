package session

import (
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/sevenbit"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// maxJobRecipients is the maximum number of recipients in one transaction. It is "the minimum total number of
// recipients that MUST be buffered" (RFC 5321 section 4.5.3.1.8).
const maxJobRecipients = 100

// job is one SMTP transaction: a message and at most maxJobRecipients of its recipients, all on the same route.
type job struct {
	msg            spool.Message
	to             []spool.Recipient
	batches        int                     // number of batches made by splitRecipients; 0 if the job is not a batch
	deferred       []spool.Recipient       // deferred recipients, to be tried at the next server
	deferrals      []spool.RecipientResult // latest unreported results of the deferred recipients
	remote         string                  // the server that sent the deferrals
	source         netip.Addr              // source IP of the connection that last answered for this job
	smallBody      []byte                  // the whole body, when it is small and about to be sent
	readAheadBytes int64                   // bytes of smallBody counted in feeder.readAheadBytes
	loadedBytes    int64                   // bytes counted in remoteLoader.loadedBytes
	conversion     *sevenbit.Plan          // 7-bit or long-line conversion; nil to send the body unchanged
	retries        int                     // times the job was requeued after a 503 reply to MAIL
	spamReported   bool                    // a spam rejection has been counted against the sender
	wasResent      bool                    // it was refused on an earlier connection, which may have reached a limit
	refusal        heldRefusal             // of a job that waits for the connection of another that wasResent
	turn           int64                   // see sizeOrder
	transfers      atomic.Int32            // how often the attempt has begun to send its data
	hasData        bool                    // it has done so in this transaction; only the writer uses it while a connection is open

	isInTransit bool // guarded by transit.mu

	failureMarks
	orderEntry // guarded by mailOrder.mu
	queueEntry // guarded by workerPool.mu; its owner may read it

	// The remaining fields are guarded by pipeline.mu while a connection is open.
	state             jobState
	mail, data, final mail.Reply
	rcpt              []mail.Reply
	finals            []mail.Reply  // with LMTP, each recipient's reply to the message data, which replaces final; else nil
	sent              bool          // the last chunk of the body is being written or has been written
	beganAt, dataAt   time.Time     // when the transaction and its data began
	took              time.Duration // see pacing.record
}

// failureMarks relates a job's transaction to the failures on all connections of its attempt.
type failureMarks struct {
	began          int64 // attempt.failures when the transaction began
	beganElsewhere int64 // attempt.failuresElsewhere at that time
	cutOffsBefore  int64 // attempt.cutOffs at that time
	overlap        int   // failures elsewhere between then and its result; set only in a decided job
}

// heldRefusal is a deferral that may be due to a limit per connection. It is recorded unless its job is sent again.
type heldRefusal struct {
	results []spool.RecipientResult
	remote  string
}

// reset clears the job's replies for another transaction.
func (j *job) reset() {
	j.mail, j.data, j.final, j.sent = mail.Reply{}, mail.Reply{}, mail.Reply{}, false
	j.rcpt, j.finals = make([]mail.Reply, len(j.to)), nil
	j.hasData = false
	j.dataAt = time.Time{}
}

func (j *job) isLarge() bool { return j.msg.Size >= largeMessage }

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
func (j *job) convertBody(r bodyReader) bodyReader {
	if j.conversion == nil {
		return r
	}
	return struct {
		io.Reader
		io.Closer
	}{j.conversion.Reader(r), r}
}

func (j *job) numAccepted() int {
	n := 0
	for _, r := range j.rcpt {
		if r.Positive() {
			n++
		}
	}
	return n
}

// isUnconfirmed reports whether the server may have received a job that lacks a final reply.
func (j *job) isUnconfirmed() bool { return j.sent && j.mail.Positive() && j.numAccepted() > 0 }

// needsUTF8 reports whether the sender or any recipient address requires SMTPUTF8.
func (j *job) needsUTF8() bool {
	for i := range j.to {
		if j.to[i].Address.NeedsUTF8() {
			return true
		}
	}
	return j.msg.From.NeedsUTF8()
}

// commands returns the job's MAIL and RCPT command lines, without CRLF.
func (j *job) commands(e *smtpclient.Extensions) []string {
	m := &j.msg
	utf8 := e.UTF8 && (m.UTF8 || j.needsUTF8())
	var b strings.Builder
	fmt.Fprintf(&b, "MAIL FROM:<%s>", m.From.Wire())
	if e.Size {
		b.WriteString(" SIZE=" + strconv.FormatInt(j.size(), 10))
	}
	if e.EightBit && m.EightBit && !j.eightBitRefused() {
		b.WriteString(" BODY=8BITMIME")
	}
	if utf8 {
		b.WriteString(" SMTPUTF8")
	}
	if m.TLS == mail.TLSRequired {
		b.WriteString(" REQUIRETLS") // prepare has verified that the server supports it
	}
	if e.DSN {
		switch m.Return {
		case mail.ReturnFull:
			b.WriteString(" RET=FULL")
		case mail.ReturnHeaders:
			b.WriteString(" RET=HDRS")
		}
		if m.EnvID != "" {
			b.WriteString(" ENVID=" + xtext(m.EnvID))
		}
	}
	out := append(make([]string, 0, 1+len(j.to)), b.String())
	for i := range j.to {
		line := "RCPT TO:<" + j.to[i].Address.Wire() + ">"
		if e.DSN {
			line += dsnParameters(&j.to[i], utf8)
		}
		out = append(out, line)
	}
	return out
}

func dsnParameters(r *spool.Recipient, utf8 bool) string {
	s := ""
	if r.Notify != 0 {
		var keywords []string
		for _, n := range []struct {
			bit     mail.Notify
			keyword string
		}{{mail.NotifyNever, "NEVER"}, {mail.NotifySuccess, "SUCCESS"}, {mail.NotifyFailure, "FAILURE"}, {mail.NotifyDelay, "DELAY"}} {
			if r.Notify&n.bit != 0 {
				keywords = append(keywords, n.keyword)
			}
		}
		s += " NOTIFY=" + strings.Join(keywords, ",")
	}
	if kind, addr, ok := mail.SplitORCPT(r.Original); ok {
		if kind == mail.AddrTypeUTF8 {
			s += " ORCPT=utf-8;" + mail.UTF8Xtext(addr, utf8)
		} else {
			s += " ORCPT=" + kind + ";" + xtext(addr)
		}
	}
	return s
}

// xtext encodes s as xtext (RFC 3461 section 4).
func xtext(s string) string {
	var b strings.Builder
	for i := range len(s) {
		if c := s[i]; c > ' ' && c < 0x7f && c != '+' && c != '=' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "+%02X", c)
		}
	}
	return b.String()
}

// isUnsafeAddress reports whether a would corrupt an SMTP command line. The spool should never contain such an
// address, but if it does, the address must not be sent.
func isUnsafeAddress(a mail.Address) bool {
	return strings.ContainsFunc(string(a), func(r rune) bool { return r < ' ' || r == 0x7f }) || len(a) > 1000
}

// splitDecided separates the recipients whose result is known from the rest, which must be sent again. decided is a
// new job with only the message, those recipients and their replies. The other fields of j are not copied, because
// the writer may still be using them if the server rejected the message early.
func (j *job) splitDecided() (decided *job, rest []spool.Recipient) {
	part := job{msg: j.msg, batches: j.batches, state: j.state, mail: j.mail, data: j.data, final: j.final,
		wasResent: j.wasResent, failureMarks: j.failureMarks,
		wasDoubted: j.wasDoubted}
	part.transfers.Store(j.transfers.Load())
	for i, r := range j.to {
		if j.isDecided(i) {
			part.to, part.rcpt = append(part.to, r), append(part.rcpt, j.rcpt[i])
			if j.finals != nil {
				part.finals = append(part.finals, j.finals[i])
			}
		} else {
			rest = append(rest, r)
		}
	}
	return &part, rest
}

// isDecided reports whether the replies received so far determine the result for recipient i. Some replies may be
// missing if the connection was lost.
func (j *job) isDecided(i int) bool {
	isNegative := func(r mail.Reply) bool { return r.Code >= 400 }
	switch {
	case j.finals != nil && j.rcpt[i].Positive():
		return j.finals[i].Code != 0
	case j.state == jobAnswered: // all replies have been received
		return !j.final.Positive() && j.finals == nil || !j.hitRecipientLimit(i)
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
	if r.Code != 452 && r.Code != 552 || r.Status != (mail.Status{}) && (r.Status[1] != 5 || r.Status[2] != 3) {
		return false
	}
	return slices.ContainsFunc(j.rcpt[:i], mail.Reply.Positive)
}

// results converts the replies of an answered job to one result per recipient, in the order of j.to. dsn indicates
// whether the server supports the DSN extension.
func (j *job) results(dsn bool) []spool.RecipientResult {
	out := make([]spool.RecipientResult, len(j.to))
	for i, r := range j.to {
		reply := j.rcpt[i]
		switch {
		case !j.mail.Positive():
			reply = j.mail
		case !reply.Positive():
		case j.finalReply(i).Code != 0:
			reply = j.finalReply(i)
		default:
			reply = j.data
		}
		out[i] = resultFor(&r, replyStatus(reply), reply)
		// If the server does not support DSN, a sender who requested a success notification gets a "relayed" DSN
		// (RFC 3461 section 5.2.2).
		out[i].Relayed = out[i].Status == spool.Sent && !dsn && r.Notify.OnSuccess()
	}
	return out
}

// replyStatus maps a reply to a delivery status. A 503 (bad sequence of commands) defers the recipient, because it
// only shows that client and server are out of sync.
func replyStatus(r mail.Reply) spool.DeliveryStatus {
	switch {
	case r.Positive():
		return spool.Sent
	case r.Permanent() && r.Code != 503:
		return spool.Failed
	}
	return spool.Deferred
}

// uniformResults returns the same status and reply for every recipient of the job.
func (j *job) uniformResults(status spool.DeliveryStatus, reply mail.Reply) []spool.RecipientResult {
	out := make([]spool.RecipientResult, len(j.to))
	for i, r := range j.to {
		out[i] = resultFor(&r, status, reply)
	}
	return out
}

// resultFor returns a result that keeps the recipient's rejections. They may include one that is not stored yet; see
// rejectionJudge.noteResent.
func resultFor(r *spool.Recipient, status spool.DeliveryStatus, reply mail.Reply) spool.RecipientResult {
	result := spool.RecipientResult{Address: r.Address, Status: status, Reply: reply}
	if status != spool.Sent {
		result.Deferral.Rejection = r.Deferral.Rejection
	}
	return result
}

// localDeferrals returns a deferral with a locally generated reply for each recipient.
func (j *job) localDeferrals(cause fault.Cause, reply mail.Reply) []spool.RecipientResult {
	out := j.uniformResults(spool.Deferred, reply)
	for i := range out {
		out[i].Fault = cause
	}
	return out
}

// stage returns the SMTP stage that determined the result for recipient i of an answered job.
func (j *job) stage(i int) replyclass.Stage {
	switch {
	case !j.mail.Positive():
		return replyclass.Mail
	case !j.rcpt[i].Positive():
		return replyclass.Rcpt
	case j.finalReply(i).Code != 0:
		return replyclass.EndOfData
	}
	return replyclass.Data
}

// stageReached returns how far the transaction got before its connection was lost. The loss may have swallowed the
// replies to the envelope of a large message.
func (j *job) stageReached() replyclass.Stage {
	switch {
	case j.hasData && j.numAccepted() > 0, j.hasData && j.isLarge():
		return replyclass.EndOfData
	case j.mail.Positive():
		return replyclass.Rcpt
	}
	return replyclass.Mail
}
