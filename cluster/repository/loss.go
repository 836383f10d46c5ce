package repository

import (
	"context"
	"errors"
	"fmt"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
)

// maxLostMessages limits the messages that are named for one backup.
const maxLostMessages = 100_000

// Message identifies a message whose body is unreadable.
type Message struct {
	ID      mail.ID    `json:"id"`
	Account mail.Login `json:"account,omitempty"` // empty for outbound mail
	Queue   string     `json:"queue"`
	Folder  string     `json:"folder,omitempty"`  // one of its folders, if the account uses folders
	Removed bool       `json:"removed,omitempty"` // it was in the trash, or was kept only for a pending DSN
}

// String describes the message in one line.
func (m Message) String() string {
	s := fmt.Sprintf("message %s in queue %s", m.ID, m.Queue)
	if m.Folder != "" {
		s += fmt.Sprintf(", folder %q", m.Folder)
	}
	if m.Removed {
		s += " (already removed)"
	}
	return s
}

// Loss lists the messages of a backup whose bodies are unreadable.
type Loss struct {
	LostBodies   int       `json:"lost_bodies,omitempty"` // includes those of no message, such as MailMirror copies
	Messages     []Message `json:"messages,omitempty"`
	MoreMessages int       `json:"more_messages,omitempty"` // about how many were not listed
}

// lostBodies collects the IDs of unreadable bodies.
type lostBodies struct {
	ids   map[body.ID]bool // the first maxLostMessages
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
	if l.count, l.last = l.count+1, id; len(l.ids) < maxLostMessages {
		l.ids[id] = true
	}
}

// describeLoss finds the messages that refer to lost bodies.
func (b *Reader) describeLoss(ctx context.Context, lost *lostBodies) (Loss, error) {
	loss := Loss{LostBodies: lost.count, MoreMessages: lost.count - len(lost.ids)}
	if lost.count == 0 {
		return loss, nil
	}
	err := b.Records(ctx, func(key, value []byte) error {
		use, ok := spool.DecodeBodyUse(key, value)
		switch {
		case !ok || !lost.ids[use.Body]:
		case len(loss.Messages) == maxLostMessages:
			loss.MoreMessages++
		default:
			loss.Messages = append(loss.Messages, Message{ID: use.ID, Account: use.Queue.Login(), Queue: string(use.Queue), Removed: use.Removed})
		}
		return nil
	})
	if err != nil {
		return loss, err
	}
	return loss, b.findFolders(ctx, loss.Messages)
}

// findFolders sets the folder of each message that has one.
func (b *Reader) findFolders(ctx context.Context, messages []Message) error {
	finder := folders.NewFinder()
	for _, m := range messages {
		finder.Want(m.Account, m.ID)
	}
	done := errors.New("past the folder records")
	err := b.Records(ctx, func(key, value []byte) error {
		if !finder.Add(key, value) {
			return done
		}
		return nil
	})
	if err != nil && !errors.Is(err, done) {
		return err
	}
	for i, m := range messages {
		if !m.Removed && spool.QueueName(m.Queue).IsFetchable() {
			messages[i].Folder = finder.Folder(m.Account, m.ID)
		}
	}
	return nil
}
