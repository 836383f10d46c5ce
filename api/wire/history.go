package wire

import (
	"slices"
	"time"

	"bsmtpd/mail"
)

// HistoryFilter selects entries of the message history. An entry must match all the fields that are set.
type HistoryFilter struct {
	Account mail.Login `query:"account" doc:"filter by account"`
	To      string     `query:"to" doc:"filter by recipient: an address, @DOMAIN or part of an address; * is a wildcard"`
	From    string     `query:"from" doc:"filter by envelope sender or From address, in the same format as the recipient filter; <> for the null sender. history_from of GET /me says whether From is searched"`
	Whom    string     `query:"whom" doc:"filter by sender, as in from, or by recipient"`
	Domain  string     `query:"domain" doc:"filter by recipient domain"`
	Since   time.Time  `query:"since" doc:"earliest time, inclusive"`
	Until   time.Time  `query:"until" doc:"latest time, inclusive"`
	Verdict []string   `query:"verdict" doc:"filter by verdicts: accept, tag (on arrival or by a rescan), quarantine, reject, defer"`
	Way     string     `query:"way" enum:"received,sent" doc:"filter by direction: mail received or sent by customers"`
	Client  string     `query:"client" doc:"filter by client IP address or network"`
	State   string     `query:"state" doc:"filter by current state: waiting (queued), delivered, returned (bounced), removed, quarantined, expired or refused (rejected or deferred)"`

	MessageID string `query:"message_id" doc:"filter by Message-ID header; angle brackets are optional, and case is ignored"`
	Subject   string `query:"subject" doc:"filter by part of the subject, ignoring case; requires the setting history.subjects and a caller who may read mail"`
}

// FromAccess says what a caller can do with the From addresses in the history.
type FromAccess string

// Values of FromAccess.
const (
	FromOff     FromAccess = "off"     // they are not recorded, because the setting history.subjects is off
	FromHidden  FromAccess = "hidden"  // neither see nor match them
	FromAddress FromAccess = "address" // match a complete address, and see only that
	FromFull    FromAccess = "full"    // see and search them, like subjects
)

// HistoryRow is an entry in the message history: one attempt to send mail to or from a customer, or an aggregate of
// similar attempts.
type HistoryRow struct {
	ID         string         `json:"id" doc:"queue ID, or ID-NUMBER for a rejected attempt"`
	Time       time.Time      `json:"time" doc:"time of the attempt, or of the last aggregated attempt"`
	Account    mail.Login     `json:"account,omitempty" doc:"empty if the attempt was rejected before an account was identified"`
	Sent       bool           `json:"sent,omitempty" doc:"the message was sent by the account"`
	Sender     string         `json:"sender" doc:"MAILER-DAEMON for the null sender"`
	HeaderFrom []string       `json:"header_from,omitempty" doc:"the addresses in the From header, which can be forged; see history_from of GET /me"`
	Recipients []string       `json:"recipients"`
	MessageID  string         `json:"message_id,omitempty" doc:"the Message-ID header, in angle brackets; empty if there is none or the attempt was rejected before DATA"`
	Subject    string         `json:"subject,omitempty" doc:"the start of the decoded subject; only with the setting history.subjects, and if the caller may read mail"`
	Client     string         `json:"client,omitempty" doc:"client IP address, or the network of aggregated attempts"`
	Helo       string         `json:"helo,omitempty" doc:"the client's HELO name"`
	Size       int64          `json:"size,omitempty" doc:"size in bytes; 0 if rejected before the size was known"`
	Verdict    string         `json:"verdict" doc:"accept, tag, quarantine, reject or defer"`
	Score      float64        `json:"score,omitempty" doc:"spam score"`
	Reason     string         `json:"reason,omitempty" doc:"reason for the verdict"`
	Signals    []Signal       `json:"signals,omitempty" doc:"the parts of the score, if reason lists them"`
	Cause      string         `json:"cause,omitempty" doc:"machine-readable reason for localization, such as own-domain, forged, rule or no-room (over quota); empty if the reason is the overall content score or there is none"`
	Settings   []string       `json:"settings,omitempty" doc:"keys of the settings that caused the quarantine or rejection: attachment settings, or certain-spam"`
	Callout    string         `json:"callout,omitempty" doc:"the recipient and the reply, if the customer's server refused a callout for a reason other than an unknown user; also part of reason"`
	Barred     string         `json:"barred,omitempty" doc:"why the caller cannot release the message from quarantine; empty if allowed. Only when a single entry is requested"`
	Reply      string         `json:"reply,omitempty" doc:"SMTP reply, if the attempt was rejected or deferred"`
	State      string         `json:"state" doc:"waiting (queued), delivered, returned (bounced), removed, quarantined, expired or refused (rejected or deferred)"`
	InMailbox  bool           `json:"in_mailbox,omitempty" doc:"in state waiting: the message is in the account's mailbox and no delivery is pending"`
	InJunk     bool           `json:"in_junk,omitempty" doc:"with in_mailbox: the filter filed the message in Junk, and the user has not moved it"`
	Times      int64          `json:"times,omitempty" doc:"number of similar attempts aggregated into this entry"`
	First      *time.Time     `json:"first,omitempty" doc:"time of the first aggregated attempt"`
	Events     []HistoryEvent `json:"events,omitempty" doc:"events for the message, in chronological order"`
	Holds      []HistoryEvent `json:"holds,omitempty" doc:"holds (held) and releases (let-go) of the message or its queue. Only when a single entry is requested"`
	Mirrored   []mail.Domain  `json:"mirrored,omitempty" doc:"domains whose mirror has a copy from which send-mirror can deliver the message again. Only when a single entry is requested"`
	Tries      []HistoryEvent `json:"tries,omitempty" doc:"causes of delay. put-off: number of times the sender was deferred, with the time of the first; tried: number of delivery attempts, with the time of the last, or without a count, the last failure before delivery. Only when a single entry is requested"`

	OnHold bool   `json:"on_hold,omitempty" doc:"in state waiting: the message or its queue is on hold, or delivery is suspended"`
	Held   bool   `json:"held,omitempty" doc:"in state waiting: the message itself is on hold, so no delivery is attempted"`
	Virus  string `json:"virus,omitempty" doc:"with held: the virus for which it is held"`

	Report    string   `json:"report,omitempty" doc:"spam or ham, if the caller may report. Only when a single entry is requested"`
	CanReport []string `json:"can_report,omitempty" doc:"values that the caller can set report to. Only when a single entry is requested"`
}

