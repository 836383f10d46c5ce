package wire

import (
	"time"

	"bsmtpd/mail"
)

// KnownRecipient is what is known of an address at a customer's domain.
type KnownRecipient struct {
	Address  mail.Address `json:"address" example:"piet@jansen.example"`
	Standing string       `json:"standing" enum:"known,unknown,unasked" doc:"known: mail is taken for it; unknown: the customer's server says that there is no such user; unasked: nothing is known"`
	Listed   bool         `json:"listed" doc:"it stands in the customer's own list, which outweighs his server"`
	Since    time.Time    `json:"since,omitzero" doc:"since when the customer's server says so"`
	Until    time.Time    `json:"until,omitzero" doc:"when that is looked at again"`
	Words    string       `json:"words,omitempty" doc:"the server's own words"`
}

// Recipients is what is known of a domain's recipients together.
type Recipients struct {
	Domain  mail.Domain `json:"domain"`
	Login   mail.Login  `json:"account"`
	Listed  int         `json:"listed" doc:"addresses in the customer's own list; 0: he keeps none"`
	Changed time.Time   `json:"changed,omitzero" doc:"the list"`
	By      string      `json:"by,omitempty" doc:"who changed it"`
	Server  string      `json:"server" enum:"answers,takes-all,silent" doc:"how the customer's server answers questions about its recipients. takes-all: made-up names, too; silent: it refuses to say"`
	Since   time.Time   `json:"since,omitzero" doc:"since when it does"`
	Until   time.Time   `json:"until,omitzero" doc:"when it is asked again"`
	Words   string      `json:"words,omitempty" doc:"the server's own words"`
}

// RecipientsPatch changes a list, or lets what was learned be forgotten. Addresses may be
// local parts alone.
type RecipientsPatch struct {
	Add      []string `json:"add,omitempty" maxItems:"1000"`
	Remove   []string `json:"remove,omitempty" maxItems:"1000"`
	Reset    []string `json:"reset,omitempty" maxItems:"1000" doc:"ask the customer's server about these again"`
	ResetAll bool     `json:"reset_all,omitempty" doc:"ask it about all again"`
}

// RecipientsList is a whole list.
type RecipientsList struct {
	Addresses []string `json:"addresses" doc:"addresses, or local parts alone; none: the customer keeps no list"`
}

// RecipientsChanged says what a change has done.
type RecipientsChanged struct {
	Added   int `json:"added"`
	Removed int `json:"removed"`
	Reset   int `json:"reset"`
	Listed  int `json:"listed" doc:"addresses in the list now"`

	NoEffect string `json:"no_effect,omitempty" doc:"after an addition: why the list has no effect, and the remedy"`
}
