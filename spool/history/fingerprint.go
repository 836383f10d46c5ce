package history

import "slices"

// FingerprintVersion is the protocol version that introduced the fingerprints of messages.
const FingerprintVersion = 25

// MaxFingerprintBytes limits Attempt.Fingerprint. A longer one is not recorded, because a part of it would be useless.
const MaxFingerprintBytes = 160

// FingerprintOf returns the value of Attempt.Fingerprint for target i.
func (a *Arrival) FingerprintOf(i int) string {
	if !a.Decision(i).HasFingerprint {
		return ""
	}
	return string(a.Fingerprint)
}

// WasRescannedAs reports whether a rescan has given the message a verdict, such as NoteSpam or NoteVirus.
func (e *Entry) WasRescannedAs(verdict NoteKind) bool {
	return slices.ContainsFunc(e.Events, func(event Event) bool { return event.Kind == Rescanned && event.Note.Kind == verdict })
}