// IsDeferred reports whether the attempt was deferred (4xx). The sending server retries it, so the sender has received
// no bounce.
func (r *HistoryRow) IsDeferred() bool { return r.State == "refused" && r.Verdict == "defer" }

// RecipientsWithEvent returns the recipients that have an event of one of the given kinds, such as "delivered", in the
// order of r.Recipients.
func (r *HistoryRow) RecipientsWithEvent(kinds ...string) (recipients []string) {
	for _, to := range r.Recipients {
		if slices.ContainsFunc(r.Events, func(e HistoryEvent) bool {
			return slices.Contains(kinds, e.What) && (len(e.Recipients) == 0 || slices.Contains(e.Recipients, to))
		}) {
			recipients = append(recipients, to)
		}
	}
	return recipients
}

// Reached returns the recipients for whom the message was delivered or fetched.
func (r *HistoryRow) Reached() []string { return r.RecipientsWithEvent("delivered", "collected") }

// PartialDelivery returns the number of recipients reached by a partially delivered message, regardless of its State.
// It returns 0 if all or none were reached.
func (r *HistoryRow) PartialDelivery() int {
	if n := len(r.Reached()); n < len(r.Recipients) {
		return n
	}
	return 0
}

// HistoryEvent is an event, such as a delivery or bounce, for a message or some of its recipients.
type HistoryEvent struct {
	Time       time.Time `json:"time"`
	What       string    `json:"what" doc:"event type: delivered, returned (bounced), removed, restored, released, expired, purged, quarantined, forwarded, copied, skipped, rescanned (a new verdict) or unconfirmed (the final reply was lost, so the server may have received the message); or collected (fetched) or deleted by the customer"`
	Recipients []string  `json:"recipients,omitempty"`
	By         string    `json:"by,omitempty" doc:"the server that accepted or rejected the message, or the acting user"`
	Words      string    `json:"words,omitempty" doc:"the server's response, or the reason"`
	Times      int64     `json:"times,omitempty" doc:"number of attempts; words is the response to the last one"`
	Failure    Failure   `json:"failure,omitempty" doc:"for a failed attempt or a bounce: class of words; see failure in Check"`

	Meaning string `json:"meaning,omitempty" doc:"machine-readable meaning of words: to (forwarded to addresses), as or forwarded (as a new message), reassigned (moved with its domain, as a new message), from-folder, to-folder or withheld (no bounce was sent, because the sender is forged); for rescanned: spam, not-spam or virus"`
	Value   string `json:"value,omitempty" doc:"with meaning: the addresses, the new queue ID, the folder, the new score or the virus"`
	Quote   string `json:"quote,omitempty" doc:"with meaning: the part of words that a server or a user wrote"`
}

// IsEviction reports whether the server, not the customer, has deleted a message: spam that gave way to wanted mail.
func (e *HistoryEvent) IsEviction() bool { return e.What == "deleted" && e.By == "the quota" }

// History holds the history entries of one attempt, one for each account involved.
type History struct {
	Rows []HistoryRow `json:"rows"`
}

// FilterStats holds the number of inbound messages by filter verdict and day.
type FilterStats struct {
	Days  []FilterDay   `json:"days" doc:"oldest first, ending with today; days beyond the history's retention period have no counts"`
	Total VerdictCounts `json:"total"`
	Since string        `json:"since,omitempty" doc:"the first day with data, at most a year ago; the zero counts of earlier days mean unknown"`
}

// FilterDay is one day of FilterStats.
type FilterDay struct {
	Date string `json:"date" doc:"the day in UTC, such as 2027-01-15"`
	VerdictCounts
}

// VerdictCounts counts inbound messages and refused attempts. A message counts once for each receiving account.
type VerdictCounts struct {
	Clean       int64 `json:"clean" doc:"accepted without a tag, including unfiltered mail"`
	Tagged      int64 `json:"tagged"`
	Quarantined int64 `json:"quarantined"`
	Rejected    int64 `json:"rejected" doc:"refused permanently (5xx), for any reason"`
	Deferred    int64 `json:"deferred" doc:"refused temporarily (4xx); each retry counts again"`
}
