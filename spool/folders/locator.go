package folders

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Locator finds the folders of the messages in one mailbox, even if no client has opened it yet.
type Locator struct {
	Login   mail.Login
	Folders []Folder // as changed by ResolveJunk

	r Reader
}

// Locator returns a Locator with the current folders of an account.
func (r Reader) Locator(login mail.Login) (Locator, error) {
	all, err := r.Folders(login)
	if err != nil {
		return Locator{}, err
	}
	ResolveJunk(all)
	return Locator{Login: login, Folders: all, r: r}, nil
}

// Find returns the folder of a message in the mailbox. It returns the zero Folder if the copies for its recipients are
// in different folders, because they share their storage and are removed together.
func (l *Locator) Find(msg *spool.Message) (Folder, error) {
	var refs []entryRef
	if _, err := readRecord(l.r.R, refKey(spool.Item{Queue: msg.Queue, ID: msg.ID}), &refs); err != nil {
		return Folder{}, err
	}
	if len(refs) == 0 {
		return arrivalFolder(msg.IsJunk()), nil
	}
	i := slices.IndexFunc(l.Folders, func(f Folder) bool { return f.ID == refs[0].Folder })
	if i < 0 || slices.ContainsFunc(refs, func(ref entryRef) bool { return ref.Folder != refs[0].Folder }) {
		return Folder{}, nil
	}
	return l.Folders[i], nil
}

// FindRemoved is like Find, but returns the folder from which a message in the trash was removed.
func (l *Locator) FindRemoved(e *spool.TrashEntry) Folder {
	if len(e.Placements) == 0 {
		return arrivalFolder(e.Message.IsJunk())
	}
	first := e.Placements[0]
	switch {
	case slices.ContainsFunc(e.Placements, func(p spool.Placement) bool { return p.Folder != first.Folder }):
		return Folder{}
	case first.Folder == "":
		return arrivalFolder(first.AutoFiled)
	case len(e.Placements) < len(e.Message.To): // the others were in Inbox
		return Folder{}
	}
	if f := findByName(l.Folders, first.Folder); f != nil {
		return *f
	}
	return Folder{Name: first.Folder}
}

// arrivalFolder describes the folder in which a message arrives.
func arrivalFolder(junk bool) Folder {
	if junk {
		return Folder{Name: string(Junk), SpecialUse: Junk}
	}
	return Folder{Name: InboxName}
}

// IsCalled reports whether name, which must not be empty, is the folder's full name or its special use, ignoring case.
// The name Trash includes all that IsInTrash reports, as quota warnings do.
func (l *Locator) IsCalled(f *Folder, name string) bool {
	if strings.EqualFold(name, string(Trash)) {
		return f.IsInTrash(l.Folders)
	}
	return strings.EqualFold(f.Name, name) || strings.EqualFold(string(f.SpecialUse), name)
}
