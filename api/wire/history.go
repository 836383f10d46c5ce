package wire

import (
	"slices"
	"time"

	"bsmtpd/mail"
)

// HistoryFilter chooses attempts to send customers mail. All that is given must match.
type HistoryFilter struct {
	Account mail.Login `query:"account" doc:"for this account"`
	To      string     `query:"to" doc:"to a recipient: an address, @DOMAIN, a part of an address, or any of them with * for whatever may stand there"`
	From    string     `query:"from" doc:"from a sender, written as in to; <> for the empty one"`
	Whom    string     `query:"whom" doc:"from a sender or to a recipient, written as in to"`
	Domain  string     `query:"domain" doc:"to a recipient of this domain"`
	Since   time.Time  `query:"since" doc:"made then or later"`
	Until   time.Time  `query:"until" doc:"made then or earlier"`
	Verdict []string   `query:"verdict" doc:"with one of these verdicts: accept, tag, quarantine, reject, defer"`
	Way     string     `query:"way" enum:"received,sent" doc:"only what customers have got, or only what they have sent to others"`
	Client  string     `query:"client" doc:"from this IP address or network"`
	State   string     `query:"state" doc:"that stand so now: waiting, delivered, returned, removed, quarantined, expired or refused"`
}

// HistoryRow is one attempt to send a customer mail, or of a customer to send some, or many of one kind.
type HistoryRow struct {
	ID         string         `json:"id" doc:"the queue ID of a message; of a refused attempt ID-NUMBER"`
	Time       time.Time      `json:"time" doc:"when it was made, the last of many"`
	Account    mail.Login     `json:"account,omitempty" doc:"empty: it was refused before a customer was named"`
	Sent       bool           `json:"sent,omitempty" doc:"the account has sent it to others"`
	Sender     string         `json:"sender" doc:"MAILER-DAEMON for the null sender"`
	Recipients []string       `json:"recipients"`
	Client     string         `json:"client,omitempty" doc:"IP address of the sender's server; of many their network"`
	Helo       string         `json:"helo,omitempty" doc:"what that server called itself"`
	Size       int64          `json:"size,omitempty" doc:"bytes; 0: it was refused before they were known"`
	Verdict    string         `json:"verdict" doc:"accept, tag, quarantine, reject or defer"`
	Score      float64        `json:"score,omitempty" doc:"how much it looked like spam"`
	Reason     string         `json:"reason,omitempty" doc:"why that verdict"`
	Cause      string         `json:"cause,omitempty" doc:"the same in a word, for whoever tells it in another language, such as own-domain, forged or no-room; empty: its words as a whole speak against it, or nothing does"`
	Settings   []string       `json:"settings,omitempty" doc:"keys of the filter's settings about files for which it was kept or refused"`
	Barred     string         `json:"barred,omitempty" doc:"of one attempt alone: why the caller may not release it from quarantine himself; empty: he may"`
	Reply      string         `json:"reply,omitempty" doc:"what the sender's server was told, if it was refused"`
	State      string         `json:"state" doc:"waiting, delivered, returned, removed, quarantined, expired or refused"`
	InMailbox  bool           `json:"in_mailbox,omitempty" doc:"of what is waiting: it is in the account's mailbox, and nothing of it is still to be pushed"`
	Times      int64          `json:"times,omitempty" doc:"so many attempts of one kind, which were too many to be written down one by one"`
	First      *time.Time     `json:"first,omitempty" doc:"the first of them"`
	Events     []HistoryEvent `json:"events,omitempty" doc:"what became of it, in order of time"`
	Holds      []HistoryEvent `json:"holds,omitempty" doc:"of one attempt alone: who held it, or all mail of its queue, and who let it go: held or let-go"`
	Tries      []HistoryEvent `json:"tries,omitempty" doc:"of one attempt alone: why it is late. put-off: so many times, since then, its sender was asked to come again; tried: so many attempts were made to hand it on, the last one then; without a number: the last one that failed before it was delivered"`
}

// PutOff says that the sender was asked to come again: nobody got an error.
func (r *HistoryRow) PutOff() bool { return r.State == "refused" && r.Verdict == "defer" }

// Those are the recipients to whom something has happened, such as "delivered", in the order of the row.
func (r *HistoryRow) Those(what ...string) (all []string) {
	for _, to := range r.Recipients {
		if slices.ContainsFunc(r.Events, func(e HistoryEvent) bool {
			return slices.Contains(what, e.What) && (len(e.Recipients) == 0 || slices.Contains(e.Recipients, to))
		}) {
			all = append(all, to)
		}
	}
	return all
}

// Reached are the recipients who have the message: it was delivered, or they have collected it.
func (r *HistoryRow) Reached() []string { return r.Those("delivered", "collected") }

// Partly is how many recipients have a message that others have not, whatever its State says of those; 0: it is the
// same for all.
func (r *HistoryRow) Partly() int {
	if n := len(r.Reached()); n < len(r.Recipients) {
		return n
	}
	return 0
}

// HistoryEvent is what became of a message, or of some of its recipients.
type HistoryEvent struct {
	Time       time.Time `json:"time"`
	What       string    `json:"what" doc:"delivered, returned, removed, restored, released, expired, purged, quarantined, forwarded, copied, or by the customer himself: collected, deleted"`
	Recipients []string  `json:"recipients,omitempty"`
	By         string    `json:"by,omitempty" doc:"the server that took or refused it, or who did it"`
	Words      string    `json:"words,omitempty" doc:"what that server said, or the reason"`
	Times      int64     `json:"times,omitempty" doc:"of tries: how many; words are those of the last"`
}

// History is all that is known of an attempt: a row for each account that it was for.
type History struct {
	Rows []HistoryRow `json:"rows"`
}
