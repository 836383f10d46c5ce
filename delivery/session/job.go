package session

import (
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"bsmtpd/mail"
	"bsmtpd/mail/sevenbit"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// maxJobRecipients is the number of recipients in one transaction: "the minimum
// total number of recipients that MUST be buffered" (RFC 5321 section 4.5.3.1.8).
const maxJobRecipients = 100

// job is one transaction: a message and at most maxJobRecipients of its
// recipients, all on one route.
type job struct {
	msg            spool.Message
	to             []spool.Recipient
	batches        int                     // in so many the message goes out: see share; 0: as a whole
	deferred       []spool.Recipient       // whom the server has put off, for another one
	deferrals      []spool.RecipientResult // what was said last to those who were put off
	remote         string                  // by whom
	source         netip.Addr              // source IP of the connection that last answered for this job
	smallBody      []byte                  // the whole body, when it is small and about to be sent
	readAheadBytes int64                   // bytes of small that count against feed.ahead
	conversion     *sevenbit.Plan          // how the server gets it as 7-bit text; nil: as it is
	retries        int                     // times it was put back because the server was out of step

	// Guarded by the pipe's mutex while a connection stands.
	state             jobState
	mail, data, final mail.Reply
	rcpt              []mail.Reply
	sent              bool // the last piece of the body goes out
}

// reset forgets what was answered, for another try.
func (j *job) reset() {
	j.mail, j.data, j.final, j.sent = mail.Reply{}, mail.Reply{}, mail.Reply{}, false
	j.rcpt = make([]mail.Reply, len(j.to))
}

// size is how many octets the server gets.
func (j *job) size() int64 {
	if j.conversion != nil {
		return j.conversion.Size()
	}
	return j.msg.Size
}

// convertBody gives a body as the server gets it.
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

// needsUTF8 reports whether an address can only travel with SMTPUTF8.
func (j *job) needsUTF8() bool {
	for i := range j.to {
		if j.to[i].Address.NeedsUTF8() {
			return true
		}
	}
	return j.msg.From.NeedsUTF8()
}

// commands are MAIL and the RCPTs, without CRLF.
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
		b.WriteString(" REQUIRETLS") // prepare has made sure that it is known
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
	if kind, addr, ok := strings.Cut(r.Original, ";"); ok {
		if strings.EqualFold(kind, "utf-8") {
			s += " ORCPT=utf-8;" + utf8Xtext(addr, utf8)
		} else {
			s += " ORCPT=" + kind + ";" + xtext(addr)
		}
	}
	return s
}

// xtext is the encoding of RFC 3461 section 4.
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

// utf8Xtext is utf-8-addr-xtext of RFC 6533 section 3, or with direct set, where
// SMTPUTF8 is in use, utf-8-addr-unitext.
func utf8Xtext(s string, unitext bool) string {
	var b strings.Builder
	for _, r := range s {
		switch {
		case r > ' ' && r < 0x7f && r != '+' && r != '=' && r != '\\', unitext && r >= utf8.RuneSelf:
			b.WriteRune(r)
		default:
			fmt.Fprintf(&b, "\\x{%02X}", r)
		}
	}
	return b.String()
}

// isUnsafeAddress reports an address that would break the command line. Rows never hold
// one; if one does, the server must not see it.
func isUnsafeAddress(a mail.Address) bool {
	return strings.ContainsFunc(string(a), func(r rune) bool { return r < ' ' || r == 0x7f }) || len(a) > 1000
}

// splitDecided parts the recipients of whom the server has said what becomes of them from the rest,
// who are to be told to it again. now is a job of the former, with the answers alone: a server
// that refuses the message early is still being written to, and that uses the rest of j.
func (j *job) splitDecided() (decided *job, rest []spool.Recipient) {
	part := job{msg: j.msg, batches: j.batches, state: j.state, mail: j.mail, data: j.data, final: j.final}
	for i, r := range j.to {
		if j.isDecided(i) {
			part.to, part.rcpt = append(part.to, r), append(part.rcpt, j.rcpt[i])
		} else {
			rest = append(rest, r)
		}
	}
	return &part, rest
}

// isDecided reports whether the answers that were read say what becomes of a recipient. The
// connection may have broken before there were more.
func (j *job) isDecided(i int) bool {
	isNegative := func(r mail.Reply) bool { return r.Code >= 400 }
	switch {
	case j.state == jobAnswered: // there are all
		return !j.final.Positive() || !j.hitRecipientLimit(i)
	case isNegative(j.mail):
		return j.mail.Code != 503
	}
	return isNegative(j.rcpt[i]) && j.rcpt[i].Code != 503 && !j.hitRecipientLimit(i)
}

// hitRecipientLimit reports whether a recipient was refused because of those before. "Clients SHOULD
// treat a 552 code in this case as a temporary, rather than permanent, failure" (RFC 5321
// section 4.5.3.1.10). One who gets a transaction of his own at once hears whether it was
// about their number.
func (j *job) hitRecipientLimit(i int) bool {
	r := j.rcpt[i]
	if r.Code != 452 && r.Code != 552 || r.Status != (mail.Status{}) && (r.Status[1] != 5 || r.Status[2] != 3) {
		return false
	}
	return slices.ContainsFunc(j.rcpt[:i], mail.Reply.Positive)
}

// results turns the replies of an answered job into results, one per recipient in
// the order of j.to. dsn says whether the server promised notifications.
func (j *job) results(dsn bool) []spool.RecipientResult {
	out := make([]spool.RecipientResult, len(j.to))
	for i, r := range j.to {
		reply := j.rcpt[i]
		switch {
		case !j.mail.Positive():
			reply = j.mail
		case !reply.Positive():
		case j.final.Code != 0:
			reply = j.final
		default:
			reply = j.data
		}
		out[i] = spool.RecipientResult{Address: r.Address, Status: replyStatus(reply), Reply: reply}
		// RFC 3461 section 5.2.2: handed to a server without DSN, so a sender
		// who asked for success is told "relayed".
		out[i].Relayed = out[i].Status == spool.Sent && !dsn && r.Notify.OnSuccess()
	}
	return out
}

// replyStatus is what a reply means for a recipient. A 503 says that the server and
// we are out of step; that is no reason to give a message up.
func replyStatus(r mail.Reply) spool.DeliveryStatus {
	switch {
	case r.Positive():
		return spool.Sent
	case r.Permanent() && r.Code != 503:
		return spool.Failed
	}
	return spool.Deferred
}

// uniformResults gives every recipient of the job the same result.
func (j *job) uniformResults(status spool.DeliveryStatus, reply mail.Reply) []spool.RecipientResult {
	out := make([]spool.RecipientResult, len(j.to))
	for i, r := range j.to {
		out[i] = spool.RecipientResult{Address: r.Address, Status: status, Reply: reply}
	}
	return out
}
