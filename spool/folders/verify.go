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

// Verify tells of rows that do not decode, and compares the folders that are sorted with the mail of their
// accounts, which it counts. The error is the disk's.
func (r Reader) Verify(fault func(text string)) (accounts int64, err error) {
	v := verifier{r, fault}
	err = errors.Join(decodes[era](v, eraKey), decodes[Box](v, boxPrefix), decodes[Folder](v, folderPrefix), decodes[Entry](v, entryPrefix),
		decodes[[]place](v, placePrefix), decodes[progress](v, progressPrefix), decodes[Loan](v, loanPrefix))
	if err != nil {
		return 0, err
	}
	for k, value := range r.R.Scan([]byte(progressPrefix), kv.PrefixEnd([]byte(progressPrefix)), &err) {
		var p progress
		if decode(k, value, &p) != nil || p.Step < sorted {
			continue
		}
		accounts++
		login := mail.Login(bytes.TrimSuffix(k[len(progressPrefix):], []byte{0}))
		for _, verr := range []error{v.folders(login), v.mail(spool.MailboxQueue(login)), v.mail(spool.AccountQueue(login))} {
			if verr != nil && !undecodable(verr) { // of such a row it was told
				return accounts, verr
			}
		}
	}
	return accounts, err
}

type verifier struct {
	Reader
	fault func(string)
}

// decodes looks at the rows of a prefix.
func decodes[Row any](v verifier, prefix string) (err error) {
	for k, value := range v.R.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
		if derr := decode(k, value, new(Row)); derr != nil {
			v.fault(derr.Error())
		}
	}
	return err
}

// folders looks for the mail of each entry.
func (v verifier) folders(login mail.Login) error {
	all, err := v.Folders(login)
	for i := 0; err == nil && i < len(all); i++ {
		f, counted := all[i], all[i]
		for e := range v.Entries(login, f.ID, Span{1, LastUID}, &err) {
			if err := v.entry(login, &f, &e); err != nil && !undecodable(err) {
				return err
			}
		}
		if err != nil {
			return err
		}
		var last UID
		if last, err = counted.recount(v.R, login); err == nil && (counted.Messages != f.Messages || counted.Unseen != f.Unseen || last >= f.Next) {
			v.fault(fmt.Sprintf("folder %q of account %s records %d messages, %d unseen, next UID %d, but contains %d messages, %d unseen, highest UID %d",
				f.Name, login, f.Messages, f.Unseen, f.Next, counted.Messages, counted.Unseen, last))
		}
	}
	return err
}

func (v verifier) entry(login mail.Login, f *Folder, e *Entry) error {
	it := e.Copy(f.ID).Item(login)
	msg, _, err := spool.Reader{R: v.R}.Message(it.Queue, it.ID)
	if err != nil {
		return err
	}
	var all []place
	if _, err = read(v.R, placeKey(it), &all); err == nil && !(slices.Contains(msg.Offered(), e.To) && slices.Contains(all, place{To: e.To, Folder: f.ID, UID: e.UID})) {
		v.fault(fmt.Sprintf("UID %d in folder %q of account %s is orphaned: message %s for %s is missing or does not refer to it", e.UID, f.Name, login, e.ID, e.To))
	}
	return err
}

// mail looks for the entries of each message.
func (v verifier) mail(q spool.QueueName) (err error) {
	for msg := range (spool.Reader{R: v.R}).Messages(q, 0, &err) {
		if err := v.message(&msg); err != nil && !undecodable(err) {
			return err
		}
	}
	return err
}

func (v verifier) message(msg *spool.Message) (err error) {
	var all []place
	if _, err := read(v.R, placeKey(spool.Item{Queue: msg.Queue, ID: msg.ID}), &all); err != nil {
		return err
	}
	for _, to := range msg.Offered() {
		var e Entry
		if i := slices.IndexFunc(all, func(p place) bool { return p.To == to }); i >= 0 {
			if e, _, err = v.Entry(msg.Queue.Login(), all[i].Folder, all[i].UID); err != nil {
				return err
			}
		}
		if e.ID != msg.ID || e.To != to {
			v.fault(fmt.Sprintf("message %s for %s in queue %s is in no folder", msg.ID, to, msg.Queue))
		}
	}
	return nil
}
