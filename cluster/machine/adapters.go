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

// newHandler returns the handler of a command. Its first arguments are nil pointers to the types of the payload and
// the reply. apply gets a pointer to the decoded payload. The compiler copies an adapter for each command, so all code
// that need not be generic belongs here.
//
//go:noinline
func newHandler(payloadPtr, replyPtr any, apply func(tx *txn, payload any, data []byte) (any, error)) handler {
	payloadType := reflect.TypeOf(payloadPtr).Elem()
	decode := kv.DecoderOf(payloadType)
	return handler{
		payloadType: payloadType,
		replyType:   reflect.TypeOf(replyPtr).Elem(),
		apply: func(tx *txn, c *Command) (any, error) {
			payload := reflect.New(payloadType).Interface()
			if err := decode(c.payload, payload); err != nil {
				return nil, fmt.Errorf("command kind %d: %w", c.kind, err) // fatal: damaged or newer log
			}
			return apply(tx, payload, c.data)
		},
		checkPayload: func(payload []byte) error { return decode(payload, reflect.New(payloadType).Interface()) },
	}
}

func handleWithBody[C, R any](apply func(*txn, C, []byte) (R, error)) handler {
	return newHandler((*C)(nil), (*R)(nil), func(tx *txn, c any, data []byte) (any, error) {
		return apply(tx, *c.(*C), data)
	})
}

func handle[C, R any](apply func(*txn, C) (R, error)) handler {
	return newHandler((*C)(nil), (*R)(nil), func(tx *txn, c any, _ []byte) (any, error) {
		return apply(tx, *c.(*C))
	})
}

func handleNoReply[C any](apply func(*txn, C) error) handler {
	return newHandler((*C)(nil), (*None)(nil), func(tx *txn, c any, _ []byte) (any, error) {
		return None{}, apply(tx, *c.(*C))
	})
}

func onSpool[C, R any](apply func(C, *spool.Txn) (R, error)) handler {
	return newHandler((*C)(nil), (*R)(nil), func(tx *txn, c any, _ []byte) (any, error) {
		return apply(*c.(*C), &tx.Txn)
	})
}

func onSpoolNoReply[C any](apply func(C, *spool.Txn) error) handler {
	return newHandler((*C)(nil), (*None)(nil), func(tx *txn, c any, _ []byte) (any, error) {
		return None{}, apply(*c.(*C), &tx.Txn)
	})
}

func onSpoolWithBody[C, R any](apply func(C, *spool.Txn, []byte) (R, error)) handler {
	return newHandler((*C)(nil), (*R)(nil), func(tx *txn, c any, data []byte) (any, error) {
		return apply(*c.(*C), &tx.Txn, data)
	})
}

func onBodies[C, R any](apply func(C, body.Writer) (R, error)) handler {
	return newHandler((*C)(nil), (*R)(nil), func(tx *txn, c any, _ []byte) (any, error) {
		return apply(*c.(*C), tx.BodyStore())
	})
}

func onBodiesNoReply[C any](apply func(C, body.Writer) error) handler {
	return newHandler((*C)(nil), (*None)(nil), func(tx *txn, c any, _ []byte) (any, error) {
		return None{}, apply(*c.(*C), tx.BodyStore())
	})
}

func onState[C, R any](apply func(C, kv.Tx, mail.Time) (R, error)) handler {
	return newHandler((*C)(nil), (*R)(nil), func(tx *txn, c any, _ []byte) (any, error) {
		return apply(*c.(*C), tx.Tx, tx.Now)
	})
}

func onStateNoReply[C any](apply func(C, kv.Tx, mail.Time) error) handler {
	return newHandler((*C)(nil), (*None)(nil), func(tx *txn, c any, _ []byte) (any, error) {
		return None{}, apply(*c.(*C), tx.Tx, tx.Now)
	})
}

// onStateUntimed is onStateNoReply for a command that does not need the time.
func onStateUntimed[C any](apply func(C, kv.Tx) error) handler {
	return newHandler((*C)(nil), (*None)(nil), func(tx *txn, c any, _ []byte) (any, error) {
		return None{}, apply(*c.(*C), tx.Tx)
	})
}
