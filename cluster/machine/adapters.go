package machine

import (
	"fmt"
	"reflect"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The adapters in this file turn a function into an entry of the command table:
//
//	handle...   a handler in this package, for a command that involves several state packages
//	onSpool...  a command's own Apply method that takes the spool's transaction
//	onState...  a command's own Apply method that takes the state store and the time
//
// The WithBody variants also pass the message data that accompanies the command. The NoReply variants reply with None.

func handleWithBody[C, R any](apply func(*moves, C, []byte) (R, error)) deed {
	return deed{
		fields: reflect.TypeFor[C](),
		reply:  reflect.TypeFor[R](),
		apply: func(m *moves, c *Command) (any, error) {
			var fields C
			if err := kv.Decode(c.fields, &fields); err != nil {
				return nil, fmt.Errorf("command kind %d: %w", c.kind, err) // not an answer: the log is damaged, or newer
			}
			return apply(m, fields, c.beside)
		},
		read: func(fields []byte) error { return kv.Decode(fields, new(C)) },
	}
}

func handle[C, R any](apply func(*moves, C) (R, error)) deed {
	return handleWithBody(func(m *moves, c C, _ []byte) (R, error) { return apply(m, c) })
}

func handleNoReply[C any](apply func(*moves, C) error) deed {
	return handleWithBody(func(m *moves, c C, _ []byte) (None, error) { return None{}, apply(m, c) })
}

func onSpool[C, R any](apply func(C, *spool.Txn) (R, error)) deed {
	return handleWithBody(func(m *moves, c C, _ []byte) (R, error) { return apply(c, &m.Txn) })
}

func onSpoolNoReply[C any](apply func(C, *spool.Txn) error) deed {
	return handleWithBody(func(m *moves, c C, _ []byte) (None, error) { return None{}, apply(c, &m.Txn) })
}

func onSpoolWithBody[C, R any](apply func(C, *spool.Txn, []byte) (R, error)) deed {
	return handleWithBody(func(m *moves, c C, body []byte) (R, error) { return apply(c, &m.Txn, body) })
}

func onState[C, R any](apply func(C, kv.Tx, mail.Time) (R, error)) deed {
	return handleWithBody(func(m *moves, c C, _ []byte) (R, error) { return apply(c, m.Tx, m.Now) })
}

func onStateNoReply[C any](apply func(C, kv.Tx, mail.Time) error) deed {
	return handleWithBody(func(m *moves, c C, _ []byte) (None, error) { return None{}, apply(c, m.Tx, m.Now) })
}

// onStateUntimed is onStateNoReply for a command that does not need the time.
func onStateUntimed[C any](apply func(C, kv.Tx) error) deed {
	return handleWithBody(func(m *moves, c C, _ []byte) (None, error) { return None{}, apply(c, m.Tx) })
}
