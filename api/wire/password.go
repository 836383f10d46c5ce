package wire

import (
	"time"

	"bsmtpd/mail"
)

// SetPassword is a request to set or generate the password of an account or sending account.
type SetPassword struct {
	Password string `json:"password,omitempty" maxLength:"256" doc:"if both password and hash are empty, a password is generated and returned"`
	Hash     string `json:"hash,omitempty" maxLength:"600" doc:"a hash from another system, such as $6$... or {SSHA}..., instead of password. Operators only"`
	Scram    bool   `json:"scram,omitempty" doc:"also enable SCRAM-SHA-256 for this password"`
	Old      string `json:"old,omitempty" maxLength:"256" doc:"current password, required from a customer logged in to the portal, except within 30 minutes of using an emailed login link"`
	ATRN     bool   `json:"atrn,omitempty" doc:"generate the ATRN secret instead, which is valid only for fetching mail by ATRN"`
}

// NewPassword is the response to SetPassword and PutUser.
type NewPassword struct {
	Account mail.Login `json:"account"`
	Name    string     `json:"name" doc:"username: the login, or LOGIN/SERVER for a sending account"`
	Secret  string     `json:"secret,omitempty" doc:"the generated password; returned only once"`
	Warning string     `json:"warning,omitempty" doc:"the emergency inbox links that have ended, or the forwards of a user mailbox, which stay"`

	WarningCodes CodedTexts `json:"warning_codes,omitempty" doc:"the parts of warning, for translation"`
}

// Warn adds warnings to Warning and WarningCodes.
func (p *NewPassword) Warn(warnings ...CodedText) {
	p.WarningCodes = append(p.WarningCodes, warnings...)
	p.Warning = p.WarningCodes.In("en")
}

// PasswordInfo describes a stored password without revealing it.
type PasswordInfo struct {
	Name string    `json:"name" doc:"username"`
	For  string    `json:"for" doc:"purpose: mail or atrn"`
	Form string    `json:"form,omitempty" doc:"hash format: argon2id, scram-sha-256, or an imported format until the password is first used"`
	Set  time.Time `json:"set,omitzero"`
	By   string    `json:"by,omitempty"`

	Revoked time.Time `json:"revoked,omitzero" doc:"when it stopped working, because the partner who set it no longer manages the account"`
}
