package wire

import (
	"time"

	"bsmtpd/mail"
)

// SearchResults is the result of a search for an email address, domain, login, IP address, queue ID or
// Message-ID.
type SearchResults struct {
	Query  string   `json:"query"`
	Hits   []Hit    `json:"hits" doc:"accounts, then queues, then messages, newest first"`
	Looked []string `json:"looked" doc:"the searches that were performed"`
	Else   []string `json:"else,omitempty" doc:"suggestions for further searches"`
	Ours   bool     `json:"ours,omitempty" doc:"the query is one of the provider's source IPs"`

	More []MoreHits `json:"more,omitempty" doc:"the searches whose results are incomplete"`
}

// MoreHits describes a search that stopped at a limit, and the list that has all of its results.
type MoreHits struct {
	Kind    string            `json:"kind" enum:"account,message"`
	Text    string            `json:"text" doc:"what was searched for"`
	Params  map[string]string `json:"params" doc:"query parameters that list all results: of /customers for accounts, and of /history for messages"`
	Partial bool              `json:"partial,omitempty" doc:"only recent history was searched, so it is unknown whether more results exist"`
}

// Values of Hit.Kind.
const (
	HitAccount = "account"
	HitQueue   = "queue"
	HitMessage = "message"
)

// Hit is one search result.
type Hit struct {
	Kind string `json:"kind" enum:"account,queue,message"`
	Name string `json:"name" doc:"a login, a queue name, or the ID of a message or rejected attempt"`
	Text string `json:"text,omitempty" doc:"reason for the match"`

	CustomerName string `json:"customer_name,omitempty" doc:"for an account, its name"`

	// The remaining fields are set only for messages.
	Time       time.Time  `json:"time,omitzero"`
	Sender     string     `json:"sender,omitempty"`
	HeaderFrom []string   `json:"header_from,omitempty" doc:"see HistoryRow"`
	Recipients []string   `json:"recipients,omitempty"`
	Account    mail.Login `json:"account,omitempty"`
	State      string     `json:"state,omitempty" doc:"see HistoryRow"`
	Verdict    string     `json:"verdict,omitempty" doc:"see HistoryRow; defer means a temporary rejection that the sender will retry"`
	InMailbox  bool       `json:"in_mailbox,omitempty" doc:"see HistoryRow"`
	InJunk     bool       `json:"in_junk,omitempty" doc:"see HistoryRow"`
	OnHold     bool       `json:"on_hold,omitempty" doc:"see HistoryRow"`
}

// Description returns the customer's name, if any, and the reason for the match.
func (h *Hit) Description() string {
	if h.CustomerName == "" || h.Text == "" {
		return h.CustomerName + h.Text
	}
	return h.CustomerName + ", " + h.Text
}

// IsDeferred reports whether the attempt was deferred (4xx). The sending server retries it, so the sender has received
// no bounce.
func (h *Hit) IsDeferred() bool { return h.State == "refused" && h.Verdict == "defer" }
