// Package machine implements the replicated state machine: the commands in the Raft log and their effect on the
// state store. It is deterministic, so the same entries produce the same records, byte for byte, on every node.
//
// A log entry consists of a [Header] and a batch of [Command] values. A [Machine] applies an entry and returns an
// [ApplyResult] with the replies and effects. [Settings] holds the replicated configuration. [Salvage] repairs a
// damaged state offline.
//
// The table in commands.go lists every command and its handler. Most commands are implemented by a state package
// such as spool, account/directory or cluster/members/membership. Logic that spans several state packages is in this
// package, for example in quota_login.go and accounts.go.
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

// Machine applies log entries to the state store. It is not safe for concurrent use. Other goroutines read the
// state through a kv.Reader.
type Machine struct {
	// BodiesInLog leaves body chunks in the log entries passed to Apply instead of copying them to the state store.
	// Reading such a body requires the log (spool.Reader.Log). The setting may differ between replicas.
	BodiesInLog bool

	applied    uint64
	now        mail.Time
	settings   Settings
	protocol   int                 // the active protocol version; see protocol.go
	feeds      *events.GlobalState // see loadFeedState
	feedLogins map[mail.Login]bool // superset of the accounts with an individually enabled feed; only saves reads
	replay     *replayRules        // nil except in a salvage
	idBudget   int                 // how many IDs the current command may take, leaving idsPerCommand for each later one
	hasMoves   bool                // some login has a directory.MoveState; see moves.go

	directoryVersion, membersVersion uint64 // count the possible changes since this process started
}

// Reply is the result of one command.
type Reply struct {
	Value any
	Err   error
}

