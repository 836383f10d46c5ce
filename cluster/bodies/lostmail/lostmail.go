// Package lostmail names the messages whose bodies are unreadable, in a backup or in a node's state.
package lostmail

import (
	"errors"
	"fmt"
	"slices"

	"bsmtpd/account/move"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
)

// MaxMessages limits the messages that Find returns.
const MaxMessages = 100_000

// Message identifies a message whose body is unreadable.
type Message struct {
	ID      mail.ID    `json:"id"`
	Account mail.Login `json:"account,omitempty"` // empty for outbound mail
	Queue   string     `json:"queue"`
	Folder  string     `json:"folder,omitempty"`  // one of its folders, if the account uses folders
	Removed bool       `json:"removed,omitempty"` // it was in the trash, or was kept only for a pending DSN
	Body    body.ID    `json:"-"`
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

// Records calls put for the records of a state in key order, and stops at its first error. It may omit the records
// of bodies.
type Records func(put func(key, value []byte) error) error

// RecordsOf returns the Records of a state store.
func RecordsOf(state kv.Reader) Records {
	remote := body.RemoteKeys()
	firstChunk, afterChunks := body.ChunkKeyRange()
	return func(put func(key, value []byte) error) (err error) {
		for _, keys := range []kv.Range{{From: []byte{0}, To: remote.From}, {From: remote.To, To: firstChunk}, {From: afterChunks, To: []byte{0xff}}} {
			for key, value := range state.Scan(keys.From, keys.To, &err) {
				if err := put(key, value); err != nil {
					return err
				}
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// Find returns the messages whose bodies are lost, and the number of those beyond MaxMessages.
func Find(records Records, isLost func(body.ID) bool) (messages []Message, more int, err error) {
	listed := map[spool.BodyUse]bool{} // a bounced message has a record in the trash and one for each pending DSN
	err = records(func(key, value []byte) error {
		use, ok := spool.DecodeBodyUse(key, value)
		switch {
		case !ok || !isLost(use.Body) || listed[use]:
		case len(messages) == MaxMessages:
			more++
		default:
			listed[use] = true
			messages = append(messages, Message{ID: use.ID, Account: use.Queue.Login(), Queue: string(use.Queue), Removed: use.Removed, Body: use.Body})
		}
		return nil
	})
	if err == nil {
		err = findFolders(records, messages)
	}
	return messages, more, err
}

// EachUse calls visit for each message that has one of the bodies, including removed ones. It sorts bodies. MailMirror
// copies and the bodies that an incoming move holds have no message. The source's copy of mail that has moved to
// another cluster counts as removed.
func EachUse(state kv.Reader, bodies []body.ID, visit func(spool.BodyUse)) error {
	if len(bodies) == 0 {
		return nil
	}
	slices.Sort(bodies)
	return RecordsOf(state)(func(key, value []byte) error {
		if use, ok := spool.DecodeBodyUse(key, value); ok {
			if _, found := slices.BinarySearch(bodies, use.Body); found {
				use.Removed = use.Removed || hasMoved(state, use.Item)
				visit(use)
			}
		}
		return nil
	})
}

// hasMoved reports whether a message belongs to the read-only copy that the source of an account move keeps.
func hasMoved(state kv.Reader, item spool.Item) bool {
	login := item.Queue.Login()
	if login == "" {
		return false
	}
	o, _ := move.Reader{R: state}.Covering(login) // nil after an error
	return o.IsForwarding() && item.ID <= o.Boundary
}

// AnyLive reports whether EachUse finds a message that has not been removed.
func AnyLive(state kv.Reader, bodies []body.ID) (found bool, err error) {
	err = EachUse(state, bodies, func(use spool.BodyUse) { found = found || !use.Removed })
	return found, err
}

// findFolders sets the folder of each message that has one.
func findFolders(records Records, messages []Message) error {
	finder := folders.NewFinder()
	for _, m := range messages {
		finder.Want(m.Account, m.ID)
	}
	done := errors.New("past the folder records")
	err := records(func(key, value []byte) error {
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
