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

// targetFolder returns the destination folder of an APPEND, COPY or MOVE.
func (s *session) targetFolder(name string) (folders.Folder, error) {
	f, err := s.mailbox.FolderByName(name)
	switch {
	case mail.KindOf(err) == mail.NotFound:
		err = no(imap.ResponseCodeTryCreate, "no such folder")
	case err == nil && f.ID == folders.Waiting:
		err = no(imap.ResponseCodeCannot, "cannot add messages to folder %q, which shows mail queued for your server", f.Name)
	}
	return f, s.toIMAPError(err)
}

// Append implements APPEND. It requests the message from the client only after checking that it can be stored.
func (s backend) Append(name string, _ imap.LiteralReader, o *imap.AppendOptions) (*imap.AppendData, error) {
	size := s.pendingLiteral.remaining
	if limit := s.conn.Service().MaxMessageBytes(); size > limit {
		return nil, no(imap.ResponseCodeTooBig, "message exceeds the size limit of %s", mail.Size(limit))
	}
	flagSet, err := parseFlags(o.Flags)
	if err != nil {
		return nil, err
	}
	f, err := s.targetFolder(name)
	if err != nil {
		return nil, err
	}
	var date mail.Time
	if !o.Time.IsZero() {
		date = mail.At(o.Time)
	}
	data := &appendReader{transport: s.transport}
	uid, err := s.mailbox.Append(s.ctx, f.ID, data, size, date, flagSet)
	switch {
	case data.err == errTrailingData:
		return nil, bad("%v", errTrailingData)
	case data.err != nil && data.err != io.EOF:
		s.handleReadError(data.err)
	}
	return &imap.AppendData{UID: imap.UID(uid), UIDValidity: f.UIDValidity}, s.toIMAPError(err)
}

var errTrailingData = errors.New("unexpected data after the APPEND message")

// appendReader reads the message of an APPEND. It returns the final bytes only if the command ends after the
// literal, so a rejected command stores nothing.
type appendReader struct {
	*transport
	err error
}

func (r *appendReader) Read(p []byte) (n int, err error) {
	if r.err != nil {
		return 0, r.err
	}
	if n, r.err = (literalReader{r.transport}).Read(p); r.err == nil && r.pendingLiteral.remaining == 0 {
		var rest string
		switch rest, r.err = r.readCommandLine(); {
		case r.err != nil:
		case rest != "" || r.pendingLiteral != nil:
			r.err = errTrailingData
		default:
			r.err = io.EOF
			return n, nil
		}
	}
	if r.err != nil {
		return 0, r.err
	}
	return n, nil
}

// Expunge implements EXPUNGE and UID EXPUNGE. It sends no responses itself, because it is also called for CLOSE,
// which is silent.
func (s backend) Expunge(_ *imapserver.ExpungeWriter, set *imap.UIDSet) (err error) {
	v := s.view
	if v.readOnly {
		return errReadOnly()
	}
	var deleted []folders.UID
	if set == nil { // include messages not yet announced to the client
		for e := range s.mailbox.Entries(v.folder, folders.UIDRange{From: 1, To: folders.MaxUID}, &err) {
			if e.FlagSet.Flags&folders.Deleted != 0 {
				deleted = append(deleted, e.UID)
			}
		}
	} else {
		ranges, _ := v.ranges(*set)
		for _, e := range s.entries(ranges, &err) {
			if e != nil && e.FlagSet.Flags&folders.Deleted != 0 {
				deleted = append(deleted, e.UID)
			}
		}
	}
	if err == nil {
		_, err = s.mailbox.Delete(s.ctx, v.ref(), deleted, true)
	}
	return s.toIMAPError(err)
}

func (s backend) Copy(set imap.NumSet, name string) (*imap.CopyData, error) {
	return s.transfer(set, name, (*mailbox.Mailbox).Copy)
}

// Move implements MOVE. It sends COPYUID before the EXPUNGE responses, even if only some messages were moved (RFC
// 6851 section 4.3).
func (s backend) Move(w *imapserver.MoveWriter, set imap.NumSet, name string) error {
	if s.view.readOnly {
		return errReadOnly()
	}
	data, err := s.transfer(set, name, (*mailbox.Mailbox).Move)
	if data != nil {
		w.WriteCopyData(data)
		s.sendUpdates(true)
	}
	return err
}

// transfer copies or moves messages with op. The CopyData is nil if no message was transferred.
func (s *session) transfer(set imap.NumSet, name string, op transferFunc) (*imap.CopyData, error) {
	ranges, err := s.view.resolve(set)
	if err != nil {
		return nil, err
	}
	to, err := s.targetFolder(name)
	if err != nil {
		return nil, err
	}
	var uids []folders.UID
	missing := false
	for _, e := range s.entries(ranges, &err) {
		if missing = missing || e == nil; e != nil {
			uids = append(uids, e.UID)
		}
	}
	if err := s.checkExpunged(err, missing, set); err != nil {
		s.sendUpdates(true) // RFC 2180 section 4.4.1
		return nil, err
	}
	result, err := op(s.mailbox, s.ctx, s.view.ref(), uids, to.Ref())
	if len(result.UIDs) == 0 {
		return nil, s.toIMAPError(err)
	}
	return &imap.CopyData{UIDValidity: to.UIDValidity, SourceUIDs: toUIDSet(result.UIDs), DestUIDs: toUIDSet(result.DestUIDs)}, s.toIMAPError(err)
}

// transferFunc is the signature of Mailbox.Copy and Mailbox.Move.
type transferFunc func(b *mailbox.Mailbox, ctx context.Context, from folders.Ref, uids []folders.UID, to folders.Ref) (folders.EditResult, error)

func toUIDSet(uids []folders.UID) (set imap.UIDSet) {
	for _, uid := range uids {
		set.AddNum(imap.UID(uid))
	}
	return set
}
