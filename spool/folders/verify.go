package folders

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Verify reports undecodable records, and checks the folders of each fully indexed account against its mail. It
// returns the number of those accounts. It returns an error only if reading the disk fails.
func (r Reader) Verify(report func(text string)) (accounts int64, err error) {
	v := verifier{r, report}
	err = errors.Join(checkEncoding[uidEpoch](v, epochKey), checkEncoding[Mailbox](v, mailboxPrefix), checkEncoding[Folder](v, folderPrefix), checkEncoding[Entry](v, entryPrefix),
		checkEncoding[[]entryRef](v, refPrefix), checkEncoding[indexProgress](v, progressPrefix), checkEncoding[Lease](v, leasePrefix),
		checkEncoding[[]ImportSource](v, sourcePrefix), checkEncoding[importedFolder](v, importedFolderPrefix), checkEncoding[Imported](v, importedPrefix))
	if err != nil {
		return 0, err
	}
	for k, value := range r.R.Scan([]byte(progressPrefix), kv.PrefixEnd([]byte(progressPrefix)), &err) {
		var p indexProgress
		if decode(k, value, &p) != nil || p.Phase < phaseDone {
			continue
		}
		accounts++
		login := mail.Login(bytes.TrimSuffix(k[len(progressPrefix):], []byte{0}))
		for _, verr := range []error{v.checkFolders(login), v.checkQueue(spool.MailboxQueue(login)), v.checkQueue(spool.AccountQueue(login))} {
			if verr != nil && !mail.IsUndecodable(verr) { // undecodable records have already been reported
				return accounts, verr
			}
		}
	}
	return accounts, err
}

// verifier holds the state of one call to Reader.Verify.
type verifier struct {
	Reader
	report func(string)
}

// checkEncoding reports each record under prefix that does not decode as a Row.
func checkEncoding[Row any](v verifier, prefix string) (err error) {
	for k, value := range v.R.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
		if derr := decode(k, value, new(Row)); derr != nil {
			v.report(derr.Error())
		}
	}
	return err
}

// checkFolders checks that each of an account's entries has a message, and that the folder counts are correct.
func (v verifier) checkFolders(login mail.Login) error {
	folders, err := v.Folders(login)
	for i := 0; err == nil && i < len(folders); i++ {
		f, counted := folders[i], folders[i]
		for e := range v.Entries(login, f.ID, UIDRange{1, MaxUID}, &err) {
			if err := v.checkEntry(login, &f, &e); err != nil && !mail.IsUndecodable(err) {
				return err
			}
		}
		if err != nil {
			return err
		}
		var last UID
		if last, err = counted.recount(v.R, login); err == nil && (counted.Messages != f.Messages || counted.Unseen != f.Unseen || last >= f.UIDNext) {
			v.report(fmt.Sprintf("folder %q of account %s records %d messages, %d unseen, next UID %d, but contains %d messages, %d unseen, highest UID %d",
				f.Name, login, f.Messages, f.Unseen, f.UIDNext, counted.Messages, counted.Unseen, last))
		}
	}
	return err
}

func (v verifier) checkEntry(login mail.Login, f *Folder, e *Entry) error {
	it := e.Copy(f.ID).Item(login)
	msg, _, err := spool.Reader{R: v.R}.Message(it.Queue, it.ID)
	if err != nil {
		return err
	}
	var refs []entryRef
	if _, err = readRecord(v.R, refKey(it), &refs); err == nil && !(slices.Contains(msg.VisibleRecipients(), e.To) && slices.Contains(refs, entryRef{To: e.To, Folder: f.ID, UID: e.UID})) {
		v.report(fmt.Sprintf("UID %d in folder %q of account %s is orphaned: message %s for %s is missing or does not refer to it", e.UID, f.Name, login, e.ID, e.To))
	}
	return err
}

// checkQueue checks that each visible recipient of each message in q has an entry.
func (v verifier) checkQueue(q spool.QueueName) (err error) {
	for msg := range (spool.Reader{R: v.R}).Messages(q, 0, &err) {
		if err := v.checkMessage(&msg); err != nil && !mail.IsUndecodable(err) {
			return err
		}
	}
	return err
}

func (v verifier) checkMessage(msg *spool.Message) (err error) {
	var refs []entryRef
	if _, err := readRecord(v.R, refKey(spool.Item{Queue: msg.Queue, ID: msg.ID}), &refs); err != nil {
		return err
	}
	for _, to := range msg.VisibleRecipients() {
		var e Entry
		if i := slices.IndexFunc(refs, func(ref entryRef) bool { return ref.To == to }); i >= 0 {
			if e, _, err = v.Entry(msg.Queue.Login(), refs[i].Folder, refs[i].UID); err != nil {
				return err
			}
		}
		if e.ID != msg.ID || e.To != to {
			v.report(fmt.Sprintf("message %s for %s in queue %s is in no folder", msg.ID, to, msg.Queue))
		}
	}
	return nil
}
