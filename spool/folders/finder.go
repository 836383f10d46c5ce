package folders

import (
	"bytes"
	"encoding/binary"

	"bsmtpd/mail"
)

// Finder finds the folders of selected messages in a state that is read as a stream, such as a backup.
type Finder struct {
	folders map[ownedMessage]string // the key of each message's folder record; "" if none is known
	names   map[string]string       // the folder names by those keys
}

type ownedMessage struct {
	login mail.Login
	id    mail.ID
}

// NewFinder returns a Finder without messages.
func NewFinder() *Finder { return &Finder{map[ownedMessage]string{}, map[string]string{}} }

// Want selects a message. It must precede Add.
func (f *Finder) Want(login mail.Login, id mail.ID) { f.folders[ownedMessage{login, id}] = "" }

// Add processes the next record in key order, and reports whether later records are needed.
func (f *Finder) Add(key, value []byte) (more bool) {
	if rest, ok := bytes.CutPrefix(key, []byte(entryPrefix)); ok {
		var e Entry
		if login, suffix, _ := bytes.Cut(rest, []byte{0}); len(suffix) == 8 && decode(key, value, &e) == nil {
			m := ownedMessage{mail.Login(login), e.ID}
			if _, wanted := f.folders[m]; wanted {
				f.folders[m] = string(folderKey(m.login, FolderID(binary.BigEndian.Uint32(suffix))))
				f.names[f.folders[m]] = ""
			}
		}
	} else if _, wanted := f.names[string(key)]; wanted {
		var folder Folder
		if decode(key, value, &folder) == nil {
			f.names[string(key)] = folder.Name
		}
	}
	return string(key) < folderPrefix || bytes.HasPrefix(key, []byte(folderPrefix))
}

// Folder returns the name of a folder that holds the message, or "" if there is none.
func (f *Finder) Folder(login mail.Login, id mail.ID) string {
	return f.names[f.folders[ownedMessage{login, id}]]
}
