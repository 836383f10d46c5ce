package machine

import (
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// The log entry that brought a message often outlives the message's records. A salvage then takes the
// lost envelope or body from there.

// original returns a message as it was first stored, and its body, if the log still has them in one entry.
// It applies that entry again, to a copy of the state.
func (s *Salvage) original(it spool.Item) (*spool.Message, []byte) {
	p, entry, ok := s.Entry(IndexOf(it.ID))
	over := kv.NewOverlay(s.Tx)
	if !ok || errors.Join(spool.HideMessage(over, it), kv.DeleteAll(over, body.Keys(it.ID))) != nil {
		return nil, nil
	}
	trial := *s.Machine
	trial.applied, trial.feeds, trial.fed = p.Index-1, nil, map[mail.Login]bool{}
	if _, err := trial.Apply(over, p, entry); err != nil {
		return nil, nil
	}
	r := spool.Reader{R: over}
	msg, ok, err := r.Message(it.Queue, it.ID)
	if err != nil || !ok || msg.Body != it.ID {
		return nil, nil
	}
	chunk, err := r.Bodies().Small(msg.Body, msg.BodySize())
	if err != nil || chunk == nil {
		return nil, nil
	}
	return &msg, chunk
}

// restoreBody writes the chunks of a message's body that the log still has.
func (s *Salvage) restoreBody(msg *spool.Message) error {
	bodies := body.Recount{Tx: s.Tx}
	if first, chunk := s.original(spool.Item{Queue: msg.Queue, ID: msg.Body}); first != nil {
		if first.From != msg.From || first.BodySize() != msg.BodySize() { // the entry has assigned other IDs this time
			return nil
		}
		return bodies.Restore(msg.Body, 0, chunk)
	}
	if msg.BodySize() <= body.ChunkBytes {
		return nil
	}
	for index, size := IndexOf(msg.Body), int64(0); index <= IndexOf(msg.ID) && size < msg.BodySize(); index++ {
		_, entry, _ := s.Entry(index)
		_, commands, _ := decode(entry)
		var firsts [][]byte
		for _, c := range commands {
			var stage spool.Stage
			switch {
			case c.kind != KindOf(stage) || kv.Decode(c.fields, &stage) != nil:
			case stage.Body == 0:
				firsts = append(firsts, c.beside)
			case stage.Body == msg.Body:
				if err := bodies.Restore(msg.Body, stage.N, c.beside); err != nil {
					return err
				}
				size += int64(len(c.beside))
			}
		}
		if index == IndexOf(msg.Body) && len(firsts) == 1 { // a first chunk does not name its body
			if err := bodies.Restore(msg.Body, 0, firsts[0]); err != nil {
				return err
			}
			size += int64(len(firsts[0]))
		}
	}
	return nil
}

// IndexOf returns the index of the log entry that assigned an ID.
func IndexOf(id mail.ID) uint64 { return uint64(id) / (mail.MaxPlace + 1) }
