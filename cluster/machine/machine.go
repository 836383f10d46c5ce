// Package machine is what every replica must do alike: the commands of the log, and the
// rows that they make. The same entries give the same rows, to the byte, on every node.
//
// commands.go is all that can be done, and who does it: mostly a decider of its own (spool,
// directory, cluster/membership). quota_login.go has the rules in which several of them have a part.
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
	// BodiesInLog leaves chunks of bodies where they stand, in the entries that Apply is
	// given: whoever reads them needs the log (spool.Reader.Log). Replicas with and
	// without it may be mixed.
	BodiesInLog bool

	applied    uint64
	now        mail.Time
	settings   Settings
	protocol   int                 // the active protocol version; see protocol.go
	feeds      *events.GlobalState // see loadFeedState
	feedLogins map[mail.Login]bool // has all whose feed is on by itself, and some of which that was so: it only saves looks at rows
	replay     *replayRules        // nil except in a salvage

	directoryVersion, membersVersion uint64 // the commands of this process's life that may have changed them
}

// Reply is what one command led to.
type Reply struct {
	Value any
	Err   error
}

// Load reads a machine's state from its rows.
func Load(r kv.Reader) (*Machine, error) {
	m := &Machine{settings: initialSettings()}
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
	if err := CheckProtocol(m.protocol); err != nil {
		return nil, err
	}
	if m.feeds, err = loadFeedState(r); err != nil {
		return nil, err
	}
	if m.feedLogins, err = (events.Reader{R: r}).EnabledLogins(); err != nil {
		return nil, err
	}
	if v, err = r.Get([]byte(settingsKey)); err != nil || v == nil {
		return m, err
	}
	return m, kv.Decode(v, &m.settings)
}

// Reload makes m the machine of other rows, which have taken the place of its own.
func (m *Machine) Reload(r kv.Reader) error {
	loaded, err := Load(r)
	if err != nil {
		return err
	}
	loaded.BodiesInLog, loaded.directoryVersion, loaded.membersVersion = m.BodiesInLog, m.directoryVersion+1, m.membersVersion+1
	*m = *loaded
	return nil
}

// Applied is the index of the last entry applied.
func (m *Machine) Applied() uint64 { return m.applied }

// Now is the machine's time: that of the last entry, and it never goes back.
func (m *Machine) Now() mail.Time { return m.now }

// DirectoryVersion changes when a look-up may find another account or domain.
func (m *Machine) DirectoryVersion() uint64 { return m.directoryVersion }

// MembersVersion changes when there may be other members, tokens or revocations.
func (m *Machine) MembersVersion() uint64 { return m.membersVersion }

// Settings are those in force.
func (m *Machine) Settings() Settings { return m.settings }

// Position is where an entry stands in the log.
type Position struct{ Index, Term uint64 }

