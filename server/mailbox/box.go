package mailbox

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// A push that is asked to end has so long for that, and is looked at after such a pause, then after longer ones.
const (
	pushWait  = 15 * time.Second
	pushPause = 2 * time.Millisecond
)

// Box is the folders of a visit's account. It holds nothing, and there is nothing to close. A change
// of many messages is several commands: after an error a part of it may be done.
type Box struct {
	*Visit
	rows   folders.Reader
	keeper Keeper
}

// Box opens the folders. The first time that takes a look at each message of the account.
func (v *Visit) Box(ctx context.Context) (*Box, error) {
	d := &v.desk.deps
	if d.Fresh != nil {
		// What he has done through another node he wants to see here. Where they are out of reach,
		// old mail is better than none.
		soon, cancel := context.WithTimeout(ctx, 2*time.Second)
		_ = d.Fresh(soon)
		cancel()
	}
	if err := v.sort(ctx); err != nil {
		return nil, err
	}
	return &Box{Visit: v, rows: d.Folders, keeper: d.Keeper}, nil
}

// sort lets the folders show all mail, unless they do.
func (v *Visit) sort(ctx context.Context) error {
	d := &v.desk.deps
	done, err := d.Folders.IsIndexed(v.Login, v.made)
	for err == nil && !done {
		done, err = d.Keeper.SortMail(ctx, folders.Index{Login: v.Login, Limit: folders.MaxIndexBatch})
	}
	return notYet(err)
}

// Valid is that of the visit. The folders must follow the mail, too, which they do not while a
// cluster goes back to an older release.
func (b *Box) Valid() error {
	if err := b.Visit.Valid(); err != nil {
		return err
	}
	ok, err := b.rows.IsIndexed(b.Login, b.made)
	if err == nil && !ok {
		err = mail.Fail(mail.Denied, "server maintenance in progress; log in again later")
	}
	return err
}

// Watch gives a channel that has a value when something may be another in the folders, until stop is
// called. That is a hint: who waits on it looks now and then without.
func (b *Box) Watch() (news <-chan struct{}, stop func()) {
	d, c := b.desk, make(chan struct{}, 1)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.watchers[b.Login] == nil {
		d.watchers[b.Login] = map[chan struct{}]struct{}{}
	}
	d.watchers[b.Login][c] = struct{}{}
	return c, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if delete(d.watchers[b.Login], c); len(d.watchers[b.Login]) == 0 {
			delete(d.watchers, b.Login)
		}
	}
}

// Folders are all, the oldest first.
func (b *Box) Folders() ([]folders.Folder, error) { return b.rows.Folders(b.Login) }

// Folder is one as it is now; mail.NotFound: it was removed.
func (b *Box) Folder(id folders.FolderID) (folders.Folder, error) { return b.rows.Folder(b.Login, id) }

// Named is the folder of a name, or mail.NotFound.
func (b *Box) Named(name string) (folders.Folder, error) {
	if name = folders.NormalizeName(name); name == folders.InboxName {
		return b.Folder(folders.Inbox)
	}
	all, err := b.Folders()
	if i := slices.IndexFunc(all, func(f folders.Folder) bool { return f.Name == name }); i >= 0 {
		return all[i], nil
	}
	if err == nil {
		err = mail.Fail(mail.NotFound, "no such folder")
	}
	return folders.Folder{}, err
}

// Subscribed are the names that the customer wants to see, sorted.
func (b *Box) Subscribed() ([]string, error) {
	box, err := b.rows.Mailbox(b.Login)
	return box.Subscribed, err
}

// Entry is folders.Reader's.
func (b *Box) Entry(in folders.FolderID, uid folders.UID) (folders.Entry, bool, error) {
	return b.rows.Entry(b.Login, in, uid)
}

// Entries is folders.Reader's: do not wait for a client in its loop.
func (b *Box) Entries(in folders.FolderID, s folders.UIDRange, err *error) iter.Seq[folders.Entry] {
	return b.rows.Entries(b.Login, in, s, err)
}

// Newest is folders.Reader's.
func (b *Box) Newest(in folders.FolderID, below folders.UID, err *error) iter.Seq[folders.Entry] {
	return b.rows.NewestFirst(b.Login, in, below, err)
}

// Arrange makes, renames or subscribes to a folder, with the errors of folders.Manage. c.Login is set here.
func (b *Box) Arrange(ctx context.Context, c folders.Manage) error {
	c.Login = b.Login
	return command.Do(ctx, b.keeper, c)
}

