package spool

import (
	"fmt"
	"io"
	"strings"

	"bsmtpd/spool/body"
)

// bodies keeps the texts of messages for this command.
func (m *Moves) bodies() body.Writer {
	return body.Writer{Tx: m.Tx, Now: m.Now, NewID: m.NewID, Locate: m.Place, StageTTL: m.Set.StageLife}
}

// Texts is bodies for other deciders that keep texts.
func (m *Moves) Texts() body.Writer { return m.bodies() }

// share counts one more user of a body.
func (m *Moves) share(id BodyID) error { return m.uncounted(m.bodies().AddRef(id)) }

// dropBody counts one user less; the last one takes the body along.
func (m *Moves) dropBody(id BodyID) error { return m.uncounted(m.bodies().Release(id)) }

// uncounted tells of a body whose count is damaged. That keeps no message where it is.
func (m *Moves) uncounted(err error) error {
	if undecodable(err) {
		m.report("", err)
		return nil
	}
	return err
}

// Apply keeps one chunk of a body whose envelope is still to come. A chunk that
// was brought before is answered and not kept twice.
func (c Stage) Apply(m *Moves, chunk []byte) (Staged, error) {
	id, err := m.bodies().Stage(c.Body, c.N, chunk)
	return Staged{id}, err
}

// Bodies reads the texts of messages.
func (r Reader) Bodies() body.Reader { return body.Reader(r) }

// Body implements reading. A chunk that is missing is an error of Kind Broken.
func (r Reader) Body(id BodyID) (io.ReadCloser, error) { return r.Bodies().Open(id) }

// Open implements reading.
func (r Reader) Open(m *Message) (io.ReadCloser, error) {
	text, err := r.Body(m.Body)
	if err != nil || m.Fields == "" {
		return text, err
	}
	if _, err := io.CopyN(io.Discard, text, m.Skip); err != nil {
		text.Close()
		return nil, fmt.Errorf("the stored body ends within its first %d bytes: %w", m.Skip, err)
	}
	return &fielded{io.MultiReader(strings.NewReader(m.Fields), text), text}, nil
}

type fielded struct {
	io.Reader
	io.Closer
}

// Whole implements reading. The bytes are not to be changed.
func (r Reader) Whole(m *Message) ([]byte, error) {
	text, err := r.Bodies().ReadSmall(m.Body, m.BodySize())
	if err != nil || text == nil || m.Fields == "" {
		return text, err
	}
	return append(append(make([]byte, 0, m.Size), m.Fields...), text[m.Skip:]...), nil
}

// Canonical is a row as every replica has it: for a chunk of a body its bytes, wherever they
// stand. shared is false: the row is this replica's own and says nothing of the spool.
func (r Reader) Canonical(key, value []byte) (v []byte, shared bool, err error) {
	if _, former := Former(key, value); former || Own(key) {
		return nil, false, nil
	}
	v, err = r.Bodies().Canonical(key, value)
	return v, true, err
}
