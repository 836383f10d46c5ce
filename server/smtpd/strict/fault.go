package strict

import (
	"errors"
	"fmt"
	"strings"

	"bsmtpd/mail"
)

// Cause classifies a rejection. The values are suitable as metric labels.
type Cause string

const (
	CauseBackend     Cause = "engine"  // rejected by go-smtp or its backend; see the reply code
	CauseHook        Cause = "watched" // rejected by Hooks.Command or Conn.Reject
	CauseSyntax      Cause = "syntax"
	CauseSequence    Cause = "sequence"
	CauseLineEnding  Cause = "line_ending"
	CauseNUL         Cause = "nul"
	CauseLongLine    Cause = "long_line"
	CauseSize        Cause = "size"
	CauseErrors      Cause = "errors"
	CauseTimeout     Cause = "timeout"
	CauseStopping    Cause = "stopping"
	CauseEvicted     Cause = "crowded" // closed to free a slot for a new connection
	CauseHandshake   Cause = "tls"
	CauseEarlyTalker Cause = "early"
	CauseProxy       Cause = "proxy" // a PROXY header from an unconfigured load balancer
)

// Fault is a negative reply. If the reader from Conn.Body returns one, the message is rejected, and the client gets
// this reply instead of the backend's.
type Fault struct {
	mail.Reply
	Cause  Cause
	HangUp bool // end the session after the reply
	atrn   ATRNHandler
}

var _ error = (*Fault)(nil)

// Error returns the reply line.
func (f *Fault) Error() string { return f.String() }

// ErrReset is returned by the reader from Conn.Body if the client aborts the message between BDAT chunks.
var ErrReset = errors.New("the client aborted the message")

// ErrDisconnected means that the client closed the connection.
var ErrDisconnected = errors.New("the client closed the connection")

func newFault(cause Cause, code int, status mail.Status, text string) *Fault {
	return &Fault{Code: code, Status: status, Text: text, Cause: cause}
}

func (f *Fault) withHangUp() *Fault {
	f.HangUp = true
	return f
}

var (
	status200 = mail.Status{2, 0, 0}
	status551 = mail.Status{5, 5, 1}
	status552 = mail.Status{5, 5, 2}
	status554 = mail.Status{5, 5, 4}
	status470 = mail.Status{4, 7, 0}
)

func unknownCommand() *Fault { return newFault(CauseSyntax, 500, status552, "command not recognized") }

func badSequence(text string) *Fault { return newFault(CauseSequence, 503, status551, text) }

func tooLarge(limit int64) *Fault {
	return newFault(CauseSize, 552, mail.Status{5, 3, 4}, fmt.Sprintf("message exceeds the size limit of %d octets", limit))
}

// sendFault queues a negative reply and calls Hooks.Rejected.
func (c *Conn) sendFault(f *Fault) {
	if c.mode == modeClosed {
		return
	}
	if c.mustSoften(f.Code) {
		soft := *f
		soft.Reply, f = SoftBounce(f.Reply), &soft
	}
	c.out = appendReply(c.out, f.Reply)
	c.hooks.Rejected(f)
}

// rejectCommand queues the negative reply to a command, and either counts the error or ends the session.
func (c *Conn) rejectCommand(f *Fault) {
	if f.HangUp {
		c.hangUp(f)
		return
	}
	c.sendFault(f)
	c.countError(f.Cause, f.Code)
}

// countError counts syntax, sequence and line ending errors, and ends the session when they reach MaxErrors.
func (c *Conn) countError(cause Cause, code int) {
	switch code {
	case 500, 501, 502, 503, 504, 555:
	default:
		if cause != CauseLineEnding {
			return
		}
	}
	c.errorCount++
	if c.cfg.MaxErrors > 0 && c.errorCount >= c.cfg.MaxErrors && c.mode != modeClosed {
		c.hangUp(newFault(CauseErrors, 421, status470, "too many errors; closing the connection"))
	}
}

const maxReplyText = 480 // a reply line is limited to 512 octets (RFC 5321 section 4.5.3.1.5)

// appendReply appends r to b in wire format. A "\n" in the text starts a new reply line. Other characters outside
// printable ASCII become question marks, because the text may quote client input.
func appendReply(b []byte, r mail.Reply) []byte {
	text := r.Text
	for {
		line, rest, more := strings.Cut(text, "\n")
		b = append(b, byte('0'+r.Code/100), byte('0'+r.Code/10%10), byte('0'+r.Code%10))
		if more {
			b = append(b, '-')
		} else {
			b = append(b, ' ')
		}
		if r.Status != (mail.Status{}) {
			b = append(b, r.Status.String()...)
			b = append(b, ' ')
		}
		for i := range min(len(line), maxReplyText) {
			if ch := line[i]; ch >= 0x20 && ch < 0x7f {
				b = append(b, ch)
			} else {
				b = append(b, '?')
			}
		}
		b = append(b, '\r', '\n')
		if !more {
			return b
		}
		text = rest
	}
}
