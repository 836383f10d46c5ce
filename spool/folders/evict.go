package folders

import (
	"iter"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxJunkScan limits the messages that one search for spam examines, and thus those that one message can evict.
const maxJunkScan = 5000

// OldestJunk returns the fewest of an account's oldest spam messages that have at least the given size in total, or nil
// if there are too few. Spam is mail that the filter has filed in Junk, and that is neither on hold nor has been moved.
func (r Reader) OldestJunk(login mail.Login, bytes int64) (junk []spool.Message, err error) {
	isListed := map[mail.ID]bool{} // a message has an entry for each recipient
	for msg := range r.junkCandidates(login, &err) {
		isJunk, err := r.isAutoFiled(&msg)
		if err := mail.IgnoreUndecodable(err); err != nil {
			return nil, err
		}
		if !isJunk || isListed[msg.ID] {
			continue
		}
		isListed[msg.ID] = true
		junk = append(junk, msg)
		if bytes -= msg.Size; bytes <= 0 {
			return junk, nil
		}
	}
	return nil, mail.IgnoreUndecodable(err)
}

// junkCandidates yields the messages that may be spam, oldest first. It reads the Junk folder, or the whole mailbox if
// that is not indexed. Such a mailbox is small; see spool.EffectMailboxGrowth.
func (r Reader) junkCandidates(login mail.Login, err *error) iter.Seq[spool.Message] {
	messages, mailbox := spool.Reader{R: r.R}, spool.MailboxQueue(login)
	return func(yield func(spool.Message) bool) {
		var progress indexProgress
		if progress, *err = readProgress(r.R, login); *err != nil {
			return
		}
		scanned := 0
		if progress.Phase < phaseDone {
			for msg := range messages.Messages(mailbox, 0, err) {
				if scanned++; scanned > maxJunkScan || msg.IsJunk() && !yield(msg) {
					return
				}
			}
			return
		}
		var all []Folder
		all, *err = r.Folders(login)
		folder := ResolveJunk(all)
		if *err != nil || folder == nil {
			return
		}
		for e := range r.Entries(login, folder.ID, UIDRange{1, MaxUID}, err) {
			if scanned++; scanned > maxJunkScan {
				return
			}
			if !e.AutoFiled {
				continue
			}
			msg, exists, readErr := messages.Message(mailbox, e.ID)
			if *err = mail.IgnoreUndecodable(readErr); *err != nil {
				return
			}
			if exists && !yield(msg) {
				return
			}
		}
	}
}

// isAutoFiled reports whether all copies of a message are in Junk because the filter has put them there.
func (r Reader) isAutoFiled(msg *spool.Message) (bool, error) {
	var refs []entryRef
	if _, err := readRecord(r.R, refKey(spool.Item{Queue: msg.Queue, ID: msg.ID}), &refs); err != nil || msg.Hold != nil {
		return false, err
	}
	for _, ref := range refs {
		e, _, err := r.Entry(msg.Queue.Login(), ref.Folder, ref.UID)
		if err != nil || !e.AutoFiled {
			return false, err
		}
	}
	return len(refs) > 0 || msg.IsJunk(), nil
}

// EvictJunk deletes the messages that OldestJunk returns, as if the customer had deleted them. For keepLimit, see
// spool.RemoveOptions.MaxTrashBytes.
func EvictJunk(tx *spool.Txn, login mail.Login, bytes, keepLimit int64) error {
	junk, err := Reader{R: tx.Tx}.OldestJunk(login, bytes)
	if err != nil {
		return err
	}
	removal := spool.RemoveOptions{Kind: spool.DispositionDeleted, By: spool.ByQuota, MaxTrashBytes: keepLimit,
		Reason: "from folder Junk, to make room for wanted mail", FromFolder: string(Junk)}
	for _, msg := range junk {
		if _, err := tx.RemoveCopies(spool.Item{Queue: msg.Queue, ID: msg.ID}, msg.VisibleRecipients(), removal); err != nil {
			return err
		}
	}
	return nil
}
