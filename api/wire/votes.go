package wire

import (
	"time"

	"bsmtpd/mail"
)

// The states of a Campaign.
const (
	CampaignAgreed    = "agreed"
	CampaignPending   = "pending"
	CampaignOverruled = "overruled"
)

// Campaign is a message that customers have reported, with their votes on it and its near duplicates.
type Campaign struct {
	State   string `json:"state" enum:"agreed,pending,overruled" doc:"agreed: tagged for all; pending: too few spam votes; overruled: wanted by enough"`
	Spam    int    `json:"spam" doc:"voters for spam; a customer's mailboxes count once, and so do a partner's customers"`
	NotSpam int    `json:"not_spam" doc:"voters for wanted mail"`
	Votes   []Vote `json:"votes" doc:"newest first, but that on the listed message comes first"`
}

// Vote is one report of a Campaign.
type Vote struct {
	Account mail.Login `json:"account"`
	Mailbox mail.Login `json:"mailbox,omitempty" doc:"the account's user mailbox that voted, if any"`
	Partner string     `json:"partner,omitempty" doc:"the account's partner, whose customers count once"`
	Ignored bool       `json:"ignored,omitempty" doc:"the account has opted out since, is disabled or is no longer filtered"`
	Message string     `json:"message" doc:"the ID of the reported message"`
	Spam    bool       `json:"spam"`
	Time    time.Time  `json:"time"`
}

// Campaigns is the response to a request for the reported messages.
type Campaigns struct {
	Campaigns []Campaign `json:"campaigns" doc:"most recently reported first"`
	More      bool       `json:"more,omitempty" doc:"the limit has cut the list short"`
}

// ForgottenVotes is the result of deleting an account's votes.
type ForgottenVotes struct {
	Deleted int `json:"deleted"`
}