// Remove removes a folder with its mail.
func (b *Box) Remove(ctx context.Context, name string) error {
	f, err := b.Named(name)
	if err != nil {
		return err
	}
	if f.ID > folders.Waiting {
		uids, err := b.UIDs(&f)
		if err == nil {
			_, err = b.Delete(ctx, f.ID, uids, false)
		}
		if err != nil {
			return err
		}
	}
	return b.Arrange(ctx, folders.Manage{Op: folders.Remove, Name: name})
}

// UIDs are the numbers of the messages that are in a folder, and were when it was read.
func (b *Box) UIDs(f *folders.Folder) (all []folders.UID, err error) {
	for e := range b.Entries(f.ID, folders.UIDRange{From: 1, To: f.UIDNext - 1}, &err) {
		all = append(all, e.UID)
	}
	return all, err
}

// Flag changes the marks of messages.
func (b *Box) Flag(ctx context.Context, in folders.FolderID, uids []folders.UID, how folders.FlagOp, marks folders.FlagSet) error {
	for part := range slices.Chunk(uids, folders.MaxEntries) {
		if err := command.Do(ctx, b.keeper, folders.StoreFlags{Selection: b.some(in, part), Op: how, FlagSet: marks}); err != nil {
			return err
		}
	}
	return nil
}

func (b *Box) some(in folders.FolderID, uids []folders.UID) folders.Selection {
	return folders.Selection{Login: b.Login, Folder: in, UIDs: uids}
}

// Delete throws messages away, and says which; marked: those of them that have the flag
// Deleted. mail.Conflict: they are being pushed, and that does not end.
func (b *Box) Delete(ctx context.Context, in folders.FolderID, uids []folders.UID, marked bool) ([]folders.UID, error) {
	done, err := inParts(ctx, uids, folders.MaxEntries, func(part []folders.UID) (folders.EditResult, error) {
		return b.keeper.DeleteMail(ctx, folders.Delete{Selection: b.some(in, part), OnlyFlagged: marked, By: b.by, KeepLimit: b.desk.keepLimit()})
	})
	return done.UIDs, err
}

// Move moves messages to another folder. Those of Waiting are then not pushed any more. Done tells
// which have moved, also beside an error.
func (b *Box) Move(ctx context.Context, from folders.FolderID, uids []folders.UID, to folders.FolderID) (folders.EditResult, error) {
	return b.transfer(ctx, uids, folders.Transfer{Selection: b.some(from, nil), To: to, Move: true, By: b.by})
}

// Copy copies messages to another folder. Where that fails, the copies that were made are taken back
// (RFC 3501 section 6.4.7).
func (b *Box) Copy(ctx context.Context, from folders.FolderID, uids []folders.UID, to folders.FolderID) (folders.EditResult, error) {
	done, err := b.transfer(ctx, uids, folders.Transfer{Selection: b.some(from, nil), To: to})
	if err != nil {
		_, derr := b.Delete(context.WithoutCancel(ctx), to, done.As, false)
		return folders.EditResult{}, errors.Join(err, derr)
	}
	return done, nil
}

func (b *Box) transfer(ctx context.Context, uids []folders.UID, c folders.Transfer) (folders.EditResult, error) {
	return inParts(ctx, uids, c.MaxMessages(), func(part []folders.UID) (folders.EditResult, error) {
		if c.Selection.UIDs = part; !c.Move {
			if err := b.fitsMore(len(part)); err != nil {
				return folders.EditResult{}, err
			}
		}
		return command.Propose(ctx, b.keeper, c)
	})
}

// inParts does something with so many messages at a time, and asks again while they are being pushed.
func inParts(ctx context.Context, uids []folders.UID, most int, do func([]folders.UID) (folders.EditResult, error)) (all folders.EditResult, err error) {
	for part := range slices.Chunk(uids, most) {
		done, err := do(part)
		for began, pause := time.Now(), pushPause; err == nil && done.Busy; pause = min(2*pause, time.Second) {
			if time.Since(began) > pushWait || host.Sleep(ctx, pause) != nil {
				return all, mail.Fail(mail.Conflict, "this mail is being delivered to your server; try again in a minute")
			}
			done, err = do(part)
		}
		if err != nil {
			return all, err
		}
		all.UIDs, all.As = append(all.UIDs, done.UIDs...), append(all.As, done.As...)
	}
	return all, nil
}
