package wire

import "bsmtpd/mail"

// Traffic is how much an account has got and sent. A message counts once, however many get it.
type Traffic struct {
	MessagesIn  int64 `json:"messages_in"`
	BytesIn     int64 `json:"bytes_in"`
	MessagesOut int64 `json:"messages_out"`
	BytesOut    int64 `json:"bytes_out"`
}

// Add counts another one in.
func (t *Traffic) Add(o Traffic) {
	t.MessagesIn, t.BytesIn = t.MessagesIn+o.MessagesIn, t.BytesIn+o.BytesIn
	t.MessagesOut, t.BytesOut = t.MessagesOut+o.MessagesOut, t.BytesOut+o.BytesOut
}

// Usage is what an account did in a month, and what that costs.
type Usage struct {
	Account mail.Login `json:"account"`
	Month   string     `json:"month" doc:"month in UTC, such as 2026-12"`
	Plan    string     `json:"plan" enum:"free,paid" doc:"plan at the end of the month, or when the account was removed"`

	PriceCents int64  `json:"price_cents" doc:"charge for the month, in cents"`
	Currency   string `json:"currency,omitempty"`

	Traffic
	Domains []DomainUsage `json:"domains,omitempty" doc:"traffic by domain"`
}

// DomainUsage is that for and in the name of one domain.
type DomainUsage struct {
	Domain mail.Domain `json:"domain" doc:"empty for mail sent from domains that the account does not own"`
	Traffic
	Mirror *MirrorUsage `json:"mirror,omitempty"`
}

// UsageFilter chooses months and accounts.
type UsageFilter struct {
	From    string `query:"from" json:"from,omitempty" doc:"first month, such as 2026-12; defaults to the last month of the range"`
	To      string `query:"to" json:"to,omitempty" doc:"last month; defaults to the last complete month"`
	Account string `query:"account" json:"account,omitempty" doc:"filter by account"`
}
