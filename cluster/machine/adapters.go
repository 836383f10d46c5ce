package machine

import (
	"fmt"
	"reflect"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// The adapters in this file turn a function into an entry of the command table:
//
//	handle...   a handler in this package, for a command that involves several state packages
//	onSpool...  a command's own Apply method that takes the spool's transaction
//	onBodies... a command's own Apply method that takes the writer of message bodies
//	onState...  a command's own Apply method that takes the state store and the time
//
// The WithBody variants also pass the message data that accompanies the command. The NoReply variants reply with None.

func handleWithBody[C, R any](apply func(*txn, C, []byte) (R, error)) handler {
	decode := kv.NewDecoder[C]()
	return handler{
		payloadType: reflect.TypeFor[C](),
		replyType:   reflect.TypeFor[R](),
		apply: func(tx *txn, c *Command) (any, error) {
			var payload C
			if err := decode(c.payload, &payload); err != nil {
				return nil, fmt.Errorf("command kind %d: %w", c.kind, err) // fatal: damaged or newer log
			}
			return apply(tx, payload, c.data)
		},
		checkPayload: func(payload []byte) error { return decode(payload, new(C)) },
	}
}

func handle[C, R any](apply func(*txn, C) (R, error)) handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (R, error) { return apply(tx, c) })
}

func handleNoReply[C any](apply func(*txn, C) error) handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (None, error) { return None{}, apply(tx, c) })
}

func onSpool[C, R any](apply func(C, *spool.Txn) (R, error)) handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (R, error) { return apply(c, &tx.Txn) })
}

func onSpoolNoReply[C any](apply func(C, *spool.Txn) error) handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (None, error) { return None{}, apply(c, &tx.Txn) })
}

func onSpoolWithBody[C, R any](apply func(C, *spool.Txn, []byte) (R, error)) handler {
	return handleWithBody(func(tx *txn, c C, body []byte) (R, error) { return apply(c, &tx.Txn, body) })
}

func onBodies[C, R any](apply func(C, body.Writer) (R, error)) handler {
	return handle(func(tx *txn, c C) (R, error) { return apply(c, tx.BodyStore()) })
}

func onBodiesNoReply[C any](apply func(C, body.Writer) error) handler {
	return handleNoReply(func(tx *txn, c C) error { return apply(c, tx.BodyStore()) })
}

func onState[C, R any](apply func(C, kv.Tx, mail.Time) (R, error)) handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (R, error) { return apply(c, tx.Tx, tx.Now) })
}

func onStateNoReply[C any](apply func(C, kv.Tx, mail.Time) error) handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (None, error) { return None{}, apply(c, tx.Tx, tx.Now) })
}

// onStateUntimed is onStateNoReply for a command that does not need the time.
func onStateUntimed[C any](apply func(C, kv.Tx) error) handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (None, error) { return None{}, apply(c, tx.Tx) })
}
