package machine

import (
	"reflect"

	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// noticeCommand is a command that records a fact and queues the notice about it in one transaction. Several nodes
// may propose the same notice; the recorded fact ensures that it is sent once.
//
// SendAnnouncement and spool.Digest do not implement this interface. They record whether their notice was accepted,
// so they queue it first.
type noticeCommand interface {
	// notice validates the command and returns its notice.
	notice() (notice, error)

	// record stores the fact, and reports whether the notice is to be sent.
	record(tx *txn) (send bool, err error)
}

// handleNotice adapts a noticeCommand to the command table.
func handleNotice[C noticeCommand]() handler {
	return handleWithBody(func(tx *txn, c C, body []byte) (spool.EnqueueResult, error) {
		n, err := c.notice()
		if err != nil {
			return spool.EnqueueResult{}, err
		}
		if send, err := c.record(tx); err != nil || !send {
			return spool.EnqueueResult{}, err
		}
		return n.enqueue(tx, body)
	})
}

// notice is a message that the server has generated for a customer or an operator.
type notice struct {
	message  spool.Enqueue
	required bool // a message without targets is rejected instead of skipped
}

// newNotice validates a notice. description names it in the error.
func newNotice(message spool.Enqueue, description string) (notice, error) {
	if message.SettlesDSN != nil {
		return notice{}, mail.Fail(mail.Invalid, description+" cannot settle a pending DSN")
	}
	return notice{message: message}, nil
}

// enqueue queues the notice, even for accounts that are over quota.
func (n notice) enqueue(tx *txn, body []byte) (spool.EnqueueResult, error) {
	if len(n.message.Targets) == 0 && !n.required {
		return spool.EnqueueResult{}, nil
	}
	return tx.storeMessage(&intake.Message{Mail: spool.EnqueueFiltered{Enqueue: n.message}}, stepsBySource[intake.Notice]|ignoreQuota, body)
}

// PrependToNotice returns a command and its body with the result of headers prepended to the command's notice, which
// is a field "Notice spool.Enqueue". Commands that store submitted or received mail have no such field. They are
// returned unchanged, and so is a notice that would no longer fit in a command.
func PrependToNotice(payload any, body []byte, headers func() string) (any, []byte) {
	t := reflect.TypeOf(payload)
	if t.Kind() != reflect.Struct {
		return payload, body
	}
	field, ok := t.FieldByName("Notice")
	if !ok || field.Type != reflect.TypeFor[spool.Enqueue]() {
		return payload, body
	}
	prefix := headers()
	if prefix == "" || len(prefix)+len(body) > spool.ChunkBytes {
		return payload, body
	}
	changed := reflect.New(t).Elem()
	changed.Set(reflect.ValueOf(payload))
	changed.FieldByIndex(field.Index).Addr().Interface().(*spool.Enqueue).Size += int64(len(prefix))
	return changed.Interface(), append([]byte(prefix), body...)
}
