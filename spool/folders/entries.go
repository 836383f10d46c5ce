package folders

import (
	"cmp"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Limits on entries and on the commands that change them.
const (
	MaxEntries = 500 // entries per command
	MaxCopies  = 15  // per command that creates messages, since each needs an ID; see machine.MaxCommands

	MaxKeywords       = 32 // keywords per message
	MaxKeywordBytes   = 100
	maxFolderKeywords = 128 // listed in Folder.Keywords; messages may have others
)

// Selection identifies entries of one folder by UID. Commands skip UIDs that no longer exist.
type Selection struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Folder FolderID   `cbor:"2,keyasint"`
	UIDs   []UID      `cbor:"3,keyasint"`

	// UIDValidity is the UIDVALIDITY under which the client knows the UIDs. It is set only for a folder that an import
	// has renumbered; see Reader.Select.
	UIDValidity uint32 `cbor:"4,keyasint,omitempty"`
}

// each calls fn for each selected entry that exists. It returns an error if the selection has more than limit UIDs.
func (s *Selection) each(u *update, limit int, fn func(*cachedFolder, *Entry) error) error {
	if len(s.UIDs) > limit {
		return mail.Failf(mail.Invalid, "%d messages in one command; at most %d", len(s.UIDs), limit)
	}
	f, err := u.folder(s.Folder)
	if err != nil {
		return err
	}
	for _, uid := range s.UIDs {
		e, ok, err := Reader{R: u.Tx}.Entry(s.Login, s.Folder, uid)
		if ok {
			err = fn(f, &e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// EditResult is the result of a Delete or Transfer.
type EditResult struct {
	UIDs     []UID // the entries that were deleted, copied or moved
	DestUIDs []UID `cbor:"As"` // for a Transfer, their UIDs in the destination folder

	// Busy means that nothing was changed, because a delivery session may be sending the mail. The session has been
	// asked to stop, so the caller should retry.
	Busy bool
}

// FlagOp is how StoreFlags changes a message's flags and keywords. The values are stored and must not change.
type FlagOp uint8

// The operations that replace, add and remove flags.
const (
	FlagsSet   FlagOp = 1
	FlagsAdd   FlagOp = 2
	FlagsClear FlagOp = 3
)

// StoreFlags is the command that changes the flags and keywords of messages, like IMAP STORE.
type StoreFlags struct {
	Selection Selection `cbor:"1,keyasint"`
	Op        FlagOp    `cbor:"2,keyasint"`
	FlagSet   FlagSet   `cbor:"3,keyasint,omitzero"`
}

// NoResult implements command.WithoutResult.
func (StoreFlags) NoResult() {}

// Apply updates the flags and keywords of the selected entries.
func (cmd StoreFlags) Apply(tx *spool.Txn) error {
	if cmd.Op < FlagsSet || cmd.Op > FlagsClear {
		return mail.Failf(mail.Invalid, "unknown flag operation %d", cmd.Op)
	}
	if err := cmd.FlagSet.validate(); err != nil {
		return err
	}
	return updateIndexed(tx, cmd.Selection.Login, func(u *update) error {
		if err := cmd.Selection.checkUIDValidity(u); err != nil {
			return err
		}
		return cmd.Selection.each(u, MaxEntries, func(f *cachedFolder, e *Entry) error {
			updated := e.FlagSet.With(cmd.Op, cmd.FlagSet)
			if updated.Flags == e.FlagSet.Flags && slices.Equal(updated.Keywords, e.FlagSet.Keywords) {
				return nil
			}
			if err := updated.validate(); err != nil {
				return err
			}
			f.adjustCounts(e, -1)
			e.FlagSet = updated
			return u.putEntry(f, e)
		})
	})
}

// With returns the result of setting, adding or clearing the flags and keywords of other. It does not modify s.
func (s FlagSet) With(op FlagOp, other FlagSet) FlagSet {
	switch s.Keywords = slices.Clone(s.Keywords); op {
	case FlagsClear:
		return FlagSet{s.Flags &^ other.Flags, slices.DeleteFunc(s.Keywords, other.HasKeyword)}
	case FlagsSet:
		s = FlagSet{}
	}
	s.Flags |= other.Flags
	for _, k := range other.Keywords {
		if !s.HasKeyword(k) {
			s.Keywords = append(s.Keywords, k)
		}
	}
	return s
}

// validate checks that the keywords are IMAP atoms and within the limits.
func (s *FlagSet) validate() error {
	if len(s.Keywords) > MaxKeywords {
		return mail.Failf(mail.Limit, "a message is limited to %d keywords", MaxKeywords)
	}
	for _, k := range s.Keywords {
		if !IsKeyword(k) {
			return mail.Failf(mail.Invalid, "invalid keyword %.40q; use up to %d ASCII characters, without spaces or special characters", k, MaxKeywordBytes)
		}
	}
	return nil
}

// Delete is the command that deletes messages from a folder. A message deleted from Waiting is no longer pushed.
type Delete struct {
	Selection   Selection `cbor:"1,keyasint"`
	OnlyFlagged bool      `cbor:"2,keyasint,omitempty"` // delete only messages that have the Deleted flag
	By          string    `cbor:"3,keyasint"`           // who deleted them, for the history

	KeepLimit int64 `cbor:"4,keyasint,omitempty"` // see spool.RemoveOptions
}

// Apply removes the selected copies from the folder and the spool.
func (d Delete) Apply(tx *spool.Txn) (result EditResult, err error) {
	err = updateIndexed(tx, d.Selection.Login, func(u *update) error {
		if err := d.Selection.checkUIDValidity(u); err != nil {
			return err
		}
		removal, entriesByID := spool.RemoveOptions{Kind: spool.DispositionDeleted, By: d.By, MaxTrashBytes: d.KeepLimit}, map[mail.ID][]Entry{}
		var messages []mail.ID
		err := d.Selection.each(u, MaxEntries, func(f *cachedFolder, e *Entry) error {
			if d.OnlyFlagged && e.FlagSet.Flags&Deleted == 0 || slices.Contains(result.UIDs, e.UID) {
				return nil
			}
			if err := u.preemptPush(f.ID, &result); err != nil || result.Busy {
				return err
			}
			if entriesByID[e.ID] == nil {
				messages = append(messages, e.ID)
			}
			result.UIDs = append(result.UIDs, e.UID)
			entriesByID[e.ID] = append(entriesByID[e.ID], *e)
			removal.Reason = "from folder " + f.Name
			removal.FromFolder = f.Name
			return nil
		})
		for i := 0; err == nil && i < len(messages); i++ {
			err = u.removeCopies(d.Selection.Folder, entriesByID[messages[i]], removal)
		}
		return err
	})
	return result, err
}

// preemptPush sets result.Busy and asks the delivery session to stop if mail is about to leave Waiting during a
// push. It is called only once there is a message to remove, because IMAP clients expunge whenever they close a
// folder, and that alone must not stop a push.
func (u *update) preemptPush(from FolderID, result *EditResult) (err error) {
	if from == Waiting && !result.Busy && len(result.UIDs) == 0 {
		result.Busy, err = u.PreemptDelivery(spool.AccountQueue(u.login))
	}
	return err
}

// removeCopies removes the copies for entries, which must all belong to one message, from the spool. The spool's
// OnChange hook then deletes the entries.
func (u *update) removeCopies(from FolderID, entries []Entry, removal spool.RemoveOptions) error {
	it, to := entries[0].Copy(from).Item(u.login), make([]mail.Address, len(entries))
	for i := range entries {
		to[i] = entries[i].To
	}
	removed, err := u.RemoveCopies(it, to, removal)
	for _, e := range entries {
		if err == nil && !slices.Contains(removed, e.To) { // the entry was orphaned
			err = u.deleteEntryAndRef(it, entryRef{To: e.To, Folder: from, UID: e.UID})
		}
	}
	return err
}

// deleteEntryAndRef deletes an entry and the message's reference to it.
func (u *update) deleteEntryAndRef(it spool.Item, old entryRef) error {
	refs, err := u.readRefs(it)
	if err == nil {
		err = u.deleteEntry(old)
	}
	if err != nil {
		return err
	}
	return u.putRefs(it, slices.DeleteFunc(refs, func(ref entryRef) bool { return ref == old }))
}

// Transfer is the command that copies or moves messages to another folder. A copy is charged to the quota like any
// message. If it does not fit, the command fails with mail.OverQuota and changes nothing.
type Transfer struct {
	Selection Selection `cbor:"1,keyasint"`
	To        FolderID  `cbor:"2,keyasint"`
	Move      bool      `cbor:"3,keyasint,omitempty"`
	By        string    `cbor:"4,keyasint,omitempty"` // who moved them, for the history
}

// Result implements command.WithResult.
func (Transfer) Result() (_ EditResult) { return }

// MaxMessages returns the maximum number of UIDs that t may select.
func (t *Transfer) MaxMessages() int {
	if t.Move && t.Selection.Folder != Waiting {
		return MaxEntries
	}
	return MaxCopies
}

// Apply copies or moves the selected messages and returns their old and new UIDs.
func (t Transfer) Apply(tx *spool.Txn) (result EditResult, err error) {
	err = updateIndexed(tx, t.Selection.Login, func(u *update) error {
		to, err := u.targetFolder(t.To)
		if err == nil {
			err = t.Selection.checkUIDValidity(u)
		}
		if err != nil {
			return err
		}
		if t.Move && t.Selection.Folder != Waiting {
			return t.moveEntries(u, &result)
		}
		return t.Selection.each(u, t.MaxMessages(), func(from *cachedFolder, e *Entry) error {
			if t.Move {
				if err := u.preemptPush(from.ID, &result); err != nil || result.Busy {
					return err
				}
			}
			uid, err := t.copyMessage(u, from, to, e)
			if uid != 0 {
				result.UIDs, result.DestUIDs = append(result.UIDs, e.UID), append(result.DestUIDs, uid)
			}
			return err
		})
	})
	return result, err
}

// moveEntries moves entries between folders without changing the messages in the mailbox. It writes each message's
// references only once, because there may be a thousand of them.
func (t *Transfer) moveEntries(u *update, result *EditResult) error {
	var messages []spool.Item
	refsByItem := map[spool.Item][]entryRef{}
	err := t.Selection.each(u, t.MaxMessages(), func(from *cachedFolder, e *Entry) (err error) {
		it, old := e.Copy(from.ID).Item(u.login), entryRef{To: e.To, Folder: from.ID, UID: e.UID}
		refs, cached := refsByItem[it]
		if !cached {
			if refs, err = u.readRefs(it); err != nil {
				return err
			}
			messages = append(messages, it)
		}
		e.AutoFiled = e.AutoFiled && from.ID == t.To // an import renumbers a folder by moving its entries in place
		ref, err := u.addEntry(t.To, *e)
		if err != nil {
			return err
		}
		refsByItem[it] = append(slices.DeleteFunc(refs, func(ref entryRef) bool { return ref == old }), ref)
		result.UIDs, result.DestUIDs = append(result.UIDs, e.UID), append(result.DestUIDs, ref.UID)
		return u.deleteEntry(old)
	})
	for i := 0; err == nil && i < len(messages); i++ {
		err = u.putRefs(messages[i], refsByItem[messages[i]])
	}
	return err
}

// targetFolder returns a folder to which mail is about to be added. It rejects Waiting.
func (u *update) targetFolder(id FolderID) (*cachedFolder, error) {
	if id == Waiting {
		return nil, mail.Failf(mail.Denied, "folder %q shows mail queued for your server; messages cannot be added to it", WaitingName)
	}
	return u.folder(id)
}

// copyMessage copies an entry and its message into another folder, and returns the new UID. For a move out of
// Waiting, it also removes the original from the queue.
func (t *Transfer) copyMessage(u *update, from, to *cachedFolder, e *Entry) (UID, error) {
	it := e.Copy(from.ID).Item(u.login)
	msg, ok, err := spool.Reader{R: u.Tx}.Message(it.Queue, it.ID)
	if err != nil || !ok {
		return 0, err
	}
	uid, err := u.storeInFolder(to.ID, Entry{Date: e.Date, FlagSet: e.FlagSet}, func() error {
		if t.Move {
			if merged, err := u.mergeWithNewest(to.ID, &msg, e.To); merged || err != nil {
				return err
			}
		}
		res, err := u.CopyToMailbox(msg, e.To)
		return cmp.Or(err, refusalError(res))
	})
	if err != nil || !t.Move {
		return uid, err
	}
	removal := spool.RemoveOptions{Kind: spool.DispositionFetched, By: t.By, Reason: "moved to folder " + to.Name, ToFolder: to.Name}
	return uid, u.removeCopies(from.ID, []Entry{*e}, removal)
}

// mergeWithNewest tries to add a copy that is leaving the queue to the folder's newest message, if both have the
// same content. Otherwise, moving a message with five recipients to Trash would use five times its size in quota.
func (u *update) mergeWithNewest(folderID FolderID, msg *spool.Message, to mail.Address) (merged bool, err error) {
	for last := range (Reader{R: u.Tx}).NewestFirst(u.login, folderID, 0, &err) {
		return u.AddMailboxRecipient(last.ID, msg, to)
	}
	return false, err
}

func refusalError(r spool.TargetResult) error {
	switch r.Refusal {
	case spool.Accepted:
		return nil
	case spool.OverQuota:
		return QuotaError(r.Usage, r.Quota)
	}
	return mail.Failf(mail.NotFound, "the account no longer exists")
}

// QuotaError returns the error shown to a customer when a message does not fit in their quota.
func QuotaError(usage, quota int64) error {
	return mail.Failf(mail.OverQuota, "quota exceeded: your folders and queued mail use %s of %s; delete some messages", mail.Size(usage), mail.Size(quota))
}

// Append is the command that stores a message uploaded by the customer in a folder, like IMAP APPEND. The body
// either accompanies the command or has been staged.
type Append struct {
	Login   mail.Login   `cbor:"1,keyasint"`
	Folder  FolderID     `cbor:"2,keyasint"`
	Size    int64        `cbor:"3,keyasint"`
	Staged  spool.BodyID `cbor:"4,keyasint,omitempty"`
	Date    mail.Time    `cbor:"5,keyasint,omitempty"` // internal date; 0 means now
	FlagSet FlagSet      `cbor:"6,keyasint,omitzero"`
}

// Apply stores the message and returns its UID.
func (a Append) Apply(tx *spool.Txn, body []byte) (uid UID, err error) {
	if err := a.FlagSet.validate(); err != nil {
		return 0, err
	}
	err = updateIndexed(tx, a.Login, func(u *update) (err error) {
		uid, _, err = a.store(u, body, "", false)
		return err
	})
	return uid, err
}

// store adds the message to the spool and the folder. original is the ORCPT of its placeholder recipient.
// For autoFiled, see Entry.
func (a *Append) store(u *update, body []byte, original string, autoFiled bool) (uid UID, id mail.ID, err error) {
	if _, err := u.targetFolder(a.Folder); err != nil {
		return 0, 0, err
	}
	to := mail.Recipient{Address: mail.Address(a.Login) + spool.PlaceholderDomain, Original: original, Notify: mail.NotifyNever}
	message := spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Size: a.Size, Staged: a.Staged,
		Targets: []spool.Target{{Queue: spool.MailboxQueue(a.Login), To: []mail.Recipient{to}}}}
	flow := u.Flow // restored below, because an upload does not count as inbound mail
	uid, err = u.storeInFolder(a.Folder, Entry{Date: cmp.Or(a.Date, u.Now), FlagSet: FlagSet{}.With(FlagsSet, a.FlagSet), AutoFiled: autoFiled}, func() error {
		res, err := u.Enqueue(message, body)
		if err != nil {
			return err
		}
		id = res.ID
		return refusalError(res.Targets[0])
	})
	u.Flow = flow
	return uid, id, err
}
