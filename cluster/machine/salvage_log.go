package machine

import (
	"errors"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// The log entry that stored a message often outlives the message's records. A salvage then takes the
// lost envelope or body from there.

// originalMessage returns a message as it was first stored, and its body, if the log still has them in one entry.
func (s *Salvage) originalMessage(it spool.Item) (*spool.Message, []byte) {
	r, ok := s.reapplyEntry(it)
	if !ok {
		return nil, nil
	}
	msg, ok, err := r.Message(it.Queue, it.ID)
	if err != nil || !ok || msg.Body != it.ID {
		return nil, nil
	}
	chunk, err := r.Bodies().ReadSmall(msg.Body, msg.BodySize())
	if err != nil || chunk == nil {
		return nil, nil
	}
	return &msg, chunk
}

// reapplyEntry applies the entry that stored a message to a copy of the state, and returns that copy.
func (s *Salvage) reapplyEntry(it spool.Item) (spool.Reader, bool) {
	p, entry, ok := s.Entry(LogIndexOf(it.ID))
	overlay := kv.NewOverlay(s.Tx)
	if !ok || errors.Join(spool.HideMessage(overlay, it), kv.DeleteAll(overlay, body.Keys(it.ID))) != nil {
		return spool.Reader{}, false
	}
	dryRun := *s.Machine
	dryRun.applied, dryRun.feeds, dryRun.feedLogins = p.Index-1, nil, map[mail.Login]bool{}
	res, err := dryRun.Apply(overlay, p, entry)
	return spool.Reader{R: overlay}, err == nil && sameIDs(entry, res.Replies, it.ID)
}

// sameIDs reports whether reapplying an entry stored every message that precedes the message id. A message that was
// stored only the first time shifts the IDs of all later messages in the entry.
func sameIDs(entry []byte, replies []Reply, id mail.ID) bool {
	_, cmds, _ := decodeEntry(entry)
	for i, reply := range replies {
		out, enqueued := reply.Value.(spool.EnqueueResult)
		if out.ID == id {
			break
		}
		if reply.Err != nil && cmds[i].storesMail() || enqueued && out.ID == 0 {
			return false
		}
	}
	return true
}

// sameEnvelope reports whether msg may be a later version of original.
func sameEnvelope(original, msg *spool.Message) bool {
	return original.From == msg.From && original.BodySize() == msg.BodySize() && !slices.ContainsFunc(msg.To, func(to spool.Recipient) bool {
		return !slices.ContainsFunc(original.To, func(r spool.Recipient) bool { return r.Address == to.Address })
	})
}

// restoreStaged restores the lost chunks of the bodies whose envelope may follow in the rest of the log.
func (s *Salvage) restoreStaged() error {
	return body.Recount{Tx: s.Tx}.EachStaged(func(id body.ID) error {
		if !s.Gaps.Overlaps(body.Keys(id)) {
			return nil
		}
		return s.restoreChunks(id, s.Machine.Applied(), body.MaxBytes)
	})
}

// restoreBody writes the chunks of a message's body that the log still has.
func (s *Salvage) restoreBody(msg *spool.Message) error {
	if original, chunk := s.originalMessage(spool.Item{Queue: msg.Queue, ID: msg.Body}); original != nil {
		if !sameEnvelope(original, msg) { // the entry has assigned other IDs this time
			return nil
		}
		return body.Recount{Tx: s.Tx}.Restore(msg.Body, 0, chunk)
	}
	if msg.BodySize() <= body.ChunkBytes {
		return nil
	}
	return s.restoreChunks(msg.Body, LogIndexOf(msg.ID), msg.BodySize())
}

// restoreChunks writes the chunks of a staged body from the log, up to the entry last or up to limit bytes.
func (s *Salvage) restoreChunks(id body.ID, last uint64, limit int64) error {
	bodies := body.Recount{Tx: s.Tx}
	for index, size := LogIndexOf(id), int64(0); index <= last && size < limit; index++ {
		_, entry, _ := s.Entry(index)
		_, commands, _ := decodeEntry(entry)
		var firstChunks [][]byte
		for _, c := range commands {
			var stage spool.Stage
			switch {
			case c.kind != KindOf(stage) || kv.Decode(c.payload, &stage) != nil:
			case stage.Body == 0:
				firstChunks = append(firstChunks, c.data)
			case stage.Body == id:
				if err := bodies.Restore(id, stage.N, c.data); err != nil {
					return err
				}
				size += int64(len(c.data))
			}
		}
		if index == LogIndexOf(id) && len(firstChunks) == 1 { // a first chunk does not name its body
			if err := bodies.Restore(id, 0, firstChunks[0]); err != nil {
				return err
			}
			size += int64(len(firstChunks[0]))
		}
	}
	return nil
}

// beginPack returns the command that created a pack. It returns nil unless the log has its entry, and that created no
// other pack.
func (s *Salvage) beginPack(number body.PackNumber) (found *body.BeginPack) {
	_, entry, _ := s.Entry(LogIndexOf(number))
	_, commands, _ := decodeEntry(entry)
	for _, c := range commands {
		if begin, ok := c.decodePayload().(body.BeginPack); ok && found != nil {
			return nil
		} else if ok {
			found = &begin
		}
	}
	return found
}

// remote returns the salvage of the object store's records.
func (s *Salvage) remote(now mail.Time) body.RemoteSalvage {
	reportLost := func(format string, args ...any) {
		s.Report(spool.Finding{Kind: spool.FindingLost, Text: fmt.Sprintf(format, args...)})
	}
	return body.RemoteSalvage{Tx: s.Tx, Now: s.begin(now).Now, Gaps: s.Gaps, FromLog: s.beginPack,
		Contents: func(p body.Pack) []body.RemoteChunk {
			chunks, err := s.PackContents(p)
			if err != nil {
				reportLost("pack %s may hold bodies that are listed as unreadable; salvage again when the object store can be read: %s", p.Number, err)
			}
			return chunks
		},
		ReportLost: func(p body.Pack) {
			reportLost(`the key of pack %s in the object store is lost; its messages are kept, but are unreadable until "bsmtpd objects repair" takes them from a backup`, p.Number)
		}}
}

// finishRemote ends the salvage of the object store's records, and reports that the new cluster does not own the store.
func (s *Salvage) finishRemote(now mail.Time) error {
	if s.mayDiffer() {
		if err := s.remote(now).Finish(); err != nil {
			return err
		}
	}
	store, err := body.Reader{R: s.Tx}.ObjectStore()
	if store.Mode != body.StoreOff {
		s.Report(spool.Finding{Kind: spool.FindingCheck, Text: `the new directory only reads the object store; once no other cluster uses the store, run "bsmtpd cluster adopt" and "bsmtpd objects repair"`})
	}
	return err
}

// LogIndexOf returns the index of the log entry that assigned an ID.
func LogIndexOf(id mail.ID) uint64 { return uint64(id) / (mail.MaxPlace + 1) }
