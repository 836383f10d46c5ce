package wire

import "time"

// OutageNotice describes an account's outage notice as it applies now.
type OutageNotice struct {
	After   string    `json:"after,omitempty" doc:"how long mail waits before the notice is sent; absent if the notice is off"`
	Default string    `json:"default,omitempty" doc:"the provider's default for after; absent if that is off"`
	Problem string    `json:"problem,omitempty" doc:"why the notice would reach only the account's mailbox: no-contact, undeliverable or same-server"`
	Warning string    `json:"warning,omitempty" doc:"the problem in words"`
	Since   time.Time `json:"since,omitzero" doc:"the start of the latest outage that has been reported and has not ended"`
}

// The values of OutageNotice.Problem.
const (
	OutageNoContact     = "no-contact"
	OutageUndeliverable = "undeliverable"
	OutageSameServer    = "same-server"
)

// PutOutageNotice is a request to set an account's outage notice.
type PutOutageNotice struct {
	After string `json:"after" doc:"how long mail waits before the notice is sent, from 1m to 30d, or off, or default" example:"2h"`
}
