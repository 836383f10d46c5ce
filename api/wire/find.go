package wire

import (
	"time"

	"bsmtpd/mail"
)

// Found is what an address, a domain, a login, an IP address or an ID leads to.
type Found struct {
	Query  string   `json:"query"`
	Hits   []Hit    `json:"hits" doc:"accounts, then queues, then messages, newest first"`
	Looked []string `json:"looked" doc:"the searches that were performed"`
	Else   []string `json:"else,omitempty" doc:"suggestions for further searches"`
	Ours   bool     `json:"ours,omitempty" doc:"the query is one of the provider's source IPs"`
}

// The kinds of a Hit.
const (
	HitAccount = "account"
	HitQueue   = "queue"
	HitMessage = "message"
)

// Hit is one thing that was found.
type Hit struct {
	Kind string `json:"kind" enum:"account,queue,message"`
	Name string `json:"name" doc:"a login, a queue name, or the ID of a message or rejected attempt"`
	Text string `json:"text,omitempty" doc:"reason for the match"`

	// Of messages:
	Time       time.Time  `json:"time,omitzero"`
	Sender     string     `json:"sender,omitempty"`
	Recipients []string   `json:"recipients,omitempty"`
	Account    mail.Login `json:"account,omitempty"`
	State      string     `json:"state,omitempty" doc:"see HistoryRow"`
	Verdict    string     `json:"verdict,omitempty" doc:"see HistoryRow; defer means a temporary rejection that the sender will retry"`
}

// PutOff says that the sender was asked to come again: nobody got an error.
func (h *Hit) PutOff() bool { return h.State == "refused" && h.Verdict == "defer" }
