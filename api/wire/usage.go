package wire

import "bsmtpd/mail"

// Traffic counts the mail that an account has received and sent. A message counts once, regardless of its number of
// recipients.
type Traffic struct {
	MessagesIn  int64 `json:"messages_in"`
	BytesIn     int64 `json:"bytes_in"`
	MessagesOut int64 `json:"messages_out"`
	BytesOut    int64 `json:"bytes_out"`
}

// Add adds o to t.
func (t *Traffic) Add(o Traffic) {
	t.MessagesIn, t.BytesIn = t.MessagesIn+o.MessagesIn, t.BytesIn+o.BytesIn
	t.MessagesOut, t.BytesOut = t.MessagesOut+o.MessagesOut, t.BytesOut+o.BytesOut
}

// Usage is an account's traffic and charges for one month.
type Usage struct {
	Account mail.Login `json:"account"`
	Month   string     `json:"month" doc:"month in UTC, such as 2026-12"`
	Plan    string     `json:"plan" enum:"free,paid" doc:"plan at the end of the month, or when the account was removed"`

	PriceCents int64  `json:"price_cents" doc:"charge for the month, in cents"`
	Currency   string `json:"currency,omitempty"`

	Traffic
	Domains []DomainUsage `json:"domains,omitempty" doc:"traffic by domain"`
}

// DomainUsage is the traffic to and from one domain in a month.
type DomainUsage struct {
	Domain mail.Domain `json:"domain" doc:"empty for mail sent from domains that the account does not own"`
	Traffic
	Mirror *MirrorUsage `json:"mirror,omitempty"`
}

// UsageFilter selects the months and the account of a usage report.
type UsageFilter struct {
	From    string `query:"from" json:"from,omitempty" doc:"first month, such as 2026-12; defaults to the last month of the range"`
	To      string `query:"to" json:"to,omitempty" doc:"last month; defaults to the last complete month"`
	Account string `query:"account" json:"account,omitempty" doc:"filter by account"`
}