// ApplyResult is what an entry led to.
type ApplyResult struct {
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
func (m *Machine) Apply(tx kv.Tx, p Position, entry []byte) (ApplyResult, error) {
	if p.Index <= m.applied {
		return ApplyResult{}, nil
	}
	h, cmds, err := decodeEntry(entry)
	if err != nil {
		return ApplyResult{}, fmt.Errorf("log entry %d: %w", p.Index, err)
	}
	m.now = max(m.now, h.At)
	res := ApplyResult{Origin: h.Origin, Seq: h.Seq}
	if h.Term != 0 && h.Term != p.Term {
		res.Stale = true
		return res, m.setApplied(tx, p.Index)
	}
	if err := m.activateProtocol(tx, h.Protocol); err != nil {
		return ApplyResult{}, fmt.Errorf("log entry %d: %w", p.Index, err)
	}
	protocol := max(m.protocol, h.Protocol)
	if err := m.recordTerm(tx, p, protocol); err != nil {
		return ApplyResult{}, fmt.Errorf("log entry %d: %w", p.Index, err)
	}
	res.Replies = make([]Reply, len(cmds))
	seq := 0
	newID := func() mail.ID {
		seq++
		return mail.NewID(p.Index, m.replay.mapSeq(seq-1))
	}
	overlay := kv.NewOverlay(tx)
	for i := range cmds {
		hist := history.Writer{Tx: overlay, Now: m.now, CommandID: mail.NewID(p.Index, i), LastID: mail.NewID(p.Index, seq) - 1}
		reply, mtx, err := m.applyCommand(overlay, p.Index, protocol, hist, &cmds[i], newID)
		if err != nil {
			return ApplyResult{}, fmt.Errorf("log entry %d, command %d: %w", p.Index, i, err)
		}
		res.Replies[i] = reply
		res.Compare = res.Compare || cmds[i].kind == kindCompare
		if mtx != nil {
			res.Effects = append(res.Effects, mtx.Effects...)
			res.Flow.Add(mtx.Flow)
		}
	}
	return res, m.setApplied(tx, p.Index)
}

// Skip notes an entry that carries no commands (Raft's own).
func (m *Machine) Skip(tx kv.Tx, index uint64) error {
	if index <= m.applied {
		return nil
	}
	return m.setApplied(tx, index)
}

func (m *Machine) setApplied(tx kv.Tx, index uint64) error {
	m.applied = index
	b := binary.BigEndian.AppendUint64(nil, index)
	return tx.Set([]byte(appliedKey), binary.BigEndian.AppendUint64(b, uint64(m.now)))
}

// ErrBuildTooOld says that the log holds what this build does not know.
var ErrBuildTooOld = errors.New("this build is older than the build that wrote the data; upgrade it")

// applyCommand applies one command; with the room in which it was, unless it has changed nothing.
func (m *Machine) applyCommand(tx *kv.Overlay, index uint64, protocol int, hist history.Writer, c *Command, newID func() mail.ID) (Reply, *txn, error) {
	spec, ok := commands[c.kind]
	if !ok || c.version > spec.version {
		return Reply{}, nil, fmt.Errorf("command kind %d version %d is not known: %w", c.kind, c.version, ErrBuildTooOld)
	}
	mtx := m.begin(tx, max(protocol, spec.protocol), hist, newID)
	if m.BodiesInLog {
		mtx.LocateChunk = func(chunk []byte) body.LogPos {
			return body.NewLogPos(index, uint32(c.dataOffset), chunk)
		}
	}
	apply := spec.apply
	if m.replay != nil {
		apply = m.replay.apply
	}
	value, err := apply(mtx, c)
	if err == nil && mtx.Since(15) {
		err = directory.CopyAudit(tx)
	}
	if err != nil {
		tx.Discard()
		// A file that cannot be read here may be sound elsewhere: an answer would
		// make this replica another than the rest.
		if kv.IsDamage(err) || !isCommandError(err) {
			return Reply{}, nil, err
		}
		return Reply{Err: err}, nil, nil
	}
	if err := tx.Apply(); err != nil {
		return Reply{}, nil, err
	}
	m.settings = *mtx.settings
	switch spec.invalidates {
	case accountCache:
		m.directoryVersion++
	case memberCache:
		m.membersVersion++
	}
	if c.kind == kindDowngrade {
		m.protocol = 0
	}
	if spec.invalidates == memberCache || spec.invalidates == feedCache {
		err = m.reloadFeedState(tx, spec.invalidates)
	}
	return Reply{Value: value}, mtx, err
}

// begin makes the room in which rows of tx are changed by one command.
func (m *Machine) begin(tx kv.Tx, protocol int, hist history.Writer, newID func() mail.ID) *txn {
	settings := m.settings
	mtx := &txn{settings: &settings, history: hist, feeds: m.feeds, feedLogins: m.feedLogins}
	if m.feeds != nil {
		mtx.history.Observer = historyObserver{mtx}
	}
	mtx.Txn = spool.Txn{Tx: tx, Now: m.now, Settings: settings.Spool, Protocol: max(protocol, FirstStampedProtocol-1), NewID: newID, Charge: mtx.charge, Refund: mtx.refund, OnDisposition: mtx.recordDisposition,
		OnChange: mtx.onMessageChange, Folders: folderIndex{mtx}, LeasedUntil: mtx.leasedUntil, OnResume: extendGrace}
	return mtx
}
