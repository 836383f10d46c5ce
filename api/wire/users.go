package wire

import (
	"net/url"
	"strings"
	"time"

	"bsmtpd/mail"
)

// ForHeader names the account for which a call is made by somebody who has several, or looks as its
// customer does.
const ForHeader = "Bsmtpd-Account"

// Person is somebody of the provider, or a partner, who may log in to the pages.
type Person struct {
	Name   string       `json:"name" example:"marloes"`
	Role   string       `json:"role" doc:"operator: full access; helpdesk: can view everything except message content, and retry queues; partner: customer access to assigned accounts"`
	Mail   mail.Address `json:"mail,omitempty"`
	Closed bool         `json:"closed,omitempty" doc:"the user is disabled and cannot log in"`
	Factor bool         `json:"factor" doc:"two-factor authentication is enabled"`
	Made   time.Time    `json:"made,omitzero" doc:"creation time"`
	Since  time.Time    `json:"since,omitzero" doc:"when the password was set"`
}

// PutPerson adds or changes a person. What is not given stays.
type PutPerson struct {
	Role     string       `json:"role,omitempty" enum:"operator,helpdesk,partner"`
	Mail     mail.Address `json:"mail,omitempty"`
	Closed   *bool        `json:"closed,omitempty" doc:"disable the user"`
	Password string       `json:"password,omitempty" doc:"a new password"`
	Generate bool         `json:"generate,omitempty" doc:"generate and return a new password"`
	Reason   string       `json:"reason,omitempty" maxLength:"200" doc:"reason to record in the audit log"`
}

// LogInAgain is the answer to who has logged in, but too long ago for such a call.
const LogInAgain = "log in again first: this needs a log-in of the last half hour"

// WrongLogIn is the error of a log-in that was refused.
type WrongLogIn struct {
	Text  string
	Tries Tries
}

func (e *WrongLogIn) Error() string { return e.Text }

// Tries says how often somebody may still give a wrong password.
type Tries struct {
	Left int `json:"left" doc:"remaining login attempts; -1 if unlimited"`
	Wait int `json:"wait" doc:"seconds until the next attempt is allowed, if none remain"`
}

// Ask asks for the address at which another server finds out who somebody is.
type Ask struct {
	Again bool `json:"again,omitempty" doc:"force reauthentication at the identity provider"`
}

// Asked answers it.
type Asked struct {
	URL  string `json:"url" doc:"authorization URL to redirect the browser to"`
	Keep string `json:"keep" doc:"state that the browser must keep and present with the identity provider's response"`
}

// Issued is what that server has answered.
type Issued struct {
	Keep  string `json:"keep" doc:"the value of keep that was returned with the authorization URL"`
	State string `json:"state"`
	Code  string `json:"code"`
}

// LogIn asks for a session.
type LogIn struct {
	Name     string `json:"name,omitempty" doc:"a username, or a customer's login or email address"`
	Password string `json:"password,omitempty"`
	Link     string `json:"link,omitempty" doc:"instead of name and password: the token from an emailed login link or from the previous login step"`
	Code     string `json:"code,omitempty" doc:"a 2FA code or recovery code"`

	Issued  *Issued        `json:"issued,omitempty" doc:"instead of name and password: the OpenID Connect response"`
	Passkey *PasskeyAnswer `json:"passkey,omitempty" doc:"instead of name and password: the passkey assertion"`
}

// LoggedIn answers it.
type LoggedIn struct {
	Token string    `json:"token,omitempty" doc:"bearer token for the session"`
	Until time.Time `json:"until,omitzero"`
	Link  string    `json:"link,omitempty" doc:"set if a 2FA code is required; repeat the request with this value and the code within five minutes"`
}

// Link asks for a letter with a link by which somebody can log in.
type Link struct {
	To     string `json:"to" doc:"an address in a customer's domain, for access to that address's quarantine; or a customer's login, to send the link to the account's contact address"`
	Locale string `json:"locale,omitempty" enum:"en,nl"`
}

// Me is who makes a call.
type Me struct {
	Name    string       `json:"name" doc:"the caller's name in the audit log"`
	Role    string       `json:"role" doc:"operator, helpdesk, partner, customer, reader (per-address quarantine user) or token"`
	Account mail.Login   `json:"account,omitempty" doc:"the account that the caller is restricted to"`
	Address mail.Address `json:"address,omitempty" doc:"the address whose quarantine the caller can view"`
	Scope   string       `json:"scope"`
	Since   time.Time    `json:"since,omitzero"`
	Until   time.Time    `json:"until,omitzero"`
	Factor  bool         `json:"factor" doc:"two-factor authentication is enabled"`
	Spare   int          `json:"spare,omitempty" doc:"number of unused recovery codes"`
	Need    bool         `json:"need_factor,omitempty" doc:"the caller must set up two-factor authentication before doing anything else"`
	From    string       `json:"from,omitempty" doc:"client IP address at login"`
	Session string       `json:"session,omitempty" doc:"session ID, as shown in session lists"`
	Letter  bool         `json:"letter,omitempty" doc:"the caller logged in with an emailed link"`
	Own     bool         `json:"own,omitempty" doc:"the caller has a password that can be changed on this server"`

	RecentUntil time.Time `json:"recent_until,omitzero" doc:"the session can use endpoints that require a recent login until this time"`
}

// OwnPassword changes one's own.
type OwnPassword struct {
	Old string `json:"old" doc:"current password"`
	New string `json:"new"`
}

// SessionInfo is a log-in.
type SessionInfo struct {
	ID    string    `json:"id" doc:"session ID, used to revoke it; not a token"`
	Who   string    `json:"who" example:"person/marloes"`
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`
	From  string    `json:"from,omitempty" doc:"client IP address"`
	Name  string    `json:"name,omitempty" doc:"the user's name at the identity provider"`
}

// Factor is a second factor that is being set up.
type Factor struct {
	Secret string `json:"secret" doc:"TOTP secret for the authenticator app, in base32"`
	URL    string `json:"url" doc:"the secret as an otpauth URL, for a QR code"`
}

// FactorURL tells a program on a telephone all that it needs: https://github.com/google/google-authenticator/wiki/Key-Uri-Format.
// Spaces are written as %20 there, for some programs show a plus as it is.
func FactorURL(issuer, name, secret string) string {
	issuer = strings.ReplaceAll(issuer, ":", " ")
	return "otpauth://totp/" + url.PathEscape(issuer+":"+name) + "?secret=" + url.QueryEscape(secret) + "&issuer=" + url.PathEscape(issuer)
}

// How many characters passwords must have: a customer's, and those of people who see more than their own.
const (
	LeastPassword    = 8
	LeastOwnPassword = 12
)

// PutFactor sets it up.
type PutFactor struct {
	Secret string `json:"secret"`
	Code   string `json:"code" doc:"current code from the authenticator app"`
}

// SpareCodes are good once each, instead of a code.
type SpareCodes struct {
	Codes []string `json:"codes" doc:"2FA recovery codes"`
}

// Visit says why somebody looks at the pages of an account.
type Visit struct {
	Reason string `json:"reason,omitempty" maxLength:"200"`
}

// WrongOld is the answer to who does not know the password that he wants to change.
const WrongOld = "old: that is not the password until now"

// PartnerCustomer is an account that a partner has brought.
type PartnerCustomer struct {
	Login mail.Login `json:"login"`
}

// SetPartner gives an account to a partner.
type SetPartner struct {
	Partner string `json:"partner" doc:"name of a user with the partner role; empty to unassign"`
}
