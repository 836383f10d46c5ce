package wire

import (
	"time"

	"bsmtpd/mail"
)

// Event is one thing that has happened to an account: a row of its feed, and what a webhook gets.
type Event struct {
	ID        string     `json:"id" doc:"the same each time that it is read or sent; also the cursor behind it"`
	Type      string     `json:"type" doc:"doc/events.md lists them; pass over those that you do not know. gap: events are missing here"`
	Timestamp time.Time  `json:"timestamp"`
	Account   mail.Login `json:"account"`
	Data      EventData  `json:"data"`
}

// EventData has what there is to say of an event's type.
type EventData struct {
	Message    string   `json:"message,omitempty" doc:"its ID in the history"`
	Cluster    string   `json:"cluster,omitempty" doc:"in which that ID counts"`
	Sent       bool     `json:"sent,omitempty" doc:"the account sends it to others"`
	Sender     string   `json:"sender,omitempty"`
	Recipients []string `json:"recipients,omitempty"`
	Size       int64    `json:"size,omitempty"`
	Client     string   `json:"client,omitempty" doc:"address of who sent it or logged in; with times a network"`
	Verdict    string   `json:"verdict,omitempty"`
	Score      float64  `json:"score,omitempty"`
	Reason     string   `json:"reason,omitempty" doc:"ours, or the words of the other server"`
	Reply      string   `json:"reply,omitempty" doc:"what a sender was told who was refused"`
	By         string   `json:"by,omitempty" doc:"the other server, who did it, or how a login was heard of"`
	Times      int64    `json:"times,omitempty" doc:"it stands for so many: refusals in a flood, or the events of a gap"`

	Of    string    `json:"of,omitempty" doc:"of status: account, queue, quota, server, port25 or case"`
	Name  string    `json:"name,omitempty" doc:"which of them"`
	State string    `json:"state,omitempty" doc:"the new one; of a gap why: dropped, restored or paused"`
	Until time.Time `json:"until,omitzero" doc:"it ends by itself then, without an event"`
}

// Events is a stretch of a feed.
type Events struct {
	Events []Event `json:"events"`
	Next   string  `json:"next" doc:"the cursor to go on after, also when there were no events"`
	More   bool    `json:"more" doc:"there are others already"`
}

// EventsNow is the cursor behind all that has happened so far.
const EventsNow = "now"

// Feed says whether events are written for an account, or for all.
type Feed struct {
	Account mail.Login `json:"account,omitempty"`
	On      bool       `json:"on"`
	All     bool       `json:"all" doc:"it is on for all accounts"`
	Kept    int64      `json:"kept" doc:"events that can be read"`
	Paused  bool       `json:"paused,omitempty" doc:"none are written just now: an operator has said so, or a node runs an older build"`
	Used    bool       `json:"used,omitempty" doc:"only of all accounts: some feed is on or has been, or there is a pause"`
	Types   []string   `json:"types" doc:"those that can be chosen"`
}

// SetFeed switches it.
type SetFeed struct {
	On bool `json:"on"`
}

// PauseFeeds has no events written and no webhooks called, or ends that.
type PauseFeeds struct {
	Paused bool `json:"paused"`
}

// Webhook is a place that is told of an account's events.
type Webhook struct {
	Account mail.Login `json:"account"`
	Number  int64      `json:"number"`
	URL     string     `json:"url" doc:"for a partner only scheme and host"`
	Types   []string   `json:"types" doc:"none: all"`
	State   string     `json:"state" enum:"active,failing,given-up,gone"`
	Behind  int64      `json:"behind" doc:"events of the feed that it has not come to, of whatever type"`
	Added   time.Time  `json:"added"`
	By      string     `json:"by"`

	Failures int64     `json:"failures,omitempty" doc:"tries of the next event"`
	Failing  time.Time `json:"failing,omitzero" doc:"since when"`
	NextTry  time.Time `json:"next_try,omitzero"`
	OldUntil time.Time `json:"old_secret_until,omitzero" doc:"until then the secret before signs as well"`

	Secret string        `json:"secret,omitempty" doc:"told once, when it is made"`
	Calls  []WebhookCall `json:"calls,omitempty" doc:"the latest, the newest first; in a list only the last one"`
}

// WebhookCall is one try to tell a webhook of an event.
type WebhookCall struct {
	Time   time.Time `json:"time"`
	Event  string    `json:"event" doc:"its id"`
	Type   string    `json:"type"`
	Taken  bool      `json:"taken"`
	Status int64     `json:"status,omitempty" doc:"of HTTP; none: there was no answer"`
	Words  string    `json:"words,omitempty" doc:"how a refusal began, or why there was no answer"`
	Millis int64     `json:"milliseconds"`
	By     string    `json:"by,omitempty" doc:"who made it by hand"`
}

// AddWebhook makes one.
type AddWebhook struct {
	URL   string   `json:"url" doc:"https://…"`
	Types []string `json:"types,omitempty" doc:"none: all"`
}

// TryWebhook has one called now.
type TryWebhook struct {
	Event string `json:"event,omitempty" doc:"id of the one to send again; none: an event of type test"`
}

// RotateWebhook gives one a new secret.
type RotateWebhook struct {
	Overlap string `json:"overlap,omitempty" doc:"how long the old one signs as well, up to 30d; 0: not at all; none: 24h"`
}

// ResumeWebhook has one called again.
type ResumeWebhook struct {
	URL   string `json:"url,omitempty" doc:"it has moved there"`
	After string `json:"after,omitempty" doc:"id of the event after which it goes on, or now; none: where it was"`
}
