package history

import (
	"slices"

	"bsmtpd/mail"
)

// ShowingContent returns a Reader that reveals quoted content in the entries of the logins that mayRead accepts.
func (r Reader) ShowingContent(mayRead func(mail.Login) bool) Reader {
	r.mayRead = mayRead
	return r
}

// showContent reveals or hides the quotes in the texts of an entry that has just been decoded.
func (r Reader) showContent(e *Entry) {
	mayRead := r.mayRead != nil && r.mayRead(e.Login)
	e.Reason = mail.ShowContent(e.Reason, mayRead)
	e.Reply = mail.ShowContent(e.Reply, mayRead)
	for i := range e.Events {
		e.Events[i].Text = mail.ShowContent(e.Events[i].Text, mayRead)
	}
}

// Redact removes the recipients that isHidden selects, with their events and their effect on the state. It also removes
// the texts that may name them.
func (e *Entry) Redact(isHidden func(mail.Address) bool) {
	e.To = slices.DeleteFunc(slices.Clone(e.To), isHidden)
	var events []Event
	for _, event := range e.Events {
		if slices.ContainsFunc(event.To, isHidden) {
			event = Event{At: event.At, Kind: event.Kind, To: slices.DeleteFunc(slices.Clone(event.To), isHidden)}
			if len(event.To) == 0 {
				continue
			}
		}
		if event.IsForward() {
			event.Text = ""
			event.Note = Note{}
		}
		events = append(events, event)
	}
	e.Events = events
	e.State = stateOf(&e.Attempt, events)
}

// IsForward reports whether the event records a forward, with or without a kept copy.
func (e Event) IsForward() bool { return e.Kind == Forwarded || e.Kind == Copied }
