package wire

import (
	"time"

	"bsmtpd/mail"
)

// Event is an entry in an account's event feed. It is also the payload of a webhook delivery.
type Event struct {
	ID        string     `json:"id" doc:"event ID, stable across reads and redeliveries; also usable as a cursor"`
	Type      string     `json:"type" doc:"event type; see doc/reference/api.md. Ignore unknown types. A gap event marks missing events"`
	Timestamp time.Time  `json:"timestamp"`
	Account   mail.Login `json:"account"`
	Data      EventData  `json:"data"`
}

// EventData holds the details of an Event. Which fields are set depends on the event type.
type EventData struct {
	Message    string   `json:"message,omitempty" doc:"the message's ID in the history"`
	Cluster    string   `json:"cluster,omitempty" doc:"the cluster in which that ID is unique"`
	Sent       bool     `json:"sent,omitempty" doc:"the message was sent by the account"`
	Sender     string   `json:"sender,omitempty"`
	Recipients []string `json:"recipients,omitempty"`
	Size       int64    `json:"size,omitempty"`
	Client     string   `json:"client,omitempty" doc:"IP address of the client that sent the message or logged in; a network if times is set"`
	Verdict    string   `json:"verdict,omitempty"`
	Score      float64  `json:"score,omitempty"`
	Reason     string   `json:"reason,omitempty" doc:"the local reason or the remote server's response"`
	Reply      string   `json:"reply,omitempty" doc:"SMTP reply sent to a rejected sender"`
	By         string   `json:"by,omitempty" doc:"the remote server, the acting user, or the source of a login event"`
	Times      int64    `json:"times,omitempty" doc:"number of aggregated rejections, or of events missing in a gap"`

	Of    string    `json:"of,omitempty" doc:"object type of a status event: account, queue, quota, server, port25 or case"`
	Name  string    `json:"name,omitempty" doc:"name of that object"`
	State string    `json:"state,omitempty" doc:"the new state; for a gap, its cause: dropped, restored or paused"`
	Until time.Time `json:"until,omitzero" doc:"when the state expires; no event is sent at that time"`

	Since   time.Time `json:"since,omitzero" doc:"when an outage began"`
	Waiting int64     `json:"waiting,omitempty" doc:"number of queued messages in an outage or resumed event; size is their total"`
}

// Events is a page of an event feed.
type Events struct {
	Events []Event `json:"events"`
	Next   string  `json:"next" doc:"cursor for the next request, set even if there were no events"`
	More   bool    `json:"more" doc:"more events are available"`
}

// EventsNow is the cursor for the current end of an event feed.
const EventsNow = "now"

// Feed is the status of an account's event feed, or the global setting for all feeds.
type Feed struct {
	Account mail.Login `json:"account,omitempty"`
	On      bool       `json:"on"`
	All     bool       `json:"all" doc:"events are enabled for all accounts"`
	Kept    int64      `json:"kept" doc:"number of retained events"`
	Paused  bool       `json:"paused,omitempty" doc:"an operator has paused events"`
	Used    bool       `json:"used,omitempty" doc:"global setting only: at least one feed is or was enabled, or events are paused"`
	Types   []string   `json:"types" doc:"available event types"`
}

// SetFeed is a request to enable or disable an event feed.
type SetFeed struct {
	On bool `json:"on"`
}

// PauseFeeds is a request to pause or resume all events and webhook deliveries.
type PauseFeeds struct {
	Paused bool `json:"paused"`
}

// Webhook is a URL to which an account's events are delivered, with its delivery status.
type Webhook struct {
	Account mail.Login `json:"account"`
	Number  int64      `json:"number"`
	URL     string     `json:"url" doc:"webhook URL; partners see only the scheme and host"`
	Types   []string   `json:"types" doc:"event types to deliver; all if empty"`
	State   string     `json:"state" enum:"active,failing,given-up,gone"`
	Behind  int64      `json:"behind" doc:"number of feed events of any type not yet processed"`
	Added   time.Time  `json:"added"`
	By      string     `json:"by"`

	Failures int64     `json:"failures,omitempty" doc:"failed attempts to deliver the next event"`
	Failing  time.Time `json:"failing,omitzero" doc:"when deliveries started failing"`
	NextTry  time.Time `json:"next_try,omitzero"`
	OldUntil time.Time `json:"old_secret_until,omitzero" doc:"requests are also signed with the previous secret until this time"`

	Secret string            `json:"secret,omitempty" doc:"signing secret; returned only when it is generated"`
	Calls  []WebhookDelivery `json:"calls,omitempty" doc:"recent deliveries, newest first; lists include only the latest"`
}

// WebhookDelivery is one attempt to deliver an event to a webhook.
type WebhookDelivery struct {
	Time   time.Time `json:"time"`
	Event  string    `json:"event" doc:"event ID"`
	Type   string    `json:"type"`
	Taken  bool      `json:"taken" doc:"the receiver accepted the event"`
	Status int64     `json:"status,omitempty" doc:"HTTP status code; absent if there was no response"`
	Words  string    `json:"words,omitempty" doc:"start of the error response, or the reason why there was no response"`
	Millis int64     `json:"milliseconds"`
	By     string    `json:"by,omitempty" doc:"the user who triggered the delivery manually"`

	Cause string `json:"cause,omitempty" doc:"why it failed: address-blocked, unknown-ca, or as failure in Check; absent from the list of webhooks and from older attempts"`
}

// Values of WebhookDelivery.Cause, besides those of Failure. Later releases may add more.
const (
	WebhookAddressBlocked = "address-blocked" // the receiver's address is not public, or belongs to the provider
	WebhookUnknownCA      = "unknown-ca"      // the receiver's certificate is not signed by a trusted CA
	WebhookOtherFailure   = "other"
)

// AddWebhook is a request to create a webhook.
type AddWebhook struct {
	URL   string   `json:"url" doc:"HTTPS URL that receives the events"`
	Types []string `json:"types,omitempty" doc:"event types to deliver; all if empty"`
}

// TestWebhook is a request to send a test event to a webhook, or to redeliver an event.
type TestWebhook struct {
	Event string `json:"event,omitempty" doc:"ID of the event to redeliver; if empty, a test event is sent"`
}

// RotateWebhook is a request to replace a webhook's signing secret.
type RotateWebhook struct {
	Overlap string `json:"overlap,omitempty" doc:"how long requests are also signed with the old secret, up to 30d; 0 for no overlap; defaults to 24h"`
}

// ResumeWebhook is a request to resume deliveries to a webhook.
type ResumeWebhook struct {
	URL   string `json:"url,omitempty" doc:"new webhook URL"`
	After string `json:"after,omitempty" doc:"resume after this event ID, or now; defaults to the current position"`
}
