// Package machine is what every replica must do alike: the commands of the log, and the
// rows that they make. The same entries give the same rows, to the byte, on every node.
//
// commands.go is all that can be done, and who does it: mostly a decider of its own (spool,
// directory, cluster/membership). joint.go has the rules in which several of them have a part.
package machine

import (
	"encoding/binary"
	"errors"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
)

// The machine's own rows.
const (
	appliedKey  = "0/applied"  // index, term-free; and machine time: 16 bytes
	settingsKey = "0/settings" // Settings
)

// Machine applies entries. It is not safe for concurrent use; rows are read
// beside it through a kv.Reader.
type Machine struct {
	// InLog leaves chunks of bodies where they stand, in the entries that Apply is
	// given: whoever reads them needs the log (spool.Reader.Log). Replicas with and
	// without it may be mixed.
	InLog bool

	applied  uint64
	now      mail.Time
	settings Settings
	protocol int                 // the active protocol version; see protocol.go
	feeds    *events.GlobalState // see feedsIn
	fed      map[mail.Login]bool // has all whose feed is on by itself, and some of which that was so: it only saves looks at rows
	replay   *replayRules        // nil except in a salvage

	directory, members uint64 // the commands of this process's life that may have changed them
}

// Reply is what one command led to.
type Reply struct {
	Value any
	Err   error
}

// Load reads a machine's state from its rows.
func Load(r kv.Reader) (*Machine, error) {
	m := &Machine{settings: firstSettings()}
	v, err := r.Get([]byte(appliedKey))
	if err != nil {
		return nil, err
	}
	if v != nil {
		if len(v) != 16 {
			return nil, fmt.Errorf("record %s has %d bytes instead of 16: the state store is damaged", appliedKey, len(v))
		}
		m.applied = binary.BigEndian.Uint64(v)
		m.now = mail.Time(binary.BigEndian.Uint64(v[8:]))
	}
	if m.protocol, err = ActiveProtocol(r); err != nil {
		return nil, err
	}
	if err := Supported(m.protocol); err != nil {
		return nil, err
	}
	if m.feeds, err = feedsIn(r); err != nil {
		return nil, err
	}
	if m.fed, err = (events.Reader{R: r}).EnabledLogins(); err != nil {
		return nil, err
	}
	if v, err = r.Get([]byte(settingsKey)); err != nil || v == nil {
		return m, err
	}
	return m, kv.Decode(v, &m.settings)
}

// Reload makes m the machine of other rows, which have taken the place of its own.
func (m *Machine) Reload(r kv.Reader) error {
	other, err := Load(r)
	if err != nil {
		return err
	}
	other.InLog, other.directory, other.members = m.InLog, m.directory+1, m.members+1
	*m = *other
	return nil
}

// Applied is the index of the last entry applied.
func (m *Machine) Applied() uint64 { return m.applied }

// Now is the machine's time: that of the last entry, and it never goes back.
func (m *Machine) Now() mail.Time { return m.now }

// Directory changes when a look-up may find another account or domain.
func (m *Machine) Directory() uint64 { return m.directory }

// Members changes when there may be other members, tokens or revocations.
func (m *Machine) Members() uint64 { return m.members }

// Settings are those in force.
func (m *Machine) Settings() Settings { return m.settings }

// Position is where an entry stands in the log.
type Position struct{ Index, Term uint64 }

// Applied is what an entry led to.
type Applied struct {
	Replies []Reply        // one for each command
	Effects []spool.Effect // what the rows now ask for
	Flow    spool.Flow     // how much mail it has moved

	Origin, Seq uint64 // of the batch: see outbox in package cluster
	Compare     bool   // nodes compare their rows as they are after this entry
	Stale       bool   // the entry was meant for an earlier term, and nothing was done
}

