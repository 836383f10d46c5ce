package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"syscall"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"

	"github.com/hashicorp/raft"
)

const (
	maxFindings   = 100_000   // further findings are only counted
	maxMirrorFile = 128 << 20 // bytes
)

// SalvageOptions configures Salvage.
type SalvageOptions struct {
	From string // the damaged data directory; it is only read
	To   string // the new data directory: it does not exist yet, or is empty
	Node string // the node's name; empty for the one in From
	Now  mail.Time

	SkipFailing []string // see machine.Salvage

	Keyring  atrest.Keyring                 // decrypts From and encrypts To
	Progress func(phase string, done int64) // may be nil

	// PackContents returns the readable chunks of a pack in the object store. It may be nil.
	PackContents func(body.Pack) ([]body.RemoteChunk, error)
}

// SalvageResult is the result of a salvage.
type SalvageResult struct {
	From     string `json:"from"`
	To       string `json:"to"`
	Node     string `json:"node"`
	FromLog  bool   `json:"rebuilt_from_log"` // the log was complete, so the result is exact
	Messages int64  `json:"messages"`         // in the new directory

	Lost     int64           `json:"lost"` // number of findings of kind spool.FindingLost
	Findings []spool.Finding `json:"findings"`
	Unlisted int64           `json:"unlisted_findings,omitempty"`
}

// Salvage copies everything readable from a damaged data directory into a new one, for the only node
// of a new cluster. It does not change the damaged directory. The new one gets its identity last, so
// no server starts on the result of an interrupted salvage, and the next salvage clears it.
func Salvage(h host.Host, o SalvageOptions) (*SalvageResult, error) {
	if o.Progress == nil {
		o.Progress = func(string, int64) {}
	}
	if o.PackContents == nil {
		o.PackContents = func(body.Pack) ([]body.RemoteChunk, error) { return nil, body.ErrNoRemote }
	}
	s := &salvage{host: h, opts: o, source: o.From, result: SalvageResult{From: o.From, To: o.To, Node: o.Node, Findings: []spool.Finding{}}}
	if err := s.locate(); err != nil {
		return nil, err
	}
	err := s.open()
	if s.state != nil {
		defer s.state.Close()
	}
	if permErr := host.ExplainPermissionError(h.FS, o.From, err); permErr != nil {
		return nil, permErr
	}
	if err != nil {
		return nil, err
	}
	created, err := prepareTarget(h, o.To)
	if err != nil {
		return nil, err
	}
	id := SingleNodeIdentity(h, s.result.Node, o.Now)
	id.Protocol = s.protocol
	target := RestoreOptions{Dir: o.To, Node: s.result.Node, Now: o.Now, Keyring: o.Keyring, TestCopy: IsTestCopy(h, o.From)}
	if err := createNode(h, target, id, s.fill); err != nil {
		if bug, ok := errors.AsType[*machine.BugError](err); ok {
			err = fmt.Errorf("%w; %s", err, BugAdvice(bug, o))
		}
		return nil, errors.Join(fmt.Errorf("nothing was salvaged, and %s is unchanged: %w", o.From, err), removePartialRestore(h.FS, o.To, created))
	}
	return &s.result, nil
}

// salvage is one run of Salvage.
type salvage struct {
	host   host.Host
	opts   SalvageOptions
	source string // opts.From, or the old state in it during a resync
	moving bool   // the resync has not moved all folders to source yet
	result SalvageResult

	protocol int // Identity.Protocol of the source; a salvage must not end the rollback window

	keys          *atrest.Keys
	log           *raftlog.Salvager
	state         *kv.Store // nil if it cannot be opened and the log replaces it
	gaps          kv.Gaps
	snapshotIndex uint64 // index of the newest snapshot; 0 if that is unknown
	term          uint64 // highest term seen
}

func (s *salvage) report(f spool.Finding) {
	if f.Kind == spool.FindingLost {
		s.result.Lost++
	}
	if len(s.result.Findings) < maxFindings {
		s.result.Findings = append(s.result.Findings, f)
	} else {
		s.result.Unlisted++
	}
}

