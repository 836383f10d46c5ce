package wire

import (
	"time"

	"bsmtpd/mail"
)

// RoleInbox is the Me.Role of the holder of an emergency inbox link.
const RoleInbox = "inbox"

// InboxPath is the portal's page for emergency inbox links. A link adds a slash and its code.
const InboxPath = "/inbox"

// Limits of InboxLinkRequest.
const (
	DefaultInboxLinkDays    = 3
	MaxInboxLinkDays        = 14
	MaxInboxLinksPerRequest = 500
)

// InboxLinkRequest is a request for emergency inbox links. It sets either Address or Waiting.
type InboxLinkRequest struct {
	Address string `json:"address,omitempty" doc:"create a link for this address, whose mail must be pushed to the account's server"`
	Waiting bool   `json:"waiting,omitempty" doc:"create links for up to 500 addresses with waiting mail, starting with addresses that have no link"`
	Days    int    `json:"days,omitempty" doc:"how long the links last, from 1 to 14 days; the default is 3"`
	Reason  string `json:"reason,omitempty" doc:"for the audit log"`
}

// InboxLink describes an emergency inbox link. It grants no access.
type InboxLink struct {
	ID       string       `json:"id"`
	Address  mail.Address `json:"address"`
	Created  time.Time    `json:"created"`
	Expires  time.Time    `json:"expires"`
	By       string       `json:"by" doc:"the creator's name in the audit log; for customers, only their own"`
	ByOwner  bool         `json:"by_owner" doc:"the account's owner created the link"`
	LastUsed time.Time    `json:"last_used,omitzero"`
	Uses     int          `json:"uses" doc:"number of logins with the link"`
}

// NewInboxLink is a link that has just been created.
type NewInboxLink struct {
	InboxLink
	URL      string `json:"url" doc:"the secret link, which cannot be retrieved again"`
	Messages int    `json:"messages" doc:"number of messages that wait for the address"`
}

// InboxLinksCreated is the response to InboxLinkRequest.
type InboxLinksCreated struct {
	Links    []NewInboxLink `json:"links" doc:"sorted by address; empty if no mail waits"`
	Omitted  int            `json:"omitted,omitempty" doc:"number of addresses with waiting mail that still have no link"`
	Notified []mail.Address `json:"notified,omitempty" doc:"if someone else created the links: where the owner is notified, except on the account's own server"`
}

// InboxLinkList lists an account's unexpired emergency inbox links.
type InboxLinkList struct {
	Links []InboxLink `json:"links" doc:"sorted by address, and then by age"`
}

// InboxLinkSelection selects the links to revoke. It sets exactly one field.
type InboxLinkSelection struct {
	ID      string `json:"id,omitempty"`
	Address string `json:"address,omitempty" doc:"all links of this address"`
	All     bool   `json:"all,omitempty" doc:"all links of the account"`
}

// InboxLinksRevoked is the response to InboxLinkSelection.
type InboxLinksRevoked struct {
	Revoked int `json:"revoked"`
}
