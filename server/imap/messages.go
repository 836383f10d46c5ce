package imap

import (
	"context"
	"errors"
	"io"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapserver"

	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool/folders"
)

// target is a folder into which mail is to be put.
func (s *session) target(name string) (folders.Folder, error) {
	f, err := s.box.Named(name)
	switch {
	case mail.KindOf(err) == mail.NotFound:
		err = no(imap.ResponseCodeTryCreate, "no such folder")
	case err == nil && f.ID == folders.Waiting:
		err = no(imap.ResponseCodeCannot, "cannot add messages to folder %q, which shows mail queued for your server", f.Name)
	}
	return f, s.refusal(err)
}

// Append asks for the message when it is known that it can be kept.
func (s backend) Append(name string, _ imap.LiteralReader, o *imap.AppendOptions) (*imap.AppendData, error) {
	size := s.announced.left
	if most := s.conn.Desk().Largest(); size > most {
		return nil, no(imap.ResponseCodeTooBig, "message exceeds the size limit of %s", mail.Size(most))
	}
	marks, err := marksOf(o.Flags)
	if err != nil {
		return nil, err
	}
	f, err := s.target(name)
	if err != nil {
		return nil, err
	}
	var date mail.Time
	if !o.Time.IsZero() {
		date = mail.At(o.Time)
	}
	text := &upload{wire: s.wire}
	uid, err := s.box.Append(s.ctx, f.ID, text, size, date, marks)
	switch {
	case text.err == errMore:
		return nil, bad("%v", errMore)
	case text.err != nil && text.err != io.EOF:
		s.lost(text.err)
	}
	return &imap.AppendData{UID: imap.UID(uid), UIDValidity: f.UIDValidity}, s.refusal(err)
}

var errMore = errors.New("unexpected data after the APPEND message")

// upload reads the message of an APPEND. It gives the last bytes only if the command ends there: nothing
// is kept of one that is refused.
type upload struct {
	*wire
	err error
}

func (u *upload) Read(p []byte) (n int, err error) {
	if u.err != nil {
		return 0, u.err
	}
	if n, u.err = (literalReader{u.wire}).Read(p); u.err == nil && u.announced.left == 0 {
		var rest string
		switch rest, u.err = u.commandLine(); {
		case u.err != nil:
		case rest != "" || u.announced != nil:
			u.err = errMore
		default:
			u.err = io.EOF
			return n, nil
		}
	}
	if u.err != nil {
		return 0, u.err
	}
	return n, nil
}

// Expunge is also a part of CLOSE, which tells nothing.
func (s backend) Expunge(_ *imapserver.ExpungeWriter, set *imap.UIDSet) (err error) {
	v := s.view
	if v.readOnly {
		return errReadOnly()
	}
	var marked []folders.UID
	if set == nil { // also those of which he has not heard yet
		for e := range s.box.Entries(v.folder, folders.UIDRange{From: 1, To: folders.MaxUID}, &err) {
			if e.FlagSet.Flags&folders.Deleted != 0 {
				marked = append(marked, e.UID)
			}
		}
	} else {
		runs, _ := v.runs(*set)
		for _, e := range s.entries(runs, &err) {
			if e != nil && e.FlagSet.Flags&folders.Deleted != 0 {
				marked = append(marked, e.UID)
			}
		}
	}
	if err == nil {
		_, err = s.box.Delete(s.ctx, v.folder, marked, true)
	}
	return s.refusal(err)
}

func (s backend) Copy(set imap.NumSet, name string) (*imap.CopyData, error) {
	return s.transfer(set, name, (*mailbox.Box).Copy)
}

// Move tells the new numbers before the old ones go, also of a part (RFC 6851 section 4.3).
func (s backend) Move(w *imapserver.MoveWriter, set imap.NumSet, name string) error {
	if s.view.readOnly {
		return errReadOnly()
	}
	data, err := s.transfer(set, name, (*mailbox.Box).Move)
	if data != nil {
		w.WriteCopyData(data)
		s.update(true)
	}
	return err
}

// transfer copies or moves. Its data is nil if no message was.
func (s *session) transfer(set imap.NumSet, name string, do transferFunc) (*imap.CopyData, error) {
	runs, err := s.view.named(set)
	if err != nil {
		return nil, err
	}
	to, err := s.target(name)
	if err != nil {
		return nil, err
	}
	var uids []folders.UID
	missed := false
	for _, e := range s.entries(runs, &err) {
		if missed = missed || e == nil; e != nil {
			uids = append(uids, e.UID)
		}
	}
	if err := s.unlessMissed(err, missed, set); err != nil {
		s.update(true) // RFC 2180 section 4.4.1
		return nil, err
	}
	done, err := do(s.box, s.ctx, s.view.folder, uids, to.ID)
	if len(done.UIDs) == 0 {
		return nil, s.refusal(err)
	}
	return &imap.CopyData{UIDValidity: to.UIDValidity, SourceUIDs: setOf(done.UIDs), DestUIDs: setOf(done.As)}, s.refusal(err)
}

type transferFunc func(b *mailbox.Box, ctx context.Context, from folders.FolderID, uids []folders.UID, to folders.FolderID) (folders.EditResult, error)

func setOf(uids []folders.UID) (set imap.UIDSet) {
	for _, uid := range uids {
		set.AddNum(imap.UID(uid))
	}
	return set
}
