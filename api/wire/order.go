package wire

import "bsmtpd/mail"

// Offer is something that customers can have for a price.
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

// PutOrder orders one of them.
type PutOrder struct {
	Name  string `json:"name" doc:"name of the offer"`
	Price string `json:"price" doc:"the price shown to the customer; the order fails if it differs from the current price"`
}

// What an error says of an address whose domain gets no mail, for whoever tells it in another language.
const (
	NoDot        = "has no dot"
	NoSuchDomain = "does not exist in DNS"
)

// PutContact is what a customer says of himself.
type PutContact struct {
	Contact *mail.Address `json:"contact,omitempty" doc:"address for notifications; if empty, they go only to the account's mailbox"`
	Locale  *string       `json:"locale,omitempty" doc:"notification language: en or nl"`
}
