package wire

import (
	"time"

	"bsmtpd/mail"
)

// Forward redirects the mail for a customer's address or domain to other addresses.
type Forward struct {
	Account mail.Login     `json:"account"`
	From    mail.Address   `json:"from" doc:"the forwarded address, or @domain for all addresses in the domain without their own forward"`
	To      []mail.Address `json:"to" doc:"destination addresses; @domain keeps the local part"`
	Keep    bool           `json:"keep,omitempty" doc:"also deliver a copy to the customer"`
	Added   time.Time      `json:"added,omitzero"`
	By      string         `json:"by,omitempty"`
}

// PutForward is a request to add or replace a forward.
type PutForward struct {
	To   []mail.Address `json:"to" minItems:"1" maxItems:"10"`
	Keep bool           `json:"keep,omitempty"`
}
