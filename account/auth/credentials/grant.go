package credentials

import (
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Grant is the result of a successful login: it identifies the client and the credential that it used.
// A connection keeps its Grant, and package auth validates it against the current state. It is never stored.
type Grant struct {
	Client         relay.Client
	AccountCreated mail.Time // creation time of the account
	SetAt          mail.Time // when the secret was set; 0 for a RADIUS password
	ATRN           bool      // the secret is the account's ATRN secret
	RadiusPassword Cleartext // the password, if RADIUS accepted it and it is to be rechecked
}
