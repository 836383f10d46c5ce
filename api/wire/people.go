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
	Role   string       `json:"role" doc:"operator: everything; helpdesk: sees all but the text of mail, and tries queues again; partner: as a customer, for the accounts that he brought"`
	Mail   mail.Address `json:"mail,omitempty"`
	Closed bool         `json:"closed,omitempty" doc:"he may not log in"`
	Factor bool         `json:"factor" doc:"he needs a code beside the password"`
	Made   time.Time    `json:"made,omitzero"`
	Since  time.Time    `json:"since,omitzero" doc:"when his password was set"`
}

// PutPerson adds or changes a person. What is not given stays.
type PutPerson struct {
	Role     string       `json:"role,omitempty" enum:"operator,helpdesk,partner"`
	Mail     mail.Address `json:"mail,omitempty"`
	Closed   *bool        `json:"closed,omitempty"`
	Password string       `json:"password,omitempty" doc:"a new password"`
	Generate bool         `json:"generate,omitempty" doc:"make up a new password, and tell it"`
	Reason   string       `json:"reason,omitempty" maxLength:"200" doc:"for the audit"`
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
	Left int `json:"left" doc:"-1: nobody counts"`
	Wait int `json:"wait" doc:"seconds until there is another one when none is left"`
}

// Ask asks for the address at which another server finds out who somebody is.
type Ask struct {
	Again bool `json:"again,omitempty" doc:"he is to prove it anew, although that server knows him"`
}

// Asked answers it.
type Asked struct {
	URL  string `json:"url" doc:"where his browser goes"`
	Keep string `json:"keep" doc:"what his browser keeps meanwhile: only with it is the answer good"`
}

// Issued is what that server has answered.
type Issued struct {
	Keep  string `json:"keep"`
	State string `json:"state"`
	Code  string `json:"code"`
}

// LogIn asks for a session.
type LogIn struct {
	Name     string `json:"name,omitempty" doc:"a person, or the login or an address of a customer"`
	Password string `json:"password,omitempty"`
	Link     string `json:"link,omitempty" doc:"instead of these: what a letter had in it, or what the step before gave"`
	Code     string `json:"code,omitempty" doc:"of the second factor, or a spare one"`

	Issued  *Issued        `json:"issued,omitempty" doc:"instead of these: what another server has answered (OpenID Connect)"`
	Passkey *PasskeyAnswer `json:"passkey,omitempty" doc:"instead of these: what a passkey has answered"`
}

// LoggedIn answers it.
type LoggedIn struct {
	Token string    `json:"token,omitempty" doc:"a bearer token, until then"`
	Until time.Time `json:"until,omitzero"`
	Link  string    `json:"link,omitempty" doc:"a code is needed as well: ask again with this and the code, within five minutes"`
}

// Link asks for a letter with a link by which somebody can log in.
type Link struct {
	To     string `json:"to" doc:"an address at a customer's domain, whose reader sees his own mail in quarantine; or the login of a customer, whose contact gets the letter"`
	Locale string `json:"locale,omitempty" enum:"en,nl"`
}

// Me is who makes a call.
type Me struct {
	Name    string       `json:"name" doc:"as the audit has it"`
	Role    string       `json:"role" doc:"operator, helpdesk, partner, customer, reader, or token"`
	Account mail.Login   `json:"account,omitempty" doc:"he sees what is this account's"`
	Address mail.Address `json:"address,omitempty" doc:"he sees mail in quarantine for this address"`
	Scope   string       `json:"scope"`
	Since   time.Time    `json:"since,omitzero"`
	Until   time.Time    `json:"until,omitzero"`
	Factor  bool         `json:"factor" doc:"he logs in with a code, too"`
	Spare   int          `json:"spare,omitempty" doc:"spare codes that are left"`
	Need    bool         `json:"need_factor,omitempty" doc:"he has to set up a second factor before he may do anything else"`
	From    string       `json:"from,omitempty" doc:"the address of his machine when he logged in"`
	Session string       `json:"session,omitempty" doc:"the id of his session in lists"`
	Letter  bool         `json:"letter,omitempty" doc:"he came by a link in a letter"`
	Own     bool         `json:"own,omitempty" doc:"he has a password that he can change here"`

	RecentUntil time.Time `json:"recent_until,omitzero" doc:"until when the session may make the calls that need a recent login"`
}

// OwnPassword changes one's own.
type OwnPassword struct {
	Old string `json:"old" doc:"the one until now"`
	New string `json:"new"`
}

// SessionInfo is a log-in.
type SessionInfo struct {
	ID    string    `json:"id" doc:"to end it; it is no token"`
	Who   string    `json:"who" example:"person/marloes"`
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`
	From  string    `json:"from,omitempty" doc:"the address of his machine"`
	Name  string    `json:"name,omitempty" doc:"what another server calls him that vouches for him"`
}

// Factor is a second factor that is being set up.
type Factor struct {
	Secret string `json:"secret" doc:"for the program on a telephone, in base32"`
	URL    string `json:"url" doc:"the same as otpauth URL, for a QR code"`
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
	Code   string `json:"code" doc:"what the program shows now"`
}

// SpareCodes are good once each, instead of a code.
type SpareCodes struct {
	Codes []string `json:"codes"`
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
	Partner string `json:"partner" doc:"name of a person of that role; empty: nobody"`
}
