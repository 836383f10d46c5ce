package policy

import (
	"net/netip"
	"time"

	"bsmtpd/mail"
)

// DryRunRequest specifies the client and envelope for a filter dry run. Unset values are inferred from the message
// header.
type DryRunRequest struct {
	Client netip.Addr
	Helo   string
	From   *mail.Address
	To     mail.Address
	Domain mail.Domain // if To is empty, use a recipient in this domain, preferably from the header
}

// DryRunResult describes how the filter would currently treat a message.
type DryRunResult struct {
	Client     Client
	To         mail.Address
	Login      mail.Login
	FromHeader []string // the values inferred from the header: client, helo, from, to
	Filtered   bool     // content filtering is enabled for the recipient
	Steps      []DryRunStep
	Outcome
}

// DryRunStep is the result of one stage of a dry run. Later stages run even if it rejects.
type DryRunStep struct {
	Name      string
	Duration  time.Duration
	Memory    int64      // bytes allocated by the whole process meanwhile, plus worker memory
	Rejection *Rejection // the reply that would have stopped real mail here
	Findings  []Finding
	Note      string // an action that the dry run skipped
}

// FirstRejection returns the first rejection that the client would get before DATA, or nil.
func (d *DryRunResult) FirstRejection() *Rejection {
	for i := range d.Steps {
		if r := d.Steps[i].Rejection; r != nil {
			return r
		}
	}
	return nil
}

// TrainRequest labels a message for training the classifier.
type TrainRequest struct {
	Login   mail.Login // the account to train for; empty for all accounts
	Spam    bool       // false for ham
	Undo    bool       // reverses earlier training with this label
	By      string
	Message string // identifies the message in the audit log

	// FilterHeaders are the headers that the filter prepended, if they are stored apart from the message.
	FilterHeaders string

	// Released is the message's ID if Login releases it from quarantine as not spam, which is also a vote.
	Released mail.ID
}

// String describes the request for the audit log.
func (r TrainRequest) String() string {
	label := "ham"
	if r.Spam {
		label = "spam"
	}
	if r.Undo {
		label = "not " + label
	}
	return label + ": " + r.Message
}
