package scanner

import (
	"bsmtpd/mail"
)

// Action is what an engine itself would do with a message.
type Action uint8

// The actions, the mildest first.
const (
	None Action = iota
	Tag
	Quarantine
	Defer
	Reject
)

// String is the action in logs.
func (a Action) String() string {
	return [...]string{"none", "tag", "quarantine", "defer", "reject"}[a]
}

// Failure is why an engine has not looked at a message. Empty: it has.
type Failure string

// What Result.Missed can be; also values of a metric's label.
const (
	TooLarge      Failure = "too_large" // for the engine
	Down          Failure = "down"      // it cannot be reached
	Busy          Failure = "busy"      // too many messages wait for it
	TimedOut      Failure = "late"      // it had no answer in time
	ProtocolError Failure = "broken"    // it hung up in the middle, or answered what makes no sense
	ReadError     Failure = "unread"    // the message could not be read on our side
)

// Result is what an engine found. It is the engine's word alone: what becomes of the message
// is for others to decide, by the settings of its recipients.
type Result struct {
	Scanner string // rspamd, clamd, or the name of a milter

	// Failure says that the engine has not looked at the message; Why tells it to people.
	// Action is then what the engine's settings want: None, Quarantine or Defer.
	Failure     Failure
	FailureText string

	// Action is what the engine would do by its own settings. Where it gives a score, others may
	// compare that with thresholds of their own instead, unless the action is Forced: then it has
	// nothing to do with the score. Reply are the engine's words for Defer and Reject, clean and
	// short; there is always a code.
	Action Action
	Forced bool
	Reply  mail.Reply

	// Score of an engine that gives one (Scored), and the score from which it would reject.
	Scored           bool
	Score, Threshold float64

	Virus     string // its name
	Heuristic string // a name as that of a virus, for what may as well be wanted: it can only score

	Subject string        // the whole subject as the engine would have it; empty: as it is
	Headers []HeaderField // that the engine wants on top of the message, in this order
	Reasons []Reason      // for the history, the weightiest first

	// Rejected are the recipients for whom a milter refuses the message, while it lets it pass
	// for others.
	Rejected []Rejection

	// Ignored are changes that a milter wanted and that are not made, for the log.
	Ignored []string
}

// Reason is one thing that made up an engine's mind.
type Reason struct {
	Name  string
	Score float64
	Text  string // details; may be empty
}

// Rejection is a milter's answer for one recipient.
type Rejection struct {
	To    mail.Address
	Reply mail.Reply
}

// Limits of what is taken over from an engine.
const (
	maxReasons = 50
	maxHeaders = 50
	maxIgnored = 20  // and a line that there were more
	maxTextLen = 500 // bytes of a reply, a reason or a subject
)

// addIgnored notes a change that is not made.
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
