package partial

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/srs"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// maxBatchCopies limits the recipients in one command, except in its last message. It keeps the command far below
// machine.MaxCommandBytes.
const maxBatchCopies = 100

// uploader stores missing mail. It proposes one batch at a time, so that the new UIDs have the order of the old ones.
type uploader struct {
	*job
	bodies  backupBodies
	folders map[*folders.Folder]folders.Folder // see job.restoreFolders

	batch    [][]*mailCopy
	command  machine.RestoreMail
	data     []byte
	copies   int
	progress Progress
}

// run restores messages, each of which is given as its missing copies.
func (u *uploader) run(ctx context.Context, messages [][]*mailCopy) error {
	messages, err := u.withinQuota(messages)
	if err != nil {
		return err
	}
	u.progress = Progress{Phase: "restoring", TotalMessages: len(messages)}
	for _, copies := range messages {
		if u.progress.TotalBytes += copies[0].msg.Size; u.DryRun {
			u.count(u.restored(copies))
		}
	}
	if u.DryRun {
		return nil
	}
	err = readInOrder(ctx, messages, u.readSmall, func(copies []*mailCopy, body []byte, err error) error {
		if err == nil {
			return u.add(ctx, copies, body)
		}
		return u.skipDamaged(copies, err)
	})
	if err != nil {
		return err
	}
	return u.flush(ctx)
}

// withinQuota returns the messages that fit in the quota, and reports the others. That saves reading them. The
// command checks the quota again.
func (u *uploader) withinQuota(messages [][]*mailCopy) ([][]*mailCopy, error) {
	usage, err := quota.Get(u.cluster.Spool().R, u.Login)
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	free := u.cluster.Settings().Limits.QuotaOf(u.live.account) - usage.Bytes
	return slices.DeleteFunc(messages, func(copies []*mailCopy) bool {
		switch msg := copies[0].msg; {
		case !msg.Queue.IsFetchable():
		case msg.Size > free:
			u.skipOverQuota(copies)
			return true
		default:
			free -= msg.Size
		}
		return false
	}), nil
}

func skipped(copies []*mailCopy, reason string) Skipped {
	c := copies[0]
	return Skipped{ID: c.msg.ID, Queue: c.msg.Queue, Folder: c.folder.Name, Size: c.msg.Size, Reason: reason}
}

func (u *uploader) skipOverQuota(copies []*mailCopy) {
	u.result.skip(&u.result.OverQuota, skipped(copies, "it does not fit in the quota"))
}

// skipDamaged reports a message whose body is unreadable. It returns any other read error.
func (u *uploader) skipDamaged(copies []*mailCopy, err error) error {
	if !isUnreadable(err) {
		return err
	}
	u.result.skip(&u.result.Damaged, skipped(copies, err.Error()))
	u.advance(copies)
	return nil
}

// readSmall returns a body that can accompany its command, and nil for a larger one.
func (u *uploader) readSmall(ctx context.Context, copies []*mailCopy) ([]byte, error) {
	r, err := u.bodies.open(ctx, copies[0])
	if err != nil || copies[0].bodySize > spool.ChunkBytes {
		return nil, err
	}
	body := make([]byte, copies[0].bodySize)
	_, err = io.ReadFull(r, body)
	return body, err
}

// add adds a message to the batch.
func (u *uploader) add(ctx context.Context, copies []*mailCopy, body []byte) error {
	if u.checkSpace != nil {
		if err := u.checkSpace(); err != nil {
			return fmt.Errorf("%w; free some space, and repeat the restore", err)
		}
	}
	if len(u.data)+len(body) > spool.ChunkBytes {
		if err := u.flush(ctx); err != nil {
			return err
		}
	}
	m := u.restored(copies)
	if c := copies[0]; c.bodySize > spool.ChunkBytes {
		r, err := u.bodies.open(ctx, c)
		if err != nil {
			return u.skipDamaged(copies, err)
		}
		source := &errorRecorder{r: r}
		if m.Staged, err = u.cluster.StageBody(ctx, c.bodySize, source); source.err != nil { // the staged chunks expire
			return u.skipDamaged(copies, source.err)
		} else if err != nil {
			return err
		}
	}
	u.batch, u.command.Messages = append(u.batch, copies), append(u.command.Messages, m)
	u.data, u.copies = append(u.data, body...), u.copies+len(copies)
	if m.Staged != 0 || len(u.batch) == spool.MaxRestoreBatch || u.copies >= maxBatchCopies {
		return u.flush(ctx)
	}
	return nil
}

