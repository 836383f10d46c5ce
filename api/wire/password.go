package wire

import (
	"time"

	"bsmtpd/mail"
)

// SetPassword says what a customer is to log in with.
type SetPassword struct {
	Password string `json:"password,omitempty" maxLength:"256" doc:"empty, and no hash: one is made up, and answered"`
	Hash     string `json:"hash,omitempty" maxLength:"600" doc:"instead of password, as another system kept it: $6$..., {SSHA}... For operators only"`
	Scram    bool   `json:"scram,omitempty" doc:"SCRAM-SHA-256 is to work with it, too"`
	Old      string `json:"old,omitempty" maxLength:"256" doc:"the one until now, of a customer who has logged in to the pages; not needed in the first half hour after a link in a letter"`
	ATRN     bool   `json:"atrn,omitempty" doc:"make up the secret by which the customer's server collects mail by ATRN instead; it is for nothing else"`
}

// NewPassword answers SetPassword.
type NewPassword struct {
	Account mail.Login `json:"account"`
	Name    string     `json:"name" doc:"what to log in as: the login, or LOGIN/SERVER for a sending account"`
	Secret  string     `json:"secret,omitempty" doc:"the password that was made up. It is told this once, and not kept"`
}

// PasswordInfo tells of a password that is set, and nothing of the password.
type PasswordInfo struct {
	Name string    `json:"name" doc:"what to log in as"`
	For  string    `json:"for" doc:"mail, or atrn"`
	Form string    `json:"form,omitempty" doc:"how it is kept: argon2id, scram-sha-256, or as another system kept it until it is used"`
	Set  time.Time `json:"set,omitzero"`
	By   string    `json:"by,omitempty"`

	Revoked time.Time `json:"revoked,omitzero" doc:"when it stopped working, because the partner who set it no longer manages the account"`
}
