package wire

import (
	"time"

	"bsmtpd/mail"
)

// Customers is a page of the customer list.
type Customers struct {
	Rows []Customer `json:"rows" doc:"sorted by login"`
	Next string     `json:"next,omitempty" doc:"cursor for the next page"`
}

// Customer is an account with a short summary of its status.
type Customer struct {
	Login     mail.Login    `json:"account"`
	Name      string        `json:"name,omitempty"`
	Reference string        `json:"reference,omitempty"`
	Contact   mail.Address  `json:"contact,omitempty"`
	Domains   []mail.Domain `json:"domains,omitempty" doc:"the first three domains"`
	More      int           `json:"more,omitempty" doc:"number of additional domains"`
	Addresses []string      `json:"addresses,omitempty"`
	Plan      string        `json:"plan"`
	Inactive  string        `json:"inactive,omitempty" doc:"reason why the account is inactive and accepts no mail"`
	Filtered  bool          `json:"filtered,omitempty"`

	Heard  bool      `json:"heard,omitempty" doc:"the customer's online status is known"`
	Online bool      `json:"online,omitempty"`
	Since  time.Time `json:"since,omitzero" doc:"when the customer went online or offline"`

	Messages     int64   `json:"messages,omitempty" doc:"messages queued for delivery"`
	QuotaPercent float64 `json:"quota_percent,omitempty"`
	Failures     int     `json:"failures,omitempty" doc:"consecutive failed delivery attempts"`
	Refuses      bool    `json:"refuses,omitempty" doc:"the customer's server refuses all mail"`
	Held         bool    `json:"held,omitempty"`
	Words        string  `json:"words,omitempty" doc:"server response from the last delivery attempt, if it failed"`

	DownSince time.Time `json:"down_since,omitzero" doc:"since when a server of the customer has taken none of its waiting mail"`
}
