package history

import "bsmtpd/mail"

// CauseVersion is the protocol version that introduced Cause and Note.
const CauseVersion = 25

// Cause is the machine-readable counterpart of a verdict's reason. It is zero in records from before CauseVersion, and
// if there is no reason.
type Cause struct {
	Code    string `cbor:"1,keyasint,omitempty"` // a policy.Cause
	Files   string `cbor:"2,keyasint,omitempty"` // as in policy.Decision
	Callout string `cbor:"3,keyasint,omitempty"` // as in policy.Decision; the reason ends with it
}

// OtherCode is the Code of a reason that has no more specific one.
const OtherCode = "other"

// ArrivalFor returns the Arrival of a message that this system queues again, for one target and the given reason.
func ArrivalFor(reason string) Arrival {
	return Arrival{Decisions: []Decision{{Reason: reason, Cause: Cause{Code: OtherCode}}}}
}

// truncateReason limits the reason of an attempt, and shortens the callout refusal at its end by as much.
func (a *Attempt) truncateReason() {
	excess := max(len(a.Reason)-MaxTextBytes, 0)
	kept := max(len(a.Cause.Callout)-excess, 0)
	a.Cause.Callout = truncate(mail.Truncate(a.Cause.Callout, kept))
	a.Reason = truncate(a.Reason)
}

// Note is the machine-readable counterpart of an event's text. It is zero in records from before CauseVersion.
type Note struct {
	Kind  NoteKind
	Value string // an address list, a message ID or a folder name
	Quote string // the part of the text that a remote server or a user wrote
}

// NoteKind says what the text of an event means. The values are stored and must not change.
type NoteKind uint8

// The kinds of note.
const (
	NoteOther       NoteKind = 1 // the text has no further structure
	NoteTo          NoteKind = 2 // forwarded to the addresses in Value
	NoteAs          NoteKind = 3 // forwarded as the message Value
	NoteReassigned  NoteKind = 4 // moved with its domain to another account, as the message Value
	NoteFromFolder  NoteKind = 5 // deleted from the folder Value
	NoteToFolder    NoteKind = 6 // moved to the folder Value
	NoteReleasedAs  NoteKind = 7 // released for the reason in Quote, and forwarded as the message Value
	NoteDSNWithheld NoteKind = 8 // failed with the reply in Quote, without a DSN because the sender is forged

	NoteSpam    NoteKind = 9  // tagged with the score Value
	NoteNotSpam NoteKind = 10 // no longer tagged, with the score Value
	NoteVirus   NoteKind = 11 // held for the virus Value
)

var noteKindNames = [...]string{
	NoteTo: "to", NoteAs: "as", NoteReassigned: "reassigned", NoteFromFolder: "from-folder", NoteToFolder: "to-folder",
	NoteReleasedAs: "forwarded", NoteDSNWithheld: "withheld", NoteSpam: "spam", NoteNotSpam: "not-spam", NoteVirus: "virus",
}

// String returns the name of the kind, as used in JSON. It is empty for NoteOther.
func (k NoteKind) String() string { return nameOf(noteKindNames[:], int(k)) }

// Explain returns the meaning of the event's text.
func (e *Event) Explain() Note {
	if e.Note.Kind == 0 {
		return legacyNote(e.Kind, e.Text)
	}
	return e.Note
}

// storedNote returns the note that is stored with an event. A delivery has none, because it is the most frequent event
// and its text is always the remote server's reply.
func (e *Event) storedNote() Note {
	switch {
	case e.Kind == Delivered || e.Text == "":
		return Note{}
	case e.Note.Kind == 0:
		return Note{Kind: NoteOther}
	}
	return Note{Kind: e.Note.Kind, Value: truncate(e.Note.Value), Quote: truncate(e.Note.Quote)}
}