// errorRecorder records the error of a reader, to distinguish it from the errors of the reader's consumer.
type errorRecorder struct {
	r   io.Reader
	err error
}

// Read implements io.Reader.
func (e *errorRecorder) Read(p []byte) (int, error) {
	n, err := e.r.Read(p)
	if err != io.EOF {
		e.err = err
	}
	return n, err
}

// restored returns the message that consists of the given copies.
func (u *uploader) restored(copies []*mailCopy) spool.RestoredMessage {
	msg := copies[0].msg
	m := spool.RestoredMessage{Queue: msg.Queue, ID: msg.ID, Message: *msg}
	if m.Message.To = nil; msg.Queue.IsQuarantine() {
		m.Retention = msg.Expires.Sub(u.backupTime)
	}
	if h := msg.Hold; h != nil { // the restore replaces the hold, so no rule releases it
		m.Message.Hold = &spool.Hold{By: h.By, Reason: h.Reason, At: h.At, Until: h.Until, Virus: h.Virus}
	}
	m.Message.Authenticated = false // the sender's address may have changed hands
	m.Message.Spam = nil            // the restore holds the message for an operator
	noDSN := u.isSenderReassigned(msg)
	for _, c := range copies {
		to := msg.To[slices.IndexFunc(msg.To, func(r spool.Recipient) bool { return r.Address == c.to })]
		to.Deferral = spool.Deferral{}
		to.LastFault = fault.None
		if to.LastReply = (mail.Reply{}); noDSN {
			to.Notify = mail.NotifyNever
		}
		m.Message.To = append(m.Message.To, to)
		if f := u.folders[c.folder]; msg.Queue.IsMailbox() || c.entry.Date != 0 {
			m.Placements = append(m.Placements, spool.Placement{To: c.to, Date: c.date(), Flags: uint8(c.entry.FlagSet.Flags), Keywords: c.entry.FlagSet.Keywords,
				Folder: f.Name, FolderID: uint32(f.ID), UIDValidity: f.UIDValidity, AutoFiled: c.entry.AutoFiled})
		}
	}
	return m
}

// isSenderReassigned reports whether a DSN could go to the mailbox of another account that got its login after
// msg arrived. Package bounce discards such a DSN, but cannot detect it once the message has a new arrival time.
func (u *uploader) isSenderReassigned(msg *spool.Message) bool {
	from, err := u.originalSender(msg.From)
	if err != nil {
		return true
	}
	dest, err := u.cluster.Directory().Lookup(from)
	return err != nil || dest.Kind == directory.Mailbox && dest.Holder().Login != u.Login && dest.Holder().LocalAfter(msg.Arrived)
}

// originalSender reverses the cluster's own SRS addresses, as the routing of a DSN does.
func (u *uploader) originalSender(from mail.Address) (mail.Address, error) {
	if !srs.IsAddress(from) {
		return from, nil
	}
	switch origin, err := (relay.Reader{R: u.cluster.Spool().R}).ReverseSRS(from, u.cluster.Now()); {
	case err == nil:
		return u.originalSender(origin)
	case errors.Is(err, srs.ErrNotSRS), errors.Is(err, srs.ErrForged), errors.Is(err, srs.ErrExpired):
		return from, nil
	default:
		return "", err
	}
}

// flush proposes the batch.
func (u *uploader) flush(ctx context.Context) error {
	if len(u.batch) == 0 {
		return nil
	}
	u.command.Token, u.command.Backup = u.token, u.backup.backup
	ids, err := u.cluster.RestoreMail(ctx, u.command, u.data)
	if err != nil {
		return err
	}
	for i, copies := range u.batch {
		if ids[i] == 0 {
			u.skipOverQuota(copies)
		} else {
			u.count(u.command.Messages[i])
		}
		u.advance(copies)
	}
	u.batch, u.command.Messages, u.data, u.copies = nil, nil, u.data[:0], 0
	return nil
}

func (u *uploader) count(m spool.RestoredMessage) {
	if m.Queue.IsOutbound() {
		u.outbound++
	}
	switch {
	case m.Queue.IsQuarantine():
		u.result.Quarantined.add(m.Message.Size)
	case m.IsHeld():
		u.result.Held.add(m.Message.Size)
	default:
		u.result.Mailbox.add(m.Message.Size)
	}
}

func (u *uploader) advance(copies []*mailCopy) {
	u.progress.Messages++
	u.progress.Bytes += copies[0].msg.Size
	u.Progress(u.progress)
}
