// Package install replaces a follower's state with the records of a snapshot stream. If the stream has references in
// place of body chunks (dump.FormatRefs), the chunks that the follower holds stay where they are: in the state store,
// or in log segments, which are then retained. See doc/design/storage.md.
package install

import (
	"errors"
	"iter"
	"syscall"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Target is the node that installs a stream. Its state store, Raft log and retained segments must not change during
// Install.
type Target struct {
	DB         *kv.Store
	ScratchDir string   // see kv.Store.Replace
	Log        body.Log // reads chunks from the Raft log and the retained segments

	// Segments are the segments that may stay as retained segments, oldest first. Retain durably adds one to the
	// directory of the retained segments, unless it is there. If it returns false, the segment's chunks are copied
	// to the state store, like those in the rest of the Raft log.
	Segments []bodystore.Segment
	Retain   func(bodystore.Segment) bool

	// Local yields the initial node-local records of the new state, in key order.
	Local iter.Seq2[[]byte, []byte]

	// Check is called with each record of the new state. An error ends the installation.
	Check func(key, value []byte) error
}

// Result describes an installed state.
type Result struct {
	Retained    []bodystore.Segment // all retained segments, oldest first
	KeptBytes   int64               // body data that stayed in place
	CopiedBytes int64               // body data that was copied from the old state or the Raft log
	LostChunks  int64               // chunks that were unreadable on the sender or on this node
}

// Install replaces the state atomically and durably. Afterward the state does not depend on the Raft log. After an
// error it is unchanged.
func (t Target) Install(in *dump.Reader) (res Result, err error) {
	withOldState := func(fill func(old *kv.Snapshot) error) error {
		old := t.DB.Snapshot()
		return errors.Join(fill(old), old.Close())
	}
	if in.Header.Format != dump.FormatRefs {
		err = t.DB.Replace(t.ScratchDir, func(put func(key, value []byte) error) error {
			return withOldState(func(old *kv.Snapshot) error { return in.Import(t.Local, t.checked(old, &res, put)) })
		})
		return res, err
	}
	err = t.DB.ReplaceAround(t.ScratchDir, chunkKeys(), func(out *kv.Replacement) error {
		return withOldState(func(old *kv.Snapshot) error { return t.merge(in, old, out, &res) })
	})
	return res, err
}

func chunkKeys() kv.Range {
	from, to := body.ChunkKeyRange()
	return kv.Range{From: from, To: to}
}

// checked wraps the function that stores the stream's records. It calls t.Check, and replaces a chunk that the sender
// could not read with the copy in the old state, if that has the right checksum.
func (t Target) checked(old kv.Reader, res *Result, put func(key, value []byte) error) func(key, value []byte) error {
	return func(key, value []byte) error {
		if err := t.Check(key, value); err != nil {
			return err
		}
		want, lost := body.DecodeLogPos(key, value)
		if !lost {
			return put(key, value)
		}
		data, err := t.readChunk(old, key)
		if err != nil {
			return err
		}
		if data == nil || !want.Matches(data) {
			res.LostChunks++
			return put(key, value)
		}
		res.CopiedBytes += int64(len(data))
		return put(key, body.EncodeInline(data))
	}
}

// readChunk returns the data of a chunk in the old state, or nil if it is missing or damaged.
func (t Target) readChunk(old kv.Reader, key []byte) ([]byte, error) {
	value, err := old.Get(key)
	if err != nil && !kv.IsDamage(err) {
		return nil, err
	}
	if pos, inLog := body.DecodeLogPos(key, value); inLog {
		return t.readFromLog(pos)
	}
	data, _ := body.DecodeInline(key, value)
	return data, nil
}

// readFromLog returns the data of a log-resident chunk, or nil if it is corrupt or was lost earlier. An I/O error is
// returned, because it may be temporary and the Raft log is about to be deleted.
func (t Target) readFromLog(pos body.LogPos) ([]byte, error) {
	data, err := t.Log.Chunk(pos)
	_, ioError := errors.AsType[syscall.Errno](err)
	if mail.KindOf(err) == mail.NotFound || kv.IsDamage(err) && !ioError && !errors.Is(err, raftlog.ErrHeader) {
		return nil, nil
	}
	return data, err
}
