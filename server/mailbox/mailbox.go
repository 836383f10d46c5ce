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

// pushStopTimeout is how long to wait for a push that has been asked to stop. Polling starts after initialPollDelay
// and then backs off.
const (
	pushStopTimeout  = 15 * time.Second
	initialPollDelay = 2 * time.Millisecond
)

// Mailbox gives a Session access to its account's folders. It holds no resources and need not be closed. An
// operation on many messages uses several commands, so it may be partly applied after an error. It fails with
// mail.Conflict if an import has renumbered the folder since its folders.Ref was read.
type Mailbox struct {
	*Session
	reader folders.Reader
	store  Store
}

// OpenMailbox returns the account's Mailbox. The first call for an account indexes all of its messages.
func (s *Session) OpenMailbox(ctx context.Context) (*Mailbox, error) {
	deps := &s.service.deps
	if deps.Barrier != nil {
		// Catch up with changes that the customer made through other nodes. If the cluster is unreachable, stale
		// data is better than none.
		barrierCtx, cancel := context.WithTimeout(ctx, 2*time.Second)
		_ = deps.Barrier(barrierCtx)
		cancel()
	}
	if err := s.ensureIndexed(ctx); err != nil {
		return nil, err
	}
	return &Mailbox{Session: s, reader: deps.Folders, store: deps.Store}, nil
}

// ensureIndexed builds the account's folder index unless it is already complete.
func (s *Session) ensureIndexed(ctx context.Context) error {
	deps := &s.service.deps
	indexed, err := deps.Folders.IsIndexed(s.Login, s.accountCreated)
	for err == nil && !indexed {
		indexed, err = deps.Store.IndexFolders(ctx, folders.Index{Login: s.Login, Limit: folders.MaxIndexBatch})
	}
	return err
}

// Validate is like Session.Validate, but also requires the folder index to be current.
func (m *Mailbox) Validate() error {
	if err := m.Session.Validate(); err != nil {
		return err
	}
	ok, err := m.reader.IsIndexed(m.Login, m.accountCreated)
	if err == nil && !ok {
		err = mail.Fail(mail.Denied, "server maintenance in progress; log in again later")
	}
	return err
}

// Watch returns a channel that signals possible changes to the account's folders until stop is called. The signal
// is only a hint, so callers must also poll.
func (m *Mailbox) Watch() (changed <-chan struct{}, stop func()) {
	svc, c := m.service, make(chan struct{}, 1)
	svc.mu.Lock()
	defer svc.mu.Unlock()
	if svc.watchers[m.Login] == nil {
		svc.watchers[m.Login] = map[chan struct{}]struct{}{}
	}
	svc.watchers[m.Login][c] = struct{}{}
	return c, func() {
		svc.mu.Lock()
		defer svc.mu.Unlock()
		if delete(svc.watchers[m.Login], c); len(svc.watchers[m.Login]) == 0 {
			delete(svc.watchers, m.Login)
		}
	}
}

// Folders returns all folders, oldest first. It omits Waiting for a user mailbox, unless that still holds mail from
// when the mailbox was an account. The special use Junk is as folders.ResolveJunk decides.
func (m *Mailbox) Folders() ([]folders.Folder, error) {
	all, err := m.reader.Folders(m.Login)
	folders.ResolveJunk(all)
	all = slices.DeleteFunc(all, func(f folders.Folder) bool { return m.hidesFolder(f.ID) })
	for i := range all {
		all[i] = m.viewFolder(all[i])
	}
	return slices.DeleteFunc(all, func(f folders.Folder) bool { return m.isUser && f.ID == folders.Waiting && f.Messages == 0 }), err
}

// Folder returns the current state of a folder, or mail.NotFound if it has been removed.
func (m *Mailbox) Folder(id folders.FolderID) (folders.Folder, error) {
	if m.hidesFolder(id) {
		return folders.Folder{}, mail.Fail(mail.NotFound, "no such folder")
	}
	f, err := m.reader.Folder(m.Login, id)
	return m.viewFolder(f), err
}

// FolderByName returns the named folder, or mail.NotFound.
func (m *Mailbox) FolderByName(name string) (folders.Folder, error) {
	if name = folders.NormalizeName(name); name == folders.InboxName {
		return m.Folder(folders.Inbox)
	}
	all, err := m.Folders()
	if i := slices.IndexFunc(all, func(f folders.Folder) bool { return f.Name == name }); i >= 0 {
		return all[i], nil
	}
	if err == nil {
		err = mail.Fail(mail.NotFound, "no such folder")
	}
	return folders.Folder{}, err
}

// Subscriptions returns the sorted names of the subscribed folders.
func (m *Mailbox) Subscriptions() ([]string, error) {
	record, err := m.reader.Mailbox(m.Login)
	return slices.DeleteFunc(record.Subscribed, func(name string) bool { return m.isUser && name == folders.WaitingName }), err
}

// Entry returns the folder entry with the given UID, and whether it exists.
func (m *Mailbox) Entry(folder folders.FolderID, uid folders.UID) (folders.Entry, bool, error) {
	e, ok, err := m.reader.Entry(m.Login, folder, uid)
	e, visible := m.viewEntry(folder, e)
	return e, ok && visible, err
}

// Entries iterates over a folder's entries in a UID range; see folders.Reader.Entries. The loop body must not block
// on a client.
func (m *Mailbox) Entries(folder folders.FolderID, s folders.UIDRange, err *error) iter.Seq[folders.Entry] {
	return m.viewEntries(folder, m.reader.Entries(m.Login, folder, s, err))
}

