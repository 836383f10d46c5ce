package folders

import (
	"errors"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Limits on an account's folders.
const (
	MaxFolders   = 2000
	MaxNameBytes = 255
	MaxDepth     = 12 // limited because a full listing includes every parent of every folder
)

// Separator is the hierarchy delimiter in folder names.
const Separator = '/'

// FolderOp is an operation on a folder. The values are stored and must not change.
type FolderOp uint8

// The operations of a Manage command.
const (
	Create      FolderOp = 1
	Rename      FolderOp = 2 // also renames the subfolders
	Remove      FolderOp = 3 // the folder must be empty; its subfolders are kept
	Subscribe   FolderOp = 4
	Unsubscribe FolderOp = 5
)

// Manage is the command that creates, renames or removes a folder, or changes its subscription. It fails with an
// error of kind Invalid for an illegal name, Exists, NotFound, Denied for Inbox and Waiting, Conflict for a folder
// that is not empty, or Limit.
type Manage struct {
	Login      mail.Login `cbor:"1,keyasint"`
	Op         FolderOp   `cbor:"2,keyasint"`
	Name       string     `cbor:"3,keyasint"`
	NewName    string     `cbor:"4,keyasint,omitempty"` // for Rename only
	SpecialUse SpecialUse `cbor:"5,keyasint,omitempty"` // for Create only
}

// NoResult implements command.WithoutResult.
func (Manage) NoResult() {}

// NormalizeName returns a folder name in its stored form: without a trailing separator, and with a top-level INBOX
// in upper case.
func NormalizeName(input string) string {
	name := strings.TrimSuffix(input, string(Separator))
	if top, _, _ := strings.Cut(name, string(Separator)); len(top) == len(InboxName) && strings.EqualFold(top, InboxName) {
		return InboxName + name[len(top):]
	}
	return name
}

// wildcardNamesVersion is the protocol version from which a folder name may contain * and %, the wildcards of IMAP LIST.
const wildcardNamesVersion = 19

func checkName(tx *spool.Txn, name string) error {
	switch {
	case len(name) > MaxNameBytes:
		return mail.Failf(mail.Invalid, "a folder path is limited to %d bytes", MaxNameBytes)
	case strings.Count(name, string(Separator)) >= MaxDepth:
		return mail.Failf(mail.Invalid, "folders can be nested at most %d levels deep", MaxDepth)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return mail.Failf(mail.Invalid, "a folder name must be printable text")
	case strings.ContainsAny(name, "*%") && !tx.Since(wildcardNamesVersion):
		return mail.Failf(mail.Invalid, "a folder name cannot contain * or %% until all nodes of the cluster are upgraded")
	case slices.Contains(strings.Split(name, string(Separator)), ""):
		return mail.Failf(mail.Invalid, "a folder path must not contain an empty name")
	}
	return nil
}

// Apply performs the folder operation and notifies the account's sessions.
func (cmd Manage) Apply(tx *spool.Txn) error {
	cmd.Name, cmd.NewName = NormalizeName(cmd.Name), NormalizeName(cmd.NewName)
	return updateIndexed(tx, cmd.Login, func(c *update) error {
		mb, err := Reader{R: tx.Tx}.Mailbox(cmd.Login)
		if err != nil {
			return err
		}
		folders, err := Reader{R: tx.Tx}.Folders(cmd.Login)
		if err != nil {
			return err
		}
		switch cmd.Op {
		case Create:
			err = cmd.create(tx, &mb, folders)
		case Rename:
			err = cmd.rename(tx, &mb, folders)
		case Remove:
			err = cmd.remove(tx, folders)
		case Subscribe:
			if err = checkName(tx, cmd.Name); err == nil {
				err = mb.subscribe(cmd.Name)
			}
		case Unsubscribe:
			mb.unsubscribe(cmd.Name)
		default:
			err = mail.Failf(mail.Invalid, "unknown folder operation %d", cmd.Op)
		}
		if err != nil {
			return err
		}
		c.notify()
		return tx.Tx.Set(accountKey(mailboxPrefix, cmd.Login), kv.Encode(mb))
	})
}

func findByName(folders []Folder, name string) *Folder {
	if i := slices.IndexFunc(folders, func(f Folder) bool { return f.Name == name }); i >= 0 {
		return &folders[i]
	}
	return nil
}

// checkNewName returns an error if name is already in use or invalid.
func checkNewName(tx *spool.Txn, folders []Folder, name string) error {
	if findByName(folders, name) != nil {
		return mail.Failf(mail.Exists, "folder %q already exists", name)
	}
	return checkName(tx, name)
}

func (cmd *Manage) create(tx *spool.Txn, mb *Mailbox, folders []Folder) error {
	switch err := checkNewName(tx, folders, cmd.Name); {
	case err != nil:
		return err
	case len(folders) >= MaxFolders:
		return mail.Failf(mail.Limit, "an account is limited to %d folders; delete one first", MaxFolders)
	case cmd.SpecialUse != "" && !slices.Contains(specialUses(), cmd.SpecialUse):
		return mail.Failf(mail.Invalid, "unsupported special use %q", cmd.SpecialUse)
	}
	f := Folder{Name: cmd.Name, SpecialUse: cmd.SpecialUse}
	// A recreated folder with a special-use name, such as Trash, gets that use unless another folder has it.
	if use := SpecialUse(cmd.Name); cmd.SpecialUse == "" && slices.Contains(specialUses(), use) && !slices.ContainsFunc(folders, func(f Folder) bool { return f.SpecialUse == use }) {
		f.SpecialUse = use
	}
	return mb.createFolder(tx, cmd.Login, f)
}

// createFolder assigns an ID to f and stores it as a new folder.
func (mb *Mailbox) createFolder(tx *spool.Txn, login mail.Login, f Folder) error {
	mb.LastFolderID++
	f.ID, f.UIDNext = mb.LastFolderID, 1
	return mb.putWithNewValidity(tx, login, f)
}

// newUIDValidity assigns a UIDVALIDITY. The value is based on the current time, so that it is not reused after a
// backup is restored.
func (mb *Mailbox) newUIDValidity(now mail.Time) uint32 {
	mb.LastUIDValidity = max(mb.LastUIDValidity+1, uint32(now.Std().Unix()))
	return mb.LastUIDValidity
}

// putWithNewValidity stores f with a new UIDVALIDITY.
func (mb *Mailbox) putWithNewValidity(tx *spool.Txn, login mail.Login, f Folder) error {
	e, err := readEpoch(tx.Tx)
	if err != nil {
		return err
	}
	f.UIDValidity, f.UIDOffset = mb.newUIDValidity(tx.Now), e.UIDOffset
	return tx.Tx.Set(folderKey(login, f.ID), kv.Encode(f))
}

func (cmd *Manage) rename(tx *spool.Txn, mb *Mailbox, folders []Folder) error {
	if f := findByName(folders, cmd.Name); f != nil && f.ID <= Waiting {
		return mail.Failf(mail.Denied, "folder %q cannot be renamed", f.Name)
	}
	if err := checkNewName(tx, folders, cmd.NewName); err != nil {
		return err
	}
	if strings.HasPrefix(cmd.NewName, cmd.Name+string(Separator)) {
		return mail.Failf(mail.Invalid, "a folder cannot be moved into itself")
	}
	renamed := false
	for _, f := range folders {
		suffix, ok := strings.CutPrefix(f.Name, cmd.Name)
		if !ok || suffix != "" && suffix[0] != Separator {
			continue
		}
		oldName := f.Name
		renamed, f.Name = true, cmd.NewName+suffix
		err := checkNewName(tx, folders, f.Name)
		if err == nil && mb.unsubscribe(oldName) { // keep the folder visible in clients that show only subscribed folders
			err = mb.subscribe(f.Name)
		}
		if err = errors.Join(err, tx.Tx.Set(folderKey(cmd.Login, f.ID), kv.Encode(f))); err != nil {
			return err
		}
	}
	if !renamed {
		return mail.Failf(mail.NotFound, "there is no folder %q", cmd.Name)
	}
	return nil
}

func (cmd *Manage) remove(tx *spool.Txn, folders []Folder) error {
	f := findByName(folders, cmd.Name)
	switch {
	case f == nil:
		return mail.Failf(mail.NotFound, "there is no folder %q", cmd.Name)
	case f.ID <= Waiting:
		return mail.Failf(mail.Denied, "folder %q cannot be removed", f.Name)
	case f.Messages > 0:
		return mail.Failf(mail.Conflict, "folder %q is not empty", f.Name)
	}
	return tx.Tx.Delete(folderKey(cmd.Login, f.ID))
}

func (mb *Mailbox) subscribe(name string) error {
	i, exists := slices.BinarySearch(mb.Subscribed, name)
	if exists {
		return nil
	}
	if len(mb.Subscribed) >= MaxFolders {
		return mail.Failf(mail.Limit, "an account can subscribe to at most %d folders", MaxFolders)
	}
	mb.Subscribed = slices.Insert(mb.Subscribed, i, name)
	return nil
}

// unsubscribe removes a subscription and reports whether it existed.
func (mb *Mailbox) unsubscribe(name string) bool {
	i, exists := slices.BinarySearch(mb.Subscribed, name)
	if exists {
		mb.Subscribed = slices.Delete(mb.Subscribed, i, i+1)
	}
	return exists
}
