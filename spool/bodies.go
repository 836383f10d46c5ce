package spool

import (
	"fmt"
	"io"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// bodies returns the writer for message bodies in this transaction.
func (txn *Txn) bodies() body.Writer {
	return body.Writer{Tx: txn.Tx, Now: txn.Now, NewID: txn.NewID, Locate: txn.LocateChunk, StageTTL: txn.Settings.StageTTL}
}

// BodyStore returns the transaction's body writer, for other state packages that store message bodies.
func (txn *Txn) BodyStore() body.Writer { return txn.bodies() }

// retainBody adds a reference to a body.
func (txn *Txn) retainBody(id BodyID) error {
	return txn.ignoreDamagedRefCount(txn.bodies().AddRef(id))
}

// releaseBody drops a reference to a body. Dropping the last reference deletes the body.
func (txn *Txn) releaseBody(id BodyID) error {
	return txn.ignoreDamagedRefCount(txn.bodies().Release(id))
}

// ignoreDamagedRefCount turns the error for an undecodable reference count into an EffectDamaged, so that the
// damage does not keep a message in its queue. It returns other errors unchanged.
func (txn *Txn) ignoreDamagedRefCount(err error) error {
	if mail.IsUndecodable(err) {
		txn.reportDamage("", err)
		return nil
	}
	return err
}

// Apply stores one chunk of a body ahead of its envelope. A repeated chunk is acknowledged but not stored again.
func (c Stage) Apply(txn *Txn, chunk []byte) (StageResult, error) {
	id, err := txn.bodies().Stage(c.Body, c.N, chunk)
	return StageResult{id}, err
}

// Bodies returns a reader for message bodies.
func (r Reader) Bodies() body.Reader { return body.Reader{R: r.R, Log: r.Log, Remote: r.Remote} }

// OpenBody opens a stored body, without any message's PrependHeaders. A missing chunk causes a read error of kind
// mail.Broken.
func (r Reader) OpenBody(id BodyID) (io.ReadCloser, error) { return r.Bodies().Open(id) }

// Open opens a message as it is delivered: m.PrependHeaders, then the body without its first m.SkipBytes bytes.
func (r Reader) Open(m *Message) (io.ReadCloser, error) {
	rc, err := r.OpenBody(m.Body)
	if err != nil || m.PrependHeaders == "" {
		return rc, err
	}
	if _, err := io.CopyN(io.Discard, rc, m.SkipBytes); err != nil {
		rc.Close()
		if err == io.EOF {
			err = fmt.Errorf("the stored body ends within its first %d bytes: %w", m.SkipBytes, err)
		}
		return nil, err
	}
	return &readCloser{io.MultiReader(strings.NewReader(m.PrependHeaders), rc), rc}, nil
}

type readCloser struct {
	io.Reader
	io.Closer
}

// ReadSmall returns a whole message if its body has a single chunk. Otherwise it returns nil, and the caller must
// use Open. The caller must not modify the result.
func (r Reader) ReadSmall(m *Message) ([]byte, error) {
	data, err := r.Bodies().ReadSmall(m.Body, m.BodySize())
	if err != nil || data == nil || m.PrependHeaders == "" {
		return data, err
	}
	return append(append(make([]byte, 0, m.Size), m.PrependHeaders...), data[m.SkipBytes:]...), nil
}

// Canonical returns a record's value in the form that is identical on all replicas. For a body chunk that is the
// chunk's data, whether it is in the record or in the Raft log. If the record is local to this replica, shared is
// false.
func (r Reader) Canonical(key, value []byte) (v []byte, shared bool, err error) {
	if _, legacy := FromLegacyLocalKey(key, value); legacy || IsLocalKey(key) {
		return nil, false, nil
	}
	v, err = r.Bodies().Canonical(key, value)
	return v, true, err
}
