package spool

import (
	"fmt"
	"io"
	"strings"

	"bsmtpd/spool/body"
)

// bodies keeps the texts of messages for this command.
func (txn *Txn) bodies() body.Writer {
	return body.Writer{Tx: txn.Tx, Now: txn.Now, NewID: txn.NewID, Locate: txn.LocateChunk, StageTTL: txn.Settings.StageTTL}
}

// BodyStore is bodies for other deciders that keep texts.
func (txn *Txn) BodyStore() body.Writer { return txn.bodies() }

// retainBody counts one more user of a body.
func (txn *Txn) retainBody(id BodyID) error {
	return txn.ignoreDamagedRefCount(txn.bodies().AddRef(id))
}

// releaseBody counts one user less; the last one takes the body along.
func (txn *Txn) releaseBody(id BodyID) error {
	return txn.ignoreDamagedRefCount(txn.bodies().Release(id))
}

// ignoreDamagedRefCount tells of a body whose count is damaged. That keeps no message where it is.
func (txn *Txn) ignoreDamagedRefCount(err error) error {
	if isUndecodable(err) {
		txn.reportDamage("", err)
		return nil
	}
	return err
}

// Apply keeps one chunk of a body whose envelope is still to come. A chunk that
// was brought before is answered and not kept twice.
func (c Stage) Apply(txn *Txn, chunk []byte) (StageResult, error) {
	id, err := txn.bodies().Stage(c.Body, c.N, chunk)
	return StageResult{id}, err
}

// Bodies reads the texts of messages.
func (r Reader) Bodies() body.Reader { return body.Reader(r) }

// OpenBody implements reading. A chunk that is missing is an error of Kind Broken.
func (r Reader) OpenBody(id BodyID) (io.ReadCloser, error) { return r.Bodies().Open(id) }

// Open implements reading.
func (r Reader) Open(m *Message) (io.ReadCloser, error) {
	rc, err := r.OpenBody(m.Body)
	if err != nil || m.PrependHeaders == "" {
		return rc, err
	}
	if _, err := io.CopyN(io.Discard, rc, m.SkipBytes); err != nil {
		rc.Close()
		return nil, fmt.Errorf("the stored body ends within its first %d bytes: %w", m.SkipBytes, err)
	}
	return &readCloser{io.MultiReader(strings.NewReader(m.PrependHeaders), rc), rc}, nil
}

type readCloser struct {
	io.Reader
	io.Closer
}

// ReadSmall implements reading. The bytes are not to be changed.
func (r Reader) ReadSmall(m *Message) ([]byte, error) {
	data, err := r.Bodies().ReadSmall(m.Body, m.BodySize())
	if err != nil || data == nil || m.PrependHeaders == "" {
		return data, err
	}
	return append(append(make([]byte, 0, m.Size), m.PrependHeaders...), data[m.SkipBytes:]...), nil
}

// Canonical is a row as every replica has it: for a chunk of a body its bytes, wherever they
// stand. shared is false: the row is this replica's own and says nothing of the spool.
func (r Reader) Canonical(key, value []byte) (v []byte, shared bool, err error) {
	if _, legacy := FromLegacyLocalKey(key, value); legacy || IsLocalKey(key) {
		return nil, false, nil
	}
	v, err = r.Bodies().Canonical(key, value)
	return v, true, err
}