// open opens what is left of the damaged directory, and decides whether to rebuild the state from the log.
func (s *salvage) open() error {
	h, dir := s.host, s.source
	id, err := s.identify()
	if err != nil {
		return err
	}
	keyStore, err := Unlock(h, dir, id, s.opts.Keyring)
	if err != nil {
		return err
	}
	s.keys = keyStore.Keys
	var stateErr error
	s.state, stateErr = OpenState(h.FS, s.parentOf(StateDir), DiscardLogger{}, kv.Options{FS: keyStore.Keys.WrapFS(h.FS), ReadOnly: true, MustExist: true, AllowIncomplete: true})
	switch {
	case errors.Is(stateErr, syscall.EAGAIN):
		return mail.Failf(mail.Conflict, "a server is running on %s: stop it first", dir)
	case errors.Is(stateErr, fs.ErrPermission):
		return stateErr
	case stateErr == nil:
		s.opts.Progress("blocks", 0)
		if s.gaps, err = s.state.Gaps(); err != nil {
			return err
		}
	}
	if s.log, err = raftlog.NewSalvager(h.FS, keyStore.Keys, s.folder(LogDir), s.folder(RetainedDir)); err != nil {
		return err
	}
	if metas, _ := snapshots.NewOffline(h.FS, s.folder(SnapshotDir)).List(); len(metas) > 0 {
		s.snapshotIndex, s.term = metas[0].Index, metas[0].Term
	}
	s.result.FromLog = s.isLogComplete() && (stateErr != nil || !s.isStateIntact())
	if stateErr != nil && !s.result.FromLog {
		return mail.Failf(mail.Broken, "%w; the log does not reach back far enough to rebuild it, so nothing can be salvaged: restore a backup", stateErr)
	}
	return nil
}

// identify reads the identity. It tolerates a damaged or missing file if the node's name is given.
func (s *salvage) identify() (Identity, error) {
	dir := s.source
	if _, err := s.host.FS.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return Identity{}, mail.Failf(mail.NotFound, "there is no data directory %s; specify one with --data", dir)
	}
	id, err := readIdentity(s.host, dir, s.opts.Node, []string{LogDir, StateDir, SnapshotDir})
	switch {
	case err == nil:
		s.result.Node, s.protocol = id.Node, id.Protocol
	case mail.KindOf(err) != mail.Broken && !errors.Is(err, fs.ErrNotExist):
		return id, err
	case s.opts.Node == "":
		return id, fmt.Errorf("%w; if this is the right directory, name its node with --set node.name=NAME", err)
	}
	return id, nil
}

// isLogComplete reports whether every entry from the very first one is readable and can be replayed.
func (s *salvage) isLogComplete() bool {
	if s.log.First != 1 || s.log.Last < s.snapshotIndex {
		return false
	}
	if s.state != nil {
		if origin, err := LoadOrigin(s.state); err == nil && origin.SupersedesLog(s.log.First) { // a snapshot has replaced this log
			return false
		}
	}
	for i := s.log.First; i <= s.log.Last; i++ {
		var entry raft.Log
		if s.log.Entry(i, &entry) != nil {
			return false
		}
		if s.state != nil && entry.Type == raft.LogCommand && machine.FindDowngrade(i, entry.Data) != nil { // the replay would stop there, but the state may be past it
			return false
		}
	}
	return true
}

// isStateIntact reports whether all records of the state store are readable.
func (s *salvage) isStateIntact() bool {
	intact := len(s.gaps) == 0
	return intact && s.state.Salvage(nil, func(_, _ []byte) error { return nil }, func([]byte) { intact = false }) == nil && intact
}

// copyMirrorKeys copies the mirror keys, which are in neither the log nor the state.
func (s *salvage) copyMirrorKeys() error {
	fsys, from, to := s.host.FS, path.Join(s.opts.From, MirrorDir), path.Join(s.opts.To, MirrorDir)
	names, err := fsys.List(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err = errors.Join(err, fsys.MkdirAll(to, 0o700)); err != nil {
		return err
	}
	for _, name := range names {
		data, err := host.ReadFile(fsys, path.Join(from, name), maxMirrorFile)
		if err != nil {
			s.report(spool.Finding{Kind: spool.FindingLost, Text: fmt.Sprintf("mirror keys are unreadable: %s", err)})
		} else if err := host.WriteFile(fsys, path.Join(to, name), data); err != nil {
			return err
		}
	}
	return nil
}
