package folders

import "bsmtpd/mail"

// An import gives a folder's UIDs to other messages, possibly between the proposal and the commit of a command that
// names them. In such a folder, a Selection must therefore carry the current UIDVALIDITY. A node that has not applied
// the import yet sends none, so its command fails too. Selections in all other folders carry none.

// Ref identifies a folder and the UIDVALIDITY under which a client knows its UIDs.
type Ref struct {
	ID          FolderID
	UIDValidity uint32
}

// Ref returns a reference to f with its current UIDVALIDITY.
func (f *Folder) Ref() Ref { return Ref{ID: f.ID, UIDValidity: f.UIDValidity} }

// Select returns the Selection of the given UIDs in a folder.
func (r Reader) Select(login mail.Login, folder Ref, uids []UID) (Selection, error) {
	s := Selection{Login: login, Folder: folder.ID, UIDs: uids}
	renumbered, err := r.isRenumbered(login, folder.ID)
	if renumbered {
		s.UIDValidity = folder.UIDValidity
	}
	return s, err
}

func (r Reader) isRenumbered(login mail.Login, id FolderID) (bool, error) {
	link, err := importedFolderTable.GetOrZero(r.R, importedFolderKey(login, id))
	return link.UIDValidity != 0, err
}

// checkUIDValidity returns mail.Conflict if the UIDs of s may name other messages than the client selected.
func (s *Selection) checkUIDValidity(u *update) error {
	renumbered, err := Reader{R: u.Tx}.isRenumbered(s.Login, s.Folder)
	if err != nil || !renumbered && s.UIDValidity == 0 {
		return err
	}
	f, err := u.folder(s.Folder)
	if err == nil && f.UIDValidity != s.UIDValidity {
		err = mail.Failf(mail.Conflict, "folder %q has a new UIDVALIDITY; open it again", f.Name)
	}
	return err
}