// Apply applies an entry to tx. An error means that this node must stop: the entry
// cannot be understood, or the disk fails. The state in tx is then not to be used.
//
// An entry at or below Applied was applied before: nothing is done. One that names
// another term than its own is stale: its proposer has been told, or finds out by
// the entries of the term, that it did not count, and may have proposed it again.
func (m *Machine) Apply(tx kv.Tx, p Position, entry []byte) (Applied, error) {
	if p.Index <= m.applied {
		return Applied{}, nil
	}
	h, all, err := decode(entry)
	if err != nil {
		return Applied{}, fmt.Errorf("log entry %d: %w", p.Index, err)
	}
	m.now = max(m.now, h.At)
	done := Applied{Origin: h.Origin, Seq: h.Seq}
	if h.Term != 0 && h.Term != p.Term {
		done.Stale = true
		return done, m.mark(tx, p.Index)
	}
	if err := m.activate(tx, h.Protocol); err != nil {
		return Applied{}, fmt.Errorf("log entry %d: %w", p.Index, err)
	}
	protocol := max(m.protocol, h.Protocol)
	if err := m.recordTerm(tx, p, protocol); err != nil {
		return Applied{}, fmt.Errorf("log entry %d: %w", p.Index, err)
	}
	done.Replies = make([]Reply, len(all))
	place := 0
	newID := func() mail.ID {
		place++
		return mail.NewID(p.Index, m.replay.place(place-1))
	}
	over := kv.NewOverlay(tx)
	for i := range all {
		past := history.Writer{Tx: over, Now: m.now, CommandID: mail.NewID(p.Index, i), LastID: mail.NewID(p.Index, place) - 1}
		reply, mv, err := m.applyOne(over, p.Index, protocol, past, &all[i], newID)
		if err != nil {
			return Applied{}, fmt.Errorf("log entry %d, command %d: %w", p.Index, i, err)
		}
		done.Replies[i] = reply
		done.Compare = done.Compare || all[i].kind == compare
		if mv != nil {
			done.Effects = append(done.Effects, mv.Effects...)
			done.Flow.Add(mv.Flow)
		}
	}
	return done, m.mark(tx, p.Index)
}

// Skip notes an entry that carries no commands (Raft's own).
func (m *Machine) Skip(tx kv.Tx, index uint64) error {
	if index <= m.applied {
		return nil
	}
	return m.mark(tx, index)
}

func (m *Machine) mark(tx kv.Tx, index uint64) error {
	m.applied = index
	b := binary.BigEndian.AppendUint64(nil, index)
	return tx.Set([]byte(appliedKey), binary.BigEndian.AppendUint64(b, uint64(m.now)))
}

// ErrOlder says that the log holds what this build does not know.
var ErrOlder = errors.New("this build is older than the build that wrote the data; upgrade it")

// applyOne applies one command; with the room in which it was, unless it has changed nothing.
func (m *Machine) applyOne(tx *kv.Overlay, index uint64, protocol int, past history.Writer, c *Command, newID func() mail.ID) (Reply, *moves, error) {
	r, ok := commands[c.kind]
	if !ok || c.version > r.version {
		return Reply{}, nil, fmt.Errorf("command kind %d version %d is not known: %w", c.kind, c.version, ErrOlder)
	}
	mv := m.begin(tx, max(protocol, r.level), past, newID)
	if m.InLog {
		mv.LocateChunk = func(chunk []byte) body.LogPos {
			return body.NewLogPos(index, uint32(c.at), chunk)
		}
	}
	apply := r.apply
	if m.replay != nil {
		apply = m.replay.apply
	}
	value, err := apply(mv, c)
	if err == nil && mv.Since(15) {
		err = directory.CopyAudit(tx)
	}
	if err != nil {
		tx.Discard()
		// A file that cannot be read here may be sound elsewhere: an answer would
		// make this replica another than the rest.
		if kv.IsDamage(err) || !isAnswer(err) {
			return Reply{}, nil, err
		}
		return Reply{Err: err}, nil, nil
	}
	if err := tx.Apply(); err != nil {
		return Reply{}, nil, err
	}
	m.settings = *mv.settings
	switch r.changes {
	case accounts:
		m.directory++
	case members:
		m.members++
	}
	if c.kind == stepBack {
		m.protocol = 0
	}
	if r.changes == members || r.changes == feeds {
		err = m.followFeeds(tx, r.changes)
	}
	return Reply{Value: value}, mv, err
}

// begin makes the room in which rows of tx are changed by one command.
func (m *Machine) begin(tx kv.Tx, protocol int, past history.Writer, newID func() mail.ID) *moves {
	settings := m.settings
	mv := &moves{settings: &settings, history: past, feeds: m.feeds, fed: m.fed}
	if m.feeds != nil {
		mv.history.Observer = listener{mv}
	}
	mv.Txn = spool.Txn{Tx: tx, Now: m.now, Settings: settings.Spool, Protocol: max(protocol, FirstStamped-1), NewID: newID, Charge: mv.charge, Refund: mv.refund, OnDisposition: mv.passed,
		OnChange: mv.changed, Folders: folderIndex{mv}, LeasedUntil: mv.lent, OnResume: spareAged}
	return mv
}
