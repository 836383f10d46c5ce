package mailbox

import (
	"iter"
	"slices"
	"strings"

	"bsmtpd/account/inbox"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool/folders"
)

// This file limits a Session to an emergency inbox: the queued mail of one address.

// RestrictTo hides all folders but Waiting, and all of its mail but that for a normalized address. It also hides
// notices, and the flags that the account's owner has set. It does not prevent changes, so the caller must
// offer none.
func (s *Session) RestrictTo(address mail.Address) { s.recipient = address }

// Recipient returns the address given to RestrictTo, or "" if the session has access to the whole account.
func (s *Session) Recipient() mail.Address { return s.recipient }

func (s *Session) hidesFolder(id folders.FolderID) bool {
	return s.recipient != "" && id != folders.Waiting
}

func (s *Session) hidesCopy(c folders.Copy) bool {
	if s.recipient == "" {
		return false
	}
	return !c.Queued || !inbox.Covers(s.recipient, c.To)
}

// viewEntry returns an entry as the session sees it, and whether it sees it at all.
func (s *Session) viewEntry(folder folders.FolderID, e folders.Entry) (folders.Entry, bool) {
	if s.recipient == "" {
		return e, true
	}
	e.FlagSet = folders.FlagSet{}
	return e, !s.hidesCopy(e.Copy(folder))
}

// viewEntries applies viewEntry to a folder's entries.
func (s *Session) viewEntries(folder folders.FolderID, entries iter.Seq[folders.Entry]) iter.Seq[folders.Entry] {
	if s.recipient == "" {
		return entries
	}
	return func(yield func(folders.Entry) bool) {
		for e := range entries {
			if e, visible := s.viewEntry(folder, e); visible && !yield(e) {
				return
			}
		}
	}
}

// scanWindow is the number of UIDs that newestVisibleFirst reads in one scan.
const scanWindow = 1024

// newestVisibleFirst is NewestFirst for a restricted session. Such a session skips most of a large queue, so it scans
// ranges of entries instead of seeking each one.
func (m *Mailbox) newestVisibleFirst(folder folders.FolderID, below folders.UID, err *error) iter.Seq[folders.Entry] {
	return func(yield func(folders.Entry) bool) {
		for upper := below; *err == nil; {
			var window folders.UIDRange
			for newest := range m.reader.NewestFirst(m.Login, folder, upper, err) {
				window = folders.UIDRange{From: max(newest.UID, scanWindow) - scanWindow + 1, To: newest.UID}
				break
			}
			if window.To == 0 {
				return
			}
			for _, e := range slices.Backward(slices.Collect(m.Entries(folder, window, err))) {
				if !yield(e) {
					return
				}
			}
			upper = window.From
		}
	}
}

// viewFolder returns a folder without the counts that would include other recipients' mail.
func (s *Session) viewFolder(f folders.Folder) folders.Folder {
	if s.recipient == "" {
		return f
	}
	return folders.Folder{ID: f.ID, Name: f.Name, UIDValidity: f.UIDValidity}
}

// checkVisible returns mail.NotFound if a restricted session must not see a message because it is a notice.
func (s *Session) checkVisible(m *Message) error {
	if s.recipient == "" {
		return nil
	}
	hidden, err := m.isNotice()
	if hidden {
		return errGone()
	}
	return err
}

// isNotice reports whether a mail system has generated the message on its own accord (RFC 3834 section 5). That includes
// all mail that this server writes except DSNs: login links, quarantine links, digests, notices about abuse cases, and
// reports about forwards, which describe other people's mail.
//
// The header decides, because a mark in the queue would be missing from the links and digests of earlier releases, and
// from any that return through a forward, a move or MailMirror. A forged header hides only the forger's message.
func (m *Message) isNotice() (bool, error) {
	header, err := m.parseHeader("From", "Content-Type", "Auto-Submitted", "Message-ID")
	if err != nil {
		return false, err
	}
	if !hasPrefixFold(header.Get("Auto-Submitted"), "auto-generated") {
		return false, nil
	}
	if mail.IsOwnNotice(header.Get("Auto-Submitted"), header.Get("Message-ID")) {
		return true, nil
	}
	// A server that forwards a notice may give it a new Message-ID.
	authors := header.Addresses("From")
	fromMailSystem := len(authors) == 1 && hasPrefixFold(authors[0].Addr, "MAILER-DAEMON@")
	isReport := hasPrefixFold(header.Get("Content-Type"), "multipart/report") // Sendmail marks its DSNs as auto-generated
	return fromMailSystem && !isReport, nil
}

// parseHeader returns a header that has at least the named fields.
func (m *Message) parseHeader(names ...string) (mimeparse.Header, error) {
	data, err := m.OpenHeader(names...)
	if err != nil {
		return nil, err
	}
	parsed := mimeparse.Open(data, mimeparse.Primary)
	return parsed.Header, parsed.Err()
}

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}
