package wire

import "bsmtpd/mail"

// Offer is a paid upgrade that customers can order.
type Offer struct {
	Name    string `json:"name"`
	NameNL  string `json:"name_nl,omitempty" doc:"Dutch name"`
	Price   string `json:"price" doc:"price as displayed to the customer"`
	PriceNL string `json:"price_nl,omitempty"`
	Plan    string `json:"plan,omitempty" doc:"the plan included in the offer"`
	Filter  bool   `json:"filter,omitempty" doc:"the offer includes the spam filter"`
	Quota   int64  `json:"quota,omitempty" doc:"storage quota in bytes"`
	Has     bool   `json:"has,omitempty" doc:"the account already has everything in the offer"`
}

// PutOrder is a request to order an Offer.
type PutOrder struct {
	Name  string `json:"name" doc:"name of the offer"`
	Price string `json:"price" doc:"the price shown to the customer; the order fails if it differs from the current price"`
}

// Substrings of the errors for an address whose domain cannot receive mail. Clients match them to translate the
// error.
const (
	NoDot        = "has no dot"
	NoSuchDomain = "does not exist in DNS"
)

// PutContact is a request to set an account's contact address and language; nil fields are unchanged.
type PutContact struct {
	Contact *mail.Address `json:"contact,omitempty" doc:"address for notifications; if empty, they go only to the account's mailbox"`
	Locale  *string       `json:"locale,omitempty" doc:"notification language: en or nl"`
}
