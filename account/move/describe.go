package move

import (
	"cmp"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// maxBacklogCount is the number of waiting messages up to which Describe counts.
const maxBacklogCount = 1000

// Description tells an operator what a move means for an account's mail.
type Description struct {
	Phase   Phase
	Text    string
	Failing bool // mail cannot be forwarded at present
}

// Describe describes the move that a login is in. It returns the zero Description if there is none.
func (r Reader) Describe(login mail.Login) (Description, error) {
	login, ownerErr := directory.Reader{R: r.R}.MovesWith(login)
	o, err := r.Outgoing(login)
	if err = cmp.Or(ownerErr, err); err != nil {
		return Description{}, err
	}
	if o.IsActive() {
		return r.describeOutgoing(o)
	}
	switch in, err := r.Staged(login); {
	case in == nil:
		return Description{}, err
	case in.Phase == Staging:
		return Description{Phase: Staging, Text: fmt.Sprintf("the account is moving here from %s; its mail and logins are deferred until it opens", in.From)}, nil
	default:
		return Description{Phase: in.Phase, Text: fmt.Sprintf("the account's move from %s was canceled; its mail is deferred while its names are reserved", in.From)}, nil
	}
}

func (r Reader) describeOutgoing(o *Outgoing) (Description, error) {
	d := Description{Phase: o.Phase, Failing: o.Problem != ""}
	switch o.Phase {
	case Copying:
		d.Text = fmt.Sprintf("the account is being copied to %s, and is still served here", o.To)
		return d, nil
	case Closed:
		d.Text = fmt.Sprintf("the account has been closed for its move to %s since %s; its mail and logins are deferred", o.To, FormatTime(o.ClosedAt))
		return d, nil
	case Forwarding:
		d.Text = fmt.Sprintf("the account moved to %s on %s; its mail is forwarded there", o.To, FormatTime(o.MovedAt))
	default:
		d.Text = fmt.Sprintf("the account has moved to %s and is being removed here; new mail is deferred", o.To)
	}
	waiting, err := r.Backlog(o, maxBacklogCount)
	atLeast := ""
	if waiting == maxBacklogCount {
		atLeast = "at least "
	}
	d.Text += fmt.Sprintf(" (%d forwarded, %s%d waiting)", o.Forwarded, atLeast, waiting)
	if o.Full {
		d.Text += "; it is over quota there, so new mail is deferred"
	}
	if n := len(o.FullMailboxes); n > 0 {
		d.Text += fmt.Sprintf("; new mail is deferred for its mailboxes that are over quota there (%d)", n)
	}
	if !o.CopyDeleted && o.Phase == Forwarding {
		d.Text += "; its earlier mail is kept here until " + FormatTime(o.DeleteAt)
	}
	if d.Failing {
		d.Text += "; last error: " + o.Problem
	}
	return d, err
}

// FormatTime returns a time as the messages about moves show it.
func FormatTime(t mail.Time) string { return t.Std().UTC().Format("2006-01-02 15:04 UTC") }