// NewestFirst iterates over a folder's entries in descending UID order; see folders.Reader.NewestFirst.
func (m *Mailbox) NewestFirst(folder folders.FolderID, below folders.UID, err *error) iter.Seq[folders.Entry] {
	if m.recipient != "" {
		return m.newestVisibleFirst(folder, below, err)
	}
	return m.reader.NewestFirst(m.Login, folder, below, err)
}

// ManageFolder applies a folder operation such as create, rename or subscribe. It sets c.Login and returns the
// errors of folders.Manage.
func (m *Mailbox) ManageFolder(ctx context.Context, c folders.Manage) error {
	c.Login = m.Login
	return command.Do(ctx, m.store, c)
}

// RemoveFolder removes a folder with its mail.
func (m *Mailbox) RemoveFolder(ctx context.Context, name string) error {
	f, err := m.FolderByName(name)
	if err != nil {
		return err
	}
	if f.ID > folders.Waiting {
		uids, err := m.UIDs(&f)
		if err == nil {
			_, err = m.Delete(ctx, f.Ref(), uids, false)
		}
		if err != nil {
			return err
		}
	}
	return m.ManageFolder(ctx, folders.Manage{Op: folders.Remove, Name: name})
}

// UIDs returns the UIDs of the messages in a folder, excluding those added since f was read.
func (m *Mailbox) UIDs(f *folders.Folder) (uids []folders.UID, err error) {
	for e := range m.Entries(f.ID, folders.UIDRange{From: 1, To: f.UIDNext - 1}, &err) {
		uids = append(uids, e.UID)
	}
	return uids, err
}

// StoreFlags sets, adds or clears flags on messages.
func (m *Mailbox) StoreFlags(ctx context.Context, folder folders.Ref, uids []folders.UID, op folders.FlagOp, flags folders.FlagSet) error {
	for batch := range slices.Chunk(uids, folders.MaxEntries) {
		selection, err := m.reader.Select(m.Login, folder, batch)
		if err == nil {
			err = command.Do(ctx, m.store, folders.StoreFlags{Selection: selection, Op: op, FlagSet: flags})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Delete deletes messages and returns their UIDs. If onlyFlagged is set, it deletes only those with the Deleted
// flag. It returns mail.Conflict if they are being pushed and the push does not stop in time.
func (m *Mailbox) Delete(ctx context.Context, folder folders.Ref, uids []folders.UID, onlyFlagged bool) ([]folders.UID, error) {
	result, err := inBatches(ctx, uids, folders.MaxEntries, func(batch []folders.UID) (folders.EditResult, error) {
		selection, err := m.reader.Select(m.Login, folder, batch)
		if err != nil {
			return folders.EditResult{}, err
		}
		return m.store.DeleteMail(ctx, folders.Delete{Selection: selection, OnlyFlagged: onlyFlagged, By: m.actor, KeepLimit: m.service.keepLimit()})
	})
	return result.UIDs, err
}

// Move moves messages to another folder. Messages moved out of Waiting are no longer pushed. The result lists the
// moved messages even if there is an error.
func (m *Mailbox) Move(ctx context.Context, from folders.Ref, uids []folders.UID, to folders.Ref) (folders.EditResult, error) {
	result, err := m.transfer(ctx, from, uids, folders.Transfer{To: to.ID, Move: true, By: m.actor})
	m.train(ctx, from.ID, to.ID, result.DestUIDs)
	return result, err
}

// Copy copies messages to another folder. On failure it deletes the copies already made (RFC 3501 section 6.4.7).
func (m *Mailbox) Copy(ctx context.Context, from folders.Ref, uids []folders.UID, to folders.Ref) (folders.EditResult, error) {
	result, err := m.transfer(ctx, from, uids, folders.Transfer{To: to.ID})
	if err != nil {
		_, derr := m.Delete(context.WithoutCancel(ctx), to, result.DestUIDs, false)
		return folders.EditResult{}, errors.Join(err, derr)
	}
	m.train(ctx, from.ID, to.ID, result.DestUIDs)
	return result, nil
}

func (m *Mailbox) transfer(ctx context.Context, from folders.Ref, uids []folders.UID, c folders.Transfer) (_ folders.EditResult, err error) {
	if c.Selection, err = m.reader.Select(m.Login, from, nil); err != nil {
		return folders.EditResult{}, err
	}
	return inBatches(ctx, uids, c.MaxMessages(), func(batch []folders.UID) (folders.EditResult, error) {
		if c.Selection.UIDs = batch; !c.Move {
			if err := m.checkMessageLimit(len(batch)); err != nil {
				return folders.EditResult{}, err
			}
		}
		return command.Propose(ctx, m.store, c)
	})
}

// inBatches calls apply for up to batchSize UIDs at a time. While a batch is being pushed, it retries for up to
// pushStopTimeout.
func inBatches(ctx context.Context, uids []folders.UID, batchSize int, apply func([]folders.UID) (folders.EditResult, error)) (total folders.EditResult, err error) {
	for batch := range slices.Chunk(uids, batchSize) {
		result, err := apply(batch)
		for start, delay := time.Now(), initialPollDelay; err == nil && result.Busy; delay = min(2*delay, time.Second) {
			if time.Since(start) > pushStopTimeout || host.Sleep(ctx, delay) != nil {
				return total, mail.Fail(mail.Conflict, "this mail is being delivered to your server; try again in a minute")
			}
			result, err = apply(batch)
		}
		if err != nil {
			return total, err
		}
		total.UIDs, total.DestUIDs = append(total.UIDs, result.UIDs...), append(total.DestUIDs, result.DestUIDs...)
	}
	return total, nil
}
