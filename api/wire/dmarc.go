package wire

import (
	"time"

	"bsmtpd/mail"
)

// The states of a DMARCDestination.
const (
	DMARCPending = "pending"
	DMARCQueued  = "queued"
	DMARCSkipped = "skipped"
	DMARCExpired = "expired"
)

// DMARCReports holds the DMARC aggregate reports of all nodes. Each node reports the mail that it received.
type DMARCReports struct {
	Nodes []DMARCNode `json:"nodes"`
}

// DMARCNode holds the DMARC aggregate reports of one node.
type DMARCNode struct {
	Node      string        `json:"node"`
	Error     string        `json:"error,omitempty" doc:"why the node did not answer"`
	Sender    mail.Address  `json:"sender,omitempty" doc:"the value of filter.dmarc_reports; empty if reports are disabled"`
	Paused    string        `json:"paused,omitempty" doc:"why reports that are due are waiting"`
	Reports   []DMARCReport `json:"reports" doc:"newest first; empty in the response to a request to send"`
	More      int           `json:"more,omitempty" doc:"number of further reports that are not listed"`
	Scheduled int           `json:"scheduled,omitempty" doc:"number of reports that a request to send made due"`
}

// DMARCReport is the aggregate report for one policy domain and period.
type DMARCReport struct {
	ID           string             `json:"id" doc:"the Report-ID, up to the @"`
	Domain       mail.Domain        `json:"domain" doc:"the domain that published the DMARC record"`
	Begin        time.Time          `json:"begin"`
	End          time.Time          `json:"end"`
	Messages     int64              `json:"messages"`
	Omitted      int64              `json:"omitted,omitempty" doc:"messages left out because a limit was reached"`
	Due          time.Time          `json:"due,omitzero" doc:"the next attempt to send, if a destination is pending"`
	Destinations []DMARCDestination `json:"destinations"`
}

// DMARCDestination is the progress of a report to one address.
type DMARCDestination struct {
	Address mail.Address `json:"address"`
	State   string       `json:"state" enum:"pending,queued,skipped,expired"`
	Reason  string       `json:"reason,omitempty" doc:"why the report was skipped, or why the last attempt failed"`
	QueueID string       `json:"queue_id,omitempty"`
}
