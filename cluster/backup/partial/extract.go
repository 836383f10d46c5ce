package partial

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/schema"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// selection is the part of an account that a request is for.
type selection struct {
	login    mail.Login
	folder   string
	messages []mail.ID
}

func (s selection) isWholeAccount() bool { return s.folder == "" && len(s.messages) == 0 }

// extract is one account in a backup.
type extract struct {
	*inventory
	selection
	backup string // its ID

	records         records
	selectedFolders map[*folders.Folder]bool
	undecodable     []spool.Item // messages whose record is damaged
}

var errEndOfMessages = errors.New("end of the messages")

// readExtract reads the records of one account from a backup. If details is false, it marks no mail as selected,
// which saves memory.
func readExtract(ctx context.Context, b *repository.Reader, s selection, details bool, budget *memoryBudget) (*extract, error) {
	e := &extract{selection: s, backup: b.Backup.ID}
	isWanted, wantedIDs := recordFilter(s.login), map[mail.ID]bool{}
	for _, id := range s.messages {
		wantedIDs[id] = true
	}
	isSelected := func(c *mailCopy) bool { return details && (e.selectedFolders[c.folder] || wantedIDs[c.msg.ID]) }
	err := b.Records(ctx, func(key, value []byte) error {
		if string(key) < spool.MessageRecords.Prefix { // all other restored kinds sort before the messages
			if !isWanted(key, value) {
				return nil
			}
			e.records.add(key, value)
			return budget.use(len(key) + len(value) + recordOverhead)
		}
		if err := e.open(budget); err != nil {
			return err
		}
		return e.addMessage(key, value, isSelected)
	})
	if err != nil && !errors.Is(err, errEndOfMessages) {
		return nil, err
	}
	if err := e.open(budget); err != nil {
		return nil, err
	}
	return e, e.checkFound()
}

// recordFilter returns a function that reports whether a record other than a message is needed for an account. A
// restored kind without an owner field must name the login in its value, and its reader must check the owner.
func recordFilter(login mail.Login) func(key, value []byte) bool {
	var byKey []kv.Range
	var byValue record.Kinds
	for _, k := range schema.Kinds {
		if k.Restore != record.Restored {
			continue
		}
		keys := schema.AccountKeys(k, login)
		if byKey = append(byKey, keys...); keys == nil {
			byValue = append(byValue, k)
		}
	}
	name := []byte(login)
	mailboxStates := map[string]bool{} // the keys of the restore states of its user mailboxes, which follow the accounts
	return func(key, value []byte) bool {
		if directory.AccountRecords.Matches(key) && bytes.Contains(value, name) { // forwards depend on the user mailboxes
			var m directory.Account
			if kv.Decode(value, &m) == nil && m.Owner == login {
				mailboxStates[directory.RestoreStateRecords.Prefix+string(m.Login)] = true
				return true
			}
		}
		if byValue.Find(key) != nil {
			return bytes.Contains(value, name)
		}
		return machine.AppliedRecord.Matches(key) || mailboxStates[string(key)] ||
			bytes.Contains(key, name) && slices.ContainsFunc(byKey, func(r kv.Range) bool { return r.Contains(key) })
	}
}

// open reads the account and its folders, once all records other than messages are there.
func (e *extract) open(budget *memoryBudget) error {
	if e.inventory != nil {
		return nil
	}
	account, err := directory.Reader{R: e.records}.StoredAccount(e.login)
	if err != nil {
		return err
	}
	if account == nil {
		return mail.Failf(mail.NotFound, `backup %s has no account %s; check the login, or choose an earlier backup from "bsmtpd backup list"`, e.backup, e.login)
	}
	if e.inventory, err = newInventory(e.records, account, budget); err != nil {
		return err
	}
	e.selectedFolders = map[*folders.Folder]bool{}
	if len(e.messages) > 0 {
		return nil
	}
	exact := func(a, b string) bool { return a == b }
	for _, equal := range []func(a, b string) bool{exact, strings.EqualFold} {
		for _, f := range e.folders {
			if e.folder == "" || isWithin(f.Name, strings.Trim(e.folder, "/"), equal) {
				e.selectedFolders[f] = true
			}
		}
		if len(e.selectedFolders) > 0 {
			return nil
		}
	}
	return mail.Failf(mail.NotFound, "account %s has no folder %q in backup %s; to see its folders, run: bsmtpd backup list %[3]s --account %[1]s", e.login, e.folder, e.backup)
}

// isWithin reports whether name is the folder parent or one of its subfolders.
func isWithin(name, parent string, equal func(a, b string) bool) bool {
	for !equal(name, parent) {
		i := strings.LastIndexByte(name, folders.Separator)
		if i < 0 {
			return false
		}
		name = name[:i]
	}
	return true
}

// addMessage adds the message in a record, if it is the account's.
func (e *extract) addMessage(key, value []byte, isSelected func(*mailCopy) bool) error {
	if !bytes.HasPrefix(key, []byte(spool.MessageRecords.Prefix)) {
		return errEndOfMessages
	}
	if name := []byte(e.login); !bytes.Contains(key, name) && !bytes.Contains(value, name) { // avoids decoding most records
		return nil
	}
	msg, err := spool.DecodeMessageRecord(key, value)
	switch {
	case !msg.BelongsTo(e.login):
		return nil
	case err != nil:
		e.undecodable = append(e.undecodable, spool.Item{Queue: msg.Queue, ID: msg.ID})
		return e.budget.use(recordOverhead)
	case msg.Queue.IsOutbound() && e.account.LocalAfter(msg.Arrived): // sent by a former account with this login
		return nil
	}
	return e.add(msg, isSelected)
}

// checkFound returns an error if the account lacks one of the selected messages.
func (e *extract) checkFound() error {
	found := map[mail.ID]bool{}
	for _, c := range e.copies {
		if c.selected && len(e.messages) > 0 {
			found[c.msg.ID] = true
		}
	}
	for _, id := range e.messages {
		if !found[id] {
			return mail.Failf(mail.NotFound, "account %s has no message %s in backup %s; it may have been deleted earlier, or have another ID there; to see its messages, run: bsmtpd backup list %[3]s --account %[1]s --messages", e.login, id, e.backup)
		}
	}
	return nil
}
