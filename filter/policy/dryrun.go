package policy

import (
	"net/netip"
	"time"

	"bsmtpd/mail"
)

// DryRunRequest says how a message would come of which somebody wants to know what the filter would
// make of it. What is not said is taken from its header.
type DryRunRequest struct {
	Client netip.Addr
	Helo   string
	From   *mail.Address
	To     mail.Address
	Domain mail.Domain // for a recipient there, whom the header names if it does
}

// DryRunResult is what the filter would make of a message now.
type DryRunResult struct {
	Client     Client
	To         mail.Address
	Login      mail.Login
	FromHeader []string // what of By and To was taken from the header: client, helo, from, to
	Filtered   bool     // the account has a filter that looks at messages
	Steps      []DryRunStep
	Outcome
}

// DryRunStep is one stage of a trial. The others went on whatever it said.
type DryRunStep struct {
	Name      string
	Duration  time.Duration
	Memory    int64      // bytes that were allocated meanwhile, by whomever, and that others used for it
	Rejection *Rejection // the client would hear it, and come no further
	Findings  []Finding
	Note      string // what the stage would have done, and has not
}

// FirstRejection is what the client would hear before it may send the message; nil: it may.
func (d *DryRunResult) FirstRejection() *Rejection {
	for i := range d.Steps {
		if r := d.Steps[i].Rejection; r != nil {
			return r
		}
	}
	return nil
}

// TrainRequest is what somebody says of a message, so that the classifier learns it.
type TrainRequest struct {
	Login   mail.Login // for whose mail it counts; empty: for everybody's
	Spam    bool       // else it was wanted
	Undo    bool       // it was said before, and is taken back
	By      string
	Message string // which message, for the audit
}

// String is the lesson as the audit has it.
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
