package wire

import (
	"net/url"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

// ForHeader is the request header that names the account on whose behalf a request is made. Partners use it to
// select a customer, and staff to get the customer's view.
const ForHeader = "Bsmtpd-Account"

// User is a portal user: a staff member or a partner.
type User struct {
	Name   string       `json:"name" example:"marloes"`
	Role   string       `json:"role" doc:"operator: full access; helpdesk: can view everything except message content, and retry queues; support: can also raise quotas, hold and release queues, release spam and edit allowlists and blocklists; partner: customer access to assigned accounts"`
	Mail   mail.Address `json:"mail,omitempty"`
	Closed bool         `json:"closed,omitempty" doc:"the user is disabled and cannot log in"`
	Factor bool         `json:"factor" doc:"two-factor authentication is enabled"`
	Made   time.Time    `json:"made,omitzero" doc:"creation time"`
	Since  time.Time    `json:"since,omitzero" doc:"when the password was set"`
}

// PutUser is a request to add or update a portal user. Omitted fields are unchanged.
type PutUser struct {
	Role     string       `json:"role,omitempty" enum:"operator,support,helpdesk,partner"`
	Mail     mail.Address `json:"mail,omitempty"`
	Closed   *bool        `json:"closed,omitempty" doc:"disable the user"`
	Password string       `json:"password,omitempty" doc:"a new password"`
	Generate bool         `json:"generate,omitempty" doc:"generate and return a new password"`
	Reason   string       `json:"reason,omitempty" maxLength:"200" doc:"reason to record in the audit log"`
}

// LogInAgain is the error text for a session whose login is too old for an endpoint that requires a recent login.
const LogInAgain = "log in again first: this needs a log-in of the last half hour"

// LoginError is the error for a failed login, with the number of attempts left.
type LoginError struct {
	Text  string
	Tries AttemptsLeft
}

// Error returns the server's error text.
func (e *LoginError) Error() string { return e.Text }

// AttemptsLeft is the number of login attempts left before the rate limit applies.
type AttemptsLeft struct {
	Left int `json:"left" doc:"remaining login attempts; -1 if unlimited"`
	Wait int `json:"wait" doc:"seconds until the next attempt is allowed, if none remain"`
}

// OIDCRequest is a request for the OpenID Connect authorization URL.
type OIDCRequest struct {
	Again bool `json:"again,omitempty" doc:"force reauthentication at the identity provider"`

	StandardScopes bool `json:"standard_scopes,omitempty" doc:"omit the scope groups, after the identity provider has answered invalid_scope"`
}

// OIDCRedirect is the response to OIDCRequest, which starts an OpenID Connect login.
type OIDCRedirect struct {
	URL  string `json:"url" doc:"authorization URL to redirect the browser to"`
	Keep string `json:"keep" doc:"state that the browser must keep and present with the identity provider's response"`
}

// OIDCCallback is the identity provider's authorization response, which completes an OpenID Connect login.
type OIDCCallback struct {
	Keep  string `json:"keep" doc:"the value of keep that was returned with the authorization URL"`
	State string `json:"state"`
	Code  string `json:"code"`
}

// LogIn is a request to start a session.
type LogIn struct {
	Name     string `json:"name,omitempty" doc:"a username, or a customer's login or email address"`
	Password string `json:"password,omitempty"`
	Link     string `json:"link,omitempty" doc:"instead of name and password: the token from an emailed login link or from the previous login step"`
	Code     string `json:"code,omitempty" doc:"a 2FA code or recovery code"`

	InboxCode string `json:"inbox_code,omitempty" doc:"instead of name and password: the code at the end of an emergency inbox link"`

	Issued  *OIDCCallback     `json:"issued,omitempty" doc:"instead of name and password: the OpenID Connect response"`
	Passkey *PasskeyAssertion `json:"passkey,omitempty" doc:"instead of name and password: the passkey assertion"`
}

// LoggedIn is the response to LogIn: a session token, or a link token if a 2FA code is still required.
type LoggedIn struct {
	Token string    `json:"token,omitempty" doc:"bearer token for the session"`
	Until time.Time `json:"until,omitzero"`
	Link  string    `json:"link,omitempty" doc:"set if a 2FA code is required; repeat the request with this value and the code within five minutes"`
}

// Link is a request to send a login link by email.
type Link struct {
	To     string `json:"to" doc:"an address in a customer's domain, for access to that address's quarantine; or a customer's login, to send the link to the account's contact address"`
	Locale string `json:"locale,omitempty" enum:"en,nl"`
}

// Me is the caller's identity and permissions.
type Me struct {
	Name    string       `json:"name" doc:"the caller's name in the audit log"`
	Role    string       `json:"role" doc:"operator, support, helpdesk, partner, customer, mailbox (user of a mailbox that belongs to an account), reader (per-address quarantine user), inbox (holder of an emergency inbox link) or token"`
	Account mail.Login   `json:"account,omitempty" doc:"the account that the caller is restricted to"`
	Address mail.Address `json:"address,omitempty" doc:"the address of the caller's mailbox, quarantine or emergency inbox"`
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

	HistorySubjects bool `json:"history_subjects,omitempty" doc:"the caller can see and search subjects in the history"`
	ReleasesSpam    bool `json:"releases_spam,omitempty" doc:"the caller is a support or help desk user who may release only spam from quarantine"`

	HistoryFrom FromAccess `json:"history_from,omitempty" doc:"access to From addresses in the history: off (not recorded; see the setting history.subjects), hidden, address (match a complete address, and see only that) or full"`

	Operations []string `json:"operations,omitempty" doc:"IDs of the operations that the caller can use; ID:part means at least the part that support can"`

	RecentUntil time.Time `json:"recent_until,omitzero" doc:"the session can use endpoints that require a recent login until this time"`
}

// Can reports whether Operations has an entry, such as "hold-queue" or "set-account:part".
func (m *Me) Can(operation string) bool { return slices.Contains(m.Operations, operation) }

// OwnPassword is a portal user's request to change their own password.
type OwnPassword struct {
	Old string `json:"old" doc:"current password"`
	New string `json:"new"`
}

// SessionInfo describes a login session.
type SessionInfo struct {
	ID    string    `json:"id" doc:"session ID, used to revoke it; not a token"`
	Who   string    `json:"who" example:"person/marloes"`
	Since time.Time `json:"since"`
	Until time.Time `json:"until"`
	From  string    `json:"from,omitempty" doc:"client IP address"`
	Name  string    `json:"name,omitempty" doc:"the user's name at the identity provider"`
}

// TOTPSecret is a new TOTP secret for two-factor authentication, which takes effect once confirmed with Enable2FA.
type TOTPSecret struct {
	Secret string `json:"secret" doc:"TOTP secret for the authenticator app, in base32"`
	URL    string `json:"url" doc:"the secret as an otpauth URL, for a QR code"`
}

// TOTPURL returns the otpauth URL that configures an authenticator app; see
// https://github.com/google/google-authenticator/wiki/Key-Uri-Format. Spaces are encoded as %20, because some apps
// display a plus sign literally.
func TOTPURL(issuer, name, secret string) string {
	issuer = strings.ReplaceAll(issuer, ":", " ")
	return "otpauth://totp/" + url.PathEscape(issuer+":"+name) + "?secret=" + url.QueryEscape(secret) + "&issuer=" + url.PathEscape(issuer)
}

// Minimum password lengths in characters. MinPasswordLength applies to customers. MinStaffPasswordLength applies to
// staff and partners, who can see other people's data.
const (
	MinPasswordLength      = 8
	MinStaffPasswordLength = 12
)

// Enable2FA is a request to enable two-factor authentication.
type Enable2FA struct {
	Secret string `json:"secret"`
	Code   string `json:"code" doc:"current code from the authenticator app"`
}

// RecoveryCodes holds 2FA recovery codes. Each can be used once in place of a TOTP code.
type RecoveryCodes struct {
	Codes []string `json:"codes" doc:"2FA recovery codes"`
}

// Impersonation is a staff user's request to view the portal as a customer. The reason is recorded in the account's
// audit log.
type Impersonation struct {
	Reason string `json:"reason,omitempty" maxLength:"200" doc:"visible to the customer"`
}

// WrongCurrentPassword is the error text for a password change with an incorrect current password.
const WrongCurrentPassword = "old: that is not the password until now"

// PartnerCustomer is an account assigned to a partner.
type PartnerCustomer struct {
	Login mail.Login `json:"login"`
}

// SetPartner is a request to assign an account to a partner.
type SetPartner struct {
	Partner string `json:"partner" doc:"name of a user with the partner role; empty to unassign"`
}