// Load returns a Machine initialized from the state in r.
func Load(r kv.Reader) (*Machine, error) {
	m := &Machine{settings: initialSettings()}
	err := m.loadApplied(r)
	if err != nil {
		return nil, err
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
	if m.hasMoves, err = (directory.Reader{R: r}).HasMoveStates(); err != nil {
		return nil, err
	}
	v, err := r.Get([]byte(settingsKey))
	if err != nil || v == nil {
		return m, err
	}
	return m, kv.Decode(v, &m.settings)
}

// LoadApplied returns the index of the last entry that a state has applied. Unlike Load, it reads only one record.
func LoadApplied(r kv.Reader) (uint64, error) {
	var m Machine
	err := m.loadApplied(r)
	return m.applied, err
}

func (m *Machine) loadApplied(r kv.Reader) error {
	v, err := r.Get([]byte(appliedKey))
	if err != nil || v == nil {
		return err
	}
	if len(v) != 16 {
		return fmt.Errorf("record %s has %d bytes instead of 16: the state store is damaged", appliedKey, len(v))
	}
	m.applied = binary.BigEndian.Uint64(v)
	m.now = mail.Time(binary.BigEndian.Uint64(v[8:]))
	return nil
}

// Reload reinitializes m from r after its state has been replaced. It advances DirectoryVersion and MembersVersion.
func (m *Machine) Reload(r kv.Reader) error {
	loaded, err := Load(r)
	if err != nil {
		return err
	}
	loaded.BodiesInLog, loaded.directoryVersion, loaded.membersVersion = m.BodiesInLog, m.directoryVersion+1, m.membersVersion+1
	*m = *loaded
	return nil
}

// Applied returns the index of the last applied entry.
func (m *Machine) Applied() uint64 { return m.applied }

// Now returns the machine time, which is the latest time of any applied entry. It never decreases.
func (m *Machine) Now() mail.Time { return m.now }

// DirectoryVersion returns a counter that changes whenever the result of an account or domain lookup may have
// changed.
func (m *Machine) DirectoryVersion() uint64 { return m.directoryVersion }

// MembersVersion returns a counter that changes whenever the members, join tokens or revocations may have changed.
func (m *Machine) MembersVersion() uint64 { return m.membersVersion }

// Settings returns the current replicated settings.
func (m *Machine) Settings() Settings { return m.settings }

// Position is the index and term of an entry in the Raft log.
type Position struct{ Index, Term uint64 }

// ApplyResult is the result of applying a log entry.
type ApplyResult struct {
	Replies []Reply        // one for each command
	Effects []spool.Effect // work that the commands have created
	Flow    spool.Flow     // traffic counts of the entry

	Recalled []body.ChunkID // chunks that the entry may have recalled from the object store

	Origin, Seq uint64 // identify the batch for its proposer; see Header
	Compare     bool   // nodes must compare their states as of this entry
	Stale       bool   // the entry was proposed for another term, so its commands were skipped
}

// Apply applies a log entry to tx. An error is a *BugError, or means that the entry is unsupported or that the disk
// has failed. The node must then stop, and tx must not be used.
//
// An entry with an index at or below Applied has already been applied and is ignored. An entry whose header names a
// term other than p.Term is stale, and its commands are skipped. Its proposer has received an error or infers the
// failure from the entries of the new term, and may have proposed the commands again.
func (m *Machine) Apply(tx kv.Tx, p Position, entry []byte) (res ApplyResult, err error) {
	if p.Index <= m.applied {
		return ApplyResult{}, nil
	}
	var running *Command
	var place int
	defer func() {
		if panicked := recover(); panicked != nil || err != nil {
			res = ApplyResult{}
			err = applyError(p.Index, place, running, panicked, err)
		}
	}()
	h, cmds, err := decodeEntry(entry)
	if err != nil {
		return res, err
	}
	m.now = max(m.now, h.At)
	res = ApplyResult{Origin: h.Origin, Seq: h.Seq}
	if h.Term != 0 && h.Term != p.Term {
		res.Stale = true
		return res, m.setApplied(tx, p.Index)
	}
	if err := m.activateProtocol(tx, h.Protocol); err != nil {
		return res, err
	}
	protocol := max(m.protocol, h.Protocol)
	if err := m.recordTerm(tx, p, protocol); err != nil {
		return res, err
	}
	res.Replies = make([]Reply, len(cmds))
	seq := 0
	newID := func() mail.ID {
		seq++
		return mail.NewID(p.Index, m.replay.mapSeq(seq-1))
	}
	overlay := kv.NewOverlay(tx)
	mtx := m.begin(overlay, protocol, history.Writer{}, newID)
	hooks := mtx.Txn // the commands share one txn, because binding its callbacks takes many allocations
	for i := range cmds {
		if m.replay != nil && m.replay.skipped[i] != nil {
			res.Replies[i] = skippedReply(&cmds[i], m.replay.skipped[i], newID)
			continue
		}
		place = i
		running = &cmds[i]
		hist := history.Writer{Tx: overlay, Now: m.now, CommandID: mail.NewID(p.Index, i), LastID: mail.NewID(p.Index, seq) - 1}
		m.idBudget = max(idsPerCommand, spareSeqBase-seq-idsPerCommand*(len(cmds)-i-1))
		m.reset(mtx, hooks, hist)
		reply, err := m.applyCommand(overlay, mtx, p.Index, &cmds[i])
		if err != nil {
			return res, err
		}
		res.Replies[i] = reply
		res.Compare = res.Compare || cmds[i].kind == kindCompare
		if cmds[i].kind == kindRecallChunks {
			recall, _ := cmds[i].decodePayload().(body.RecallChunks)
			for _, c := range recall.Chunks {
				res.Recalled = append(res.Recalled, c.ChunkID)
			}
		}
		if reply.Err == nil {
			res.Effects = append(res.Effects, mtx.Effects...)
			res.Flow.Add(mtx.Flow)
		}
	}
	running = nil
	return res, m.setApplied(tx, p.Index)
}

// Skip advances the applied index past an entry without commands, such as one of Raft's internal entries.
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

// ErrBuildTooOld indicates that the log or the state requires a command or protocol version that this build does
// not support.
var ErrBuildTooOld = errors.New("this build is older than the build that wrote the data; upgrade it")

// applyCommand applies one command in mtx, which writes to tx, and returns its reply. If the command fails, its changes
// are discarded. A non-nil error stops the node.
func (m *Machine) applyCommand(tx *kv.Overlay, mtx *txn, index uint64, c *Command) (Reply, error) {
	if c.kind == kindDowngrade {
		return Reply{}, ErrDowngrade
	}
	spec, ok := commands[c.kind]
	if !ok || c.version > spec.version {
		return Reply{}, fmt.Errorf("command kind %d version %d is not known: %w", c.kind, c.version, ErrBuildTooOld)
	}
	mtx.Protocol = max(mtx.Protocol, spec.protocol)
	if m.BodiesInLog {
		mtx.LocateChunk = func(chunk []byte) body.LogPos {
			return body.NewLogPos(index, uint32(c.dataOffset), chunk)
		}
	}
	if m.hasMoves && spec.props&moveStep == 0 {
		mtx.watchMoves()
	}
	apply := spec.apply
	if m.replay != nil {
		apply = m.replay.apply
	}
	var value any
	var err error
	if spec.props&accountsOnly != 0 {
		err = refuseMailbox(tx, c.decodePayload())
	}
	if err == nil {
		value, err = apply(mtx, c)
	}
	if err == nil {
		err = mtx.finishCharges()
	}
	if err == nil && mtx.Since(15) {
		err = directory.CopyAudit(tx)
	}
	if err == nil {
		err = mtx.guardMoves(tx, spec.props)
	}
	if err != nil {
		tx.Discard()
		// A file that is unreadable here may be intact on other nodes. Treating the error as the command's reply
		// would make this replica diverge.
		if kv.IsDamage(err) || !isCommandError(err) {
			return Reply{}, err
		}
		return Reply{Err: err}, nil
	}
	if err := tx.Apply(); err != nil {
		return Reply{}, err
	}
	m.settings = *mtx.settings
	if spec.props&accountCache != 0 {
		m.directoryVersion++
	}
	if spec.props&memberCache != 0 {
		m.membersVersion++
	}
	if c.kind == kindFinalize {
		if m.protocol, err = ActiveProtocol(tx); err != nil {
			return Reply{}, err
		}
		m.directoryVersion++ // see setActiveProtocol
	}
	if changed := spec.props & (memberCache | feedCache); changed != 0 {
		err = m.reloadFeedState(tx, changed)
	}
	if err == nil && spec.props&moveStep != 0 {
		m.hasMoves, err = directory.Reader{R: tx}.HasMoveStates()
	}
	return Reply{Value: value}, err
}

// begin returns the transaction in which one command modifies tx.
func (m *Machine) begin(tx kv.Tx, protocol int, hist history.Writer, newID func() mail.ID) *txn {
	mtx := new(txn)
	m.reset(mtx, spool.Txn{Tx: tx, Protocol: max(protocol, FirstStampedProtocol-1), NewID: newID, Charge: mtx.charge, Refund: mtx.refund, OnDisposition: mtx.recordDisposition,
		OnChange: mtx.onMessageChange, Folders: folderIndex{mtx}, LeasedUntil: mtx.leasedUntil, OfflineSince: mtx.offlineSince, OnResume: extendGrace}, hist)
	return mtx
}

// reset prepares mtx for a command. hooks is its spool transaction as begin created it.
func (m *Machine) reset(mtx *txn, hooks spool.Txn, hist history.Writer) {
	*mtx = txn{Txn: hooks, settings: new(m.settings), history: hist, feeds: m.feeds, feedLogins: m.feedLogins, idBudget: m.idBudget}
	mtx.Now, mtx.Settings = m.now, m.settings.Spool
	mtx.history.OmitCauses = !mtx.Since(history.CauseVersion)
	mtx.history.OmitFrom = !mtx.Since(history.FromVersion)
	mtx.history.OmitFingerprints = !mtx.Since(history.FingerprintVersion)
	if m.feeds != nil {
		mtx.history.Observer = historyObserver{mtx}
	}
}
