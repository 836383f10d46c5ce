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

// Bounds of an account's folders.
const (
	MaxFolders   = 2000
	MaxNameBytes = 255
	MaxDepth     = 12 // a list of all has each level of each name
)

// Separator stands between the name of a folder and that of the one above it.
const Separator = '/'

// Verb is what is done with a folder; numbers are stored.
type Verb uint8

// The verbs.
const (
	Create      Verb = 1
	Rename      Verb = 2 // with all that are below it
	Remove      Verb = 3 // an empty one; those below it stay
	Subscribe   Verb = 4
	Unsubscribe Verb = 5
)

// Arrange changes which folders an account has. Its errors: Invalid for a name that none can have,
// Exists, NotFound, Denied for Inbox and Waiting, Conflict for one that is not empty, Limit.
type Arrange struct {
	Login mail.Login `cbor:"1,keyasint"`
	Verb  Verb       `cbor:"2,keyasint"`
	Name  string     `cbor:"3,keyasint"`
	To    string     `cbor:"4,keyasint,omitempty"` // of Rename
	Use   Use        `cbor:"5,keyasint,omitempty"` // of Create
}

// NoResult implements command.WithoutResult.
func (Arrange) NoResult() {}

// Name is a folder's name as rows have it: without a separator at its end, and INBOX in capitals.
func Name(typed string) string {
	name := strings.TrimSuffix(typed, string(Separator))
	if top, _, _ := strings.Cut(name, string(Separator)); len(top) == len(InboxName) && strings.EqualFold(top, InboxName) {
		return InboxName + name[len(top):]
	}
	return name
}

func checkName(name string) error {
	switch {
	case len(name) > MaxNameBytes:
		return fail(mail.Invalid, "a folder path is limited to %d bytes", MaxNameBytes)
	case strings.Count(name, string(Separator)) >= MaxDepth:
		return fail(mail.Invalid, "folders can be nested at most %d levels deep", MaxDepth)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) || strings.ContainsAny(name, "*%"):
		return fail(mail.Invalid, "a folder name must be printable text without * or %%")
	case slices.Contains(strings.Split(name, string(Separator)), ""):
		return fail(mail.Invalid, "a folder path must not contain an empty name")
	}
	return nil
}

// Apply does it.
func (a Arrange) Apply(m *spool.Moves) error {
	a.Name, a.To = Name(a.Name), Name(a.To)
	return edit(m, a.Login, func(c *change) error {
		b, err := Reader{R: m.Tx}.Box(a.Login)
		if err != nil {
			return err
		}
		all, err := Reader{R: m.Tx}.Folders(a.Login)
		if err != nil {
			return err
		}
		switch a.Verb {
		case Create:
			err = a.create(m, &b, all)
		case Rename:
			err = a.rename(m, &b, all)
		case Remove:
			err = a.remove(m, all)
		case Subscribe:
			if err = checkName(a.Name); err == nil {
				err = b.subscribe(a.Name)
			}
		case Unsubscribe:
			b.unsubscribe(a.Name)
		default:
			err = fail(mail.Invalid, "unknown folder operation %d", a.Verb)
		}
		if err != nil {
			return err
		}
		c.tell()
		return m.Tx.Set(key(boxPrefix, a.Login), kv.Encode(b))
	})
}

func named(all []Folder, name string) *Folder {
	if i := slices.IndexFunc(all, func(f Folder) bool { return f.Name == name }); i >= 0 {
		return &all[i]
	}
	return nil
}

// free says why no folder can get a name.
func free(all []Folder, name string) error {
	if named(all, name) != nil {
		return fail(mail.Exists, "folder %q already exists", name)
	}
	return checkName(name)
}

func (a *Arrange) create(m *spool.Moves, b *Box, all []Folder) error {
	switch err := free(all, a.Name); {
	case err != nil:
		return err
	case len(all) >= MaxFolders:
		return fail(mail.Limit, "an account is limited to %d folders; delete one first", MaxFolders)
	case a.Use != "" && !slices.Contains(uses(), a.Use):
		return fail(mail.Invalid, "unsupported special use %q", a.Use)
	}
	f := Folder{Name: a.Name, Use: a.Use}
	// Who makes Trash again means it as Trash.
	if use := Use(a.Name); a.Use == "" && slices.Contains(uses(), use) && !slices.ContainsFunc(all, func(f Folder) bool { return f.Use == use }) {
		f.Use = use
	}
	return b.create(m, a.Login, f)
}

// create writes a new folder.
func (b *Box) create(m *spool.Moves, login mail.Login, f Folder) error {
	b.Last++
	f.ID, f.Next = b.Last, 1
	return b.begin(m, login, f)
}

// begin writes a folder with a new validity. That is the time, so that it is another after a backup was restored.
func (b *Box) begin(m *spool.Moves, login mail.Login, f Folder) error {
	e, err := readEra(m.Tx)
	if err != nil {
		return err
	}
	b.Validity = max(b.Validity+1, uint32(m.Now.Std().Unix()))
	f.Validity, f.Ahead = b.Validity, e.Ahead
	return m.Tx.Set(folderKey(login, f.ID), kv.Encode(f))
}

func (a *Arrange) rename(m *spool.Moves, b *Box, all []Folder) error {
	if f := named(all, a.Name); f != nil && f.ID <= Waiting {
		return fail(mail.Denied, "folder %q cannot be renamed", f.Name)
	}
	if err := free(all, a.To); err != nil {
		return err
	}
	if strings.HasPrefix(a.To, a.Name+string(Separator)) {
		return fail(mail.Invalid, "a folder cannot be moved into itself")
	}
	some := false
	for _, f := range all {
		below, ok := strings.CutPrefix(f.Name, a.Name)
		if !ok || below != "" && below[0] != Separator {
			continue
		}
		was := f.Name
		some, f.Name = true, a.To+below
		err := free(all, f.Name)
		if err == nil && b.unsubscribe(was) { // else programs that show only those would lose sight of it
			err = b.subscribe(f.Name)
		}
		if err = errors.Join(err, m.Tx.Set(folderKey(a.Login, f.ID), kv.Encode(f))); err != nil {
			return err
		}
	}
	if !some {
		return fail(mail.NotFound, "there is no folder %q", a.Name)
	}
	return nil
}

func (a *Arrange) remove(m *spool.Moves, all []Folder) error {
	f := named(all, a.Name)
	switch {
	case f == nil:
		return fail(mail.NotFound, "there is no folder %q", a.Name)
	case f.ID <= Waiting:
		return fail(mail.Denied, "folder %q cannot be removed", f.Name)
	case f.Messages > 0:
		return fail(mail.Conflict, "folder %q is not empty", f.Name)
	}
	return m.Tx.Delete(folderKey(a.Login, f.ID))
}

func (b *Box) subscribe(name string) error {
	i, there := slices.BinarySearch(b.Subscribed, name)
	if there {
		return nil
	}
	if len(b.Subscribed) >= MaxFolders {
		return fail(mail.Limit, "an account can subscribe to at most %d folders", MaxFolders)
	}
	b.Subscribed = slices.Insert(b.Subscribed, i, name)
	return nil
}

// unsubscribe reports whether there was a subscription.
func (b *Box) unsubscribe(name string) bool {
	i, there := slices.BinarySearch(b.Subscribed, name)
	if there {
		b.Subscribed = slices.Delete(b.Subscribed, i, i+1)
	}
	return there
}
