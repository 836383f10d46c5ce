package tracking

import (
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// View decides what a caller sees of an account's history, events and outbound messages. It serves one request.
//
// A forwarded copy is the mail of the login whose forward produced it; see spool.Message.Owner. A partner sees no mail
// that a mailbox receives, except the envelopes of rejected and quarantined mail, and no destination of a user's forward.
type View struct {
	dir     directory.Reader
	history history.Reader
	caller  endpoint.Caller

	forwards *forwardDestinations // nil until destinations is called
}

// NewView returns the view of a caller.
func NewView(dir directory.Reader, h history.Reader, c endpoint.Caller) *View {
	return &View{dir: dir, history: h, caller: c}
}

// Restrict makes a search match and return only what the caller may see.
func (v *View) Restrict(q *history.Query) {
	if v.caller.Partner != "" {
		q.Filter = v.FilterEntry
	}
}

// FilterEntry removes from an entry what the caller may not see, and reports whether they may see the rest.
func (v *View) FilterEntry(e *history.Entry) bool {
	isRefusal := e.AttemptID.Seq != 0 // it lists only the addresses that the client used
	if v.caller.Partner == "" || isRefusal {
		return true
	}
	recipients := len(e.To)
	if !e.NoUserForward {
		e.Redact(v.hiddenRecipients(e))
	}
	switch {
	case len(e.To) == 0:
		return recipients == 0
	case e.State == history.StateRefused, e.State == history.StateQuarantined, e.State == history.StateExpired:
		return true
	case e.Outbound && len(e.To) == recipients:
		return true
	case !e.Outbound && e.Login != v.caller.Account:
		return false
	}
	return !v.allInMailbox(e.To)
}

// hiddenRecipients selects the recipients of an entry that a user's forward may have produced. That forward may have
// changed since, so a forwarded message shows only addresses that the partner knows anyway.
func (v *View) hiddenRecipients(e *history.Entry) func(mail.Address) bool {
	if e.Outbound && !v.wasForwarded(e.AttemptID) {
		return v.destinations().isUsers // a copy with its own queue ID has no record of the forward
	}
	return v.isUnknownToPartner
}

// wasForwarded reports whether the account or one of its users has forwarded a message, or that cannot be read.
func (v *View) wasForwarded(id history.AttemptID) bool {
	entries, err := v.entries(id)
	if err != nil {
		return true
	}
	return slices.ContainsFunc(entries, func(e history.Entry) bool { return slices.ContainsFunc(e.Events, history.Event.IsForward) })
}

// entries returns the entries of the account and its users for a message.
func (v *View) entries(id history.AttemptID) ([]history.Entry, error) {
	entries, err := v.history.Lookup(id, "")
	return slices.DeleteFunc(entries, func(e history.Entry) bool { return !v.isInAccount(e.Login) }), err
}

// isInAccount reports whether a login is the caller's account or one of its user mailboxes.
func (v *View) isInAccount(login mail.Login) bool {
	if login == v.caller.Account {
		return true
	}
	customer, err := v.dir.Customer(login)
	return err == nil && customer == v.caller.Account
}

// isUnknownToPartner reports whether an address is neither the account's nor a destination of only its own forwards.
func (v *View) isUnknownToPartner(a mail.Address) bool {
	d, err := v.dir.Lookup(a)
	if err != nil {
		return true
	}
	if d.Account != nil && d.Account.Login == v.caller.Account {
		return false
	}
	return !v.destinations().account.has(a) || v.destinations().isUsers(a)
}

func (v *View) destinations() *forwardDestinations {
	if v.forwards == nil {
		v.forwards = readForwardDestinations(v.dir, v.caller.Account)
	}
	return v.forwards
}

// allInMailbox reports whether the mail for each recipient is stored in a mailbox instead of being pushed. A recipient
// that cannot be looked up counts as stored.
func (v *View) allInMailbox(recipients []mail.Address) bool {
	return !slices.ContainsFunc(recipients, func(to mail.Address) bool {
		dest, err := v.dir.Lookup(to)
		return err == nil && !dest.InMailbox()
	})
}

// FilterEvent is FilterEntry for an event of the account's feed, which also has the events of its users.
func (v *View) FilterEvent(e *events.Event) bool {
	if v.caller.Partner == "" || e.MessageID == "" {
		return true
	}
	id, err := history.ParseAttemptID(e.MessageID)
	if err != nil {
		return false
	}
	entry := e.AsEntry(id)
	entry.Login = v.caller.Account
	entries, _ := v.entries(id) // without its entry, the event is redacted as if a user had forwarded the message
	if i := slices.IndexFunc(entries, e.IsFrom); i >= 0 {
		entry.Login = entries[i].Login
		entry.Outbound = entries[i].Outbound
		entry.NoUserForward = entries[i].NoUserForward
	}
	if !v.FilterEntry(&entry) {
		return false
	}
	e.To = entry.To
	for _, event := range entry.Events {
		e.By = event.By
		e.Reason = event.Text
	}
	return true
}

// ShowsOutbound reports whether the caller may see an outbound message that their account sends or forwards.
func (v *View) ShowsOutbound(m *spool.Message) bool {
	switch {
	case v.caller.Account == "":
		return true
	case v.caller.Partner == "":
		return v.isInAccount(m.Owner())
	case m.Owner() != v.caller.Account:
		return false
	case m.HasForwarding():
		return true
	}
	// Notices and messages from before spool.ForwardingVersion do not identify their forward.
	isForwarded := m.Sender.Forwarded || strings.HasPrefix(m.PrependHeaders, "Delivered-To:")
	return !isForwarded || !slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return v.isUnknownToPartner(r.Address) })
}

// HideStaffReasons removes the reasons that the caller may not see from the events of a row.
func HideStaffReasons(c endpoint.Caller, row *wire.HistoryRow) {
	for i := range row.Events {
		e := &row.Events[i]
		e.Words = visibleText(c, e.What, e.By, e.Words)
		e.Quote = visibleText(c, e.What, e.By, e.Quote)
	}
}

// visibleText returns the text of an event, unless that is a reason that the caller may not see.
func visibleText(c endpoint.Caller, kind, by, text string) string {
	if kind == history.Rescanned.String() { // the filter writes this text, even if staff requested the rescan
		return text
	}
	return c.VisibleReason(by, text)
}
