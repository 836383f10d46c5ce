package repository

import (
	"context"

	"bsmtpd/cluster/bodies/lostmail"
	"bsmtpd/spool/body"
)

// Message identifies a message whose body is unreadable.
type Message = lostmail.Message

// Loss lists the messages of a backup whose bodies are unreadable.
type Loss struct {
	LostBodies   int       `json:"lost_bodies,omitempty"` // includes those of no message, such as MailMirror copies
	Messages     []Message `json:"messages,omitempty"`
	MoreMessages int       `json:"more_messages,omitempty"` // about how many were not listed
}

// lostBodies collects the IDs of unreadable bodies.
type lostBodies struct {
	ids   map[body.ID]bool // the first lostmail.MaxMessages
	count int
	last  body.ID
}

// add adds a body. The calls must be in ascending order of ID.
func (l *lostBodies) add(id body.ID) {
	if l.count == 0 {
		l.ids = map[body.ID]bool{}
	} else if id == l.last {
		return
	}
	if l.count, l.last = l.count+1, id; len(l.ids) < lostmail.MaxMessages {
		l.ids[id] = true
	}
}

// isExcused reports whether a chunk is missing from a backup that lacks only removed mail. That is not a loss.
func (b *Reader) isExcused(e entry) bool { return e.pack == nil && b.Backup.LostChunks == 0 }

// describeLoss finds the messages that refer to lost bodies.
func (b *Reader) describeLoss(ctx context.Context, lost *lostBodies) (Loss, error) {
	loss := Loss{LostBodies: lost.count, MoreMessages: lost.count - len(lost.ids)}
	if lost.count == 0 {
		return loss, nil
	}
	records := func(put func(key, value []byte) error) error { return b.Records(ctx, put) }
	messages, more, err := lostmail.Find(records, func(id body.ID) bool { return lost.ids[id] })
	loss.Messages, loss.MoreMessages = messages, loss.MoreMessages+more
	return loss, err
}
