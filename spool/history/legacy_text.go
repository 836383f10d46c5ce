package history

import "strings"

// This file serves the events that have no Note: those recorded before CauseVersion, in this cluster or in an account's
// former cluster. It holds the texts as they were stored then. Do not reword them.

// legacyPrefixes lists the texts of forwards and folder events. No prefix starts with another.
var legacyPrefixes = []struct {
	prefix string
	kind   NoteKind
}{
	{"to ", NoteTo},
	{"as message ", NoteAs},
	{"from folder ", NoteFromFolder},
	{"moved to folder ", NoteToFolder},
	{"with the domain to another account, as message ", NoteReassigned},
}

// legacyNote derives a note from the text of an event.
func legacyNote(kind EventKind, text string) Note {
	switch kind {
	case Forwarded, Copied, Collected, Deleted:
		for _, p := range legacyPrefixes {
			if value, ok := strings.CutPrefix(text, p.prefix); ok {
				return Note{Kind: p.kind, Value: value}
			}
		}
	case Released:
		if reason, id, ok := strings.Cut(text, "forwarded as message "); ok {
			return Note{Kind: NoteReleasedAs, Value: id, Quote: strings.TrimSuffix(reason, "; ")}
		}
	case Bounced:
		if reply, ok := strings.CutPrefix(text, "no bounce sent to the forged sender: "); ok {
			return Note{Kind: NoteDSNWithheld, Quote: reply}
		}
	}
	return Note{Kind: NoteOther}
}
