package history

import (
	"slices"

	"bsmtpd/mail"
)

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
