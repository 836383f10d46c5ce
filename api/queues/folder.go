package queues

import (
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// setFolder limits the matcher to the mail that is in a folder of a mailbox, or was removed from it.
func (m *Matcher) setFolder(name string) error {
	m.folder = name
	switch {
	case name == "", m.State == wire.StateMailbox, wire.InTrash(m.State):
	case m.State == "":
		m.State = wire.StateMailbox
	default:
		return mail.Failf(mail.Invalid, "folder applies only to mailboxes, and cannot be combined with the state %q", m.State)
	}
	return nil
}

// matchesFolder tests the matcher's folder. A message whose folder cannot be read does not match, and sets *errp.
func (s *Search) matchesFolder(m *Matcher, h *Hit, errp *error) bool {
	if m.folder == "" {
		return true
	}
	if !h.Queue.IsMailbox() {
		return false
	}
	folder, err := s.folderOf(m, h)
	if err != nil {
		*errp = err
		return false
	}
	return m.locator.IsCalled(&folder, m.folder)
}

func (s *Search) folderOf(m *Matcher, h *Hit) (_ folders.Folder, err error) {
	if login := h.Queue.Login(); login != m.locator.Login {
		if m.locator, err = s.Node.Folders().Locator(login); err != nil {
			return folders.Folder{}, err
		}
	}
	if h.trash != nil {
		return m.locator.FindRemoved(h.trash), nil
	}
	return m.locator.Find(&h.Message)
}
