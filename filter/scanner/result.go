package scanner

import (
	"bsmtpd/mail"
)

// Action is a scanner's recommendation for a message.
type Action uint8

// Values of Action, from least to most severe.
const (
	None Action = iota
	Tag
	Quarantine
	Defer
	Reject
)

// String returns the action's name in logs.
func (a Action) String() string {
	return [...]string{"none", "tag", "quarantine", "defer", "reject"}[a]
}

// Failure is the reason why a message was not scanned. It is empty if the scan completed.
type Failure string

// Values of Failure. They are also used as metric labels.
const (
	TooLarge      Failure = "too_large" // the message exceeds the scanner's size limit
	Down          Failure = "down"      // the scanner is unreachable
	Busy          Failure = "busy"      // too many messages are waiting for the scanner
	TimedOut      Failure = "late"      // the scanner did not respond in time
	ProtocolError Failure = "broken"    // the scanner disconnected or sent an invalid response
	ReadError     Failure = "unread"    // the message could not be read locally
)

// Result is the outcome of one scan. It is only the scanner's assessment: the caller decides what happens to the
// message, based on the recipients' settings.
type Result struct {
	Scanner string // rspamd, clamd, or the name of a milter

	// Failure is set if the message was not scanned, and FailureText describes the cause. Action is then None,
	// Quarantine or Defer, according to the scanner's settings.
	Failure     Failure
	FailureText string

	// Action is the scanner's own recommendation. If there is a score, the caller may apply its own thresholds
	// instead, unless Forced indicates that the action is independent of the score. A forced None means that
	// the scanner's configuration allowlists the message. Reply is the scanner's sanitized and truncated reply for
	// Defer and Reject, and always has a code for those actions.
	Action Action
	Forced bool
	Reply  mail.Reply

	// If Scored is set, Score is the spam score and Threshold is the score at which the scanner rejects.
	Scored           bool
	Score, Threshold float64
	Overlap          Overlap

	Virus     string // name of the detected virus
	Heuristic string // name of a detection that may be a false positive; it only adds to the score

	Subject string        // replacement subject; empty to keep the original
	Headers []HeaderField // headers to prepend to the message, in this order
	Reasons []Reason      // for the history, most significant first

	// Rejected lists the recipients that a milter refused individually.
	Rejected []Rejection

	// Ignored describes the requested modifications that were not applied, for the log.
	Ignored []string
}

// Overlap holds the parts of a score that come from evidence that the filter also weighs itself.
type Overlap struct {
	Sender      float64 // SPF, DKIM, DMARC, reverse DNS and HELO
	Format      float64 // missing, malformed or unusual headers, MIME structure and HTML
	DomainLists float64 // Spamhaus DBL, SURBL and URIBL
}

// Reason is one factor in a scanner's result, such as an Rspamd symbol.
type Reason struct {
	Name  string
	Score float64
	Text  string // details; may be empty
}

// Rejection is a milter's refusal of one recipient.
type Rejection struct {
	To    mail.Address
	Reply mail.Reply
}

// Limits on the scanner output that is stored in a Result.
const (
	maxReasons = 50
	maxHeaders = 50
	maxIgnored = 20  // plus one entry that counts the changes beyond maxChanges
	maxTextLen = 500 // bytes of a reply, a reason or a subject
)

// isAllowlisted reports whether the scanner's configuration exempts the message from its spam checks.
func (r *Result) isAllowlisted() bool { return r.Forced && r.Action == None }

// addIgnored records a modification that was not applied.
func (r *Result) addIgnored(change string) {
	if len(r.Ignored) < maxIgnored {
		r.Ignored = append(r.Ignored, sanitize(change))
	}
}

func (r *Result) addReason(reason Reason) {
	if len(r.Reasons) < maxReasons {
		reason.Name, reason.Text = sanitize(reason.Name), sanitize(reason.Text)
		r.Reasons = append(r.Reasons, reason)
	}
}
