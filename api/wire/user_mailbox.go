package wire

import (
	"time"

	"bsmtpd/mail"
)

// UserMailbox is the mailbox of one user in an account's domain.
type UserMailbox struct {
	Address mail.Address   `json:"address" example:"anna@school.example"`
	Aliases []mail.Address `json:"aliases,omitempty"`
	Login   mail.Login     `json:"login" doc:"identifies the mailbox wherever an account's login is accepted" example:"anna_school.example"`
	Account mail.Login     `json:"account" doc:"login of the account that owns the mailbox"`

	Quota     int64 `json:"quota" doc:"storage quota in bytes"`
	UsedBytes int64 `json:"used_bytes"`
	Messages  int64 `json:"messages"`

	Disabled     string       `json:"disabled,omitempty" doc:"reason why the mailbox is disabled; it is also disabled while its account is"`
	SendAs       []string     `json:"send_as,omitempty" doc:"other sender addresses of the account that the user may use: addresses, @DOMAIN, or * for all"`
	Locale       string       `json:"locale" doc:"en or nl"`
	Contact      mail.Address `json:"contact,omitempty" doc:"the user's other email address, for notifications and login links"`
	HasPassword  bool         `json:"has_password"`
	LoginAddress bool         `json:"login_address,omitempty" doc:"the login is also an address at the provider's domains"`

	Forwards []Forward    `json:"forwards,omitempty" doc:"the user's own forward, and those of the mailbox's addresses"`
	Groups   []Membership `json:"groups,omitempty" doc:"the groups and forwards that name the mailbox; only in get-user-mailbox"`

	Removed   time.Time `json:"removed,omitzero" doc:"when the mailbox was removed; it accepts no mail or logins, but can be recovered"`
	KeptUntil time.Time `json:"kept_until,omitzero" doc:"when a removed mailbox and its mail are purged"`
	Created   time.Time `json:"created"`
}

// Allowance is a number of user mailboxes and the sum of their quotas.
type Allowance struct {
	Mailboxes int   `json:"mailboxes"`
	Space     int64 `json:"space" doc:"bytes"`
}

// UserMailboxes lists an account's user mailboxes.
type UserMailboxes struct {
	Mailboxes    []UserMailbox `json:"mailboxes" doc:"sorted by address; includes removed mailboxes"`
	Allowance    Allowance     `json:"allowance" doc:"what the customer and their partner may hand out; operators are not limited"`
	Used         Allowance     `json:"used" doc:"what is handed out, without removed mailboxes"`
	DefaultQuota int64         `json:"default_quota" doc:"the quota that a new mailbox of this caller gets, in bytes"`
}

// AddUserMailbox is a request to add a user mailbox.
type AddUserMailbox struct {
	Address  mail.Address   `json:"address" doc:"an address in one of the account's domains" example:"anna@school.example"`
	Aliases  []mail.Address `json:"aliases,omitempty" doc:"further addresses in the account's domains; the default domain is that of address"`
	Quota    int64          `json:"quota,omitempty" doc:"bytes; 0 for the default, or for the current quota of a converted account"`
	Disabled string         `json:"disabled,omitempty" doc:"the reason, visible to the customer"`
	SendAs   []string       `json:"send_as,omitempty"`
	Locale   string         `json:"locale,omitempty" doc:"defaults to the account's"`
	Contact  mail.Address   `json:"contact,omitempty" doc:"not for partners"`

	Password *SetPassword `json:"password,omitempty" doc:"an empty object generates a password; if omitted, none is set. Not for partners"`

	Login   mail.Login `json:"login,omitempty" doc:"defaults to the address with _ in place of @. Operators only"`
	Convert bool       `json:"convert,omitempty" doc:"turn the existing account that login names into the mailbox; it keeps its mail, password and addresses. Operators only"`
	New     bool       `json:"new,omitempty" doc:"add an empty mailbox although a removed one with this address can still be recovered"`
}

// UserMailboxPatch is a partial update of a user mailbox; nil fields are unchanged.
type UserMailboxPatch struct {
	Address       *mail.Address   `json:"address,omitempty" doc:"the previous address becomes an alias"`
	Aliases       *[]mail.Address `json:"aliases,omitempty"`
	AddAliases    []mail.Address  `json:"add_aliases,omitempty"`
	RemoveAliases []mail.Address  `json:"remove_aliases,omitempty"`
	Quota         *int64          `json:"quota,omitempty" doc:"bytes; 0 for the default"`
	Disabled      *string         `json:"disabled,omitempty" doc:"the reason, visible to the customer; empty enables the mailbox"`
	SendAs        *[]string       `json:"send_as,omitempty"`
	Locale        *string         `json:"locale,omitempty"`
	Contact       *mail.Address   `json:"contact,omitempty" doc:"not for partners"`

	UnlessOverQuota bool `json:"unless_over_quota,omitempty" doc:"change nothing if the response would have over_quota"`
}

// UserMailboxResult is the response to a change of a user mailbox.
type UserMailboxResult struct {
	UserMailbox
	Secret   string   `json:"secret,omitempty" doc:"the generated password; returned only once"`
	Warnings []string `json:"warnings,omitempty" doc:"consequences that may need attention"`

	WarningCodes CodedTexts `json:"warning_codes,omitempty" doc:"the warnings in the same order, for translation"`
	OverQuota    *OverQuota `json:"over_quota,omitempty" doc:"the change puts the mailbox over its quota"`
}

// Warn adds warnings to Warnings and WarningCodes.
func (r *UserMailboxResult) Warn(warnings ...CodedText) {
	r.WarningCodes = append(r.WarningCodes, warnings...)
	r.Warnings = r.WarningCodes.Strings()
}
