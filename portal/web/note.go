package web

import (
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Confirm redirects to path, and shows text there as the confirmation of a change.
func (req *Request) Confirm(path, text string) error {
	return req.RedirectWithNote(path, Note{Kind: "ok", Text: text})
}

// Caution redirects to path, and shows text there as a warning that an action had no effect, or only a partial one.
func (req *Request) Caution(path, text string) error {
	return req.RedirectWithNote(path, Note{Kind: "look", Text: text})
}

// ConfirmRemoval is like Confirm for a removal whose result is err. If the object was already gone, as when a form is
// submitted twice, it says so instead. It returns any other error.
func (req *Request) ConfirmRemoval(path, text string, err error) error {
	switch {
	case err == nil:
		return req.Confirm(path, text)
	case mail.KindOf(err) == mail.NotFound:
		return req.Caution(path, req.Text("note.already-gone"))
	}
	return err
}

// RecipientsNote describes the result of a change to a domain's recipient list or to its cached verification results.
func (req *Request) RecipientsNote(patch wire.RecipientsPatch, result wire.RecipientsChanged) Note {
	key, count := "addresses.reset-done", result.Reset
	switch {
	case len(patch.Add) > 0:
		key, count = "addresses.added", result.Added
	case len(patch.Remove) > 0:
		key, count = "addresses.removed", result.Removed
	}
	if count == 0 && !patch.ResetAll {
		return Note{Kind: "look", Text: req.Text(key + "-none")}
	}
	return Note{Kind: "ok", Text: req.Text(key, "count", count)}
}
