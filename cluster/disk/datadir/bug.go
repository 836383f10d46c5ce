package datadir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"

	"github.com/hashicorp/raft"
)

// maxReplayBytes limits the changes that Verify applies, because they stay in memory. The size of the log is no measure
// of them: a short command can change many records.
const maxReplayBytes = 128 << 20

// countingTx counts the bytes that are written to a transaction.
type countingTx struct {
	kv.Tx
	bytes int
}

// Set implements kv.Tx.
func (tx *countingTx) Set(key, value []byte) error {
	tx.bytes += len(key) + len(value)
	return tx.Tx.Set(key, value)
}

// Delete implements kv.Tx.
func (tx *countingTx) Delete(key []byte) error {
	tx.bytes += len(key)
	return tx.Tx.Delete(key)
}

// BugAdvice tells the operator how to get past a log entry that cannot be applied. Of o, only From is required.
func BugAdvice(bug *machine.BugError, o SalvageOptions) string {
	const advice = "this is a bug, so please report it; a build without it can use the data as it is. If the whole cluster is down, "
	if bug.Command == "" {
		return advice + "the only alternative is to restore a backup, because no single command causes the failure"
	}
	line := fmt.Sprintf("bsmtpd spool salvage %s --data %s", cmp.Or(o.To, path.Clean(o.From)+".new"), o.From)
	for _, name := range o.SkipFailing {
		line += " --skip-failing " + name
	}
	line += " --skip-failing " + bug.Command
	if errors.Is(bug, machine.ErrDowngrade) {
		return `start release 1.2.0 once on this data directory, and stop it cleanly. If the data is damaged, salvage it with 1.2.0 or, failing that, run "` + line + `"`
	}
	return advice + `you can instead stop all nodes, and on one run "` + line + `" with the server's --config; read its --help first`
}

// checkReplay applies the rest of the log in a transaction that it discards, and reports a machine.BugError. Other
// checks report damage. A stopped node cannot tell which entries are committed, so all are applied.
func (v *verifier) checkReplay(db *kv.Store, state *machine.Machine) {
	batch := db.Begin()
	defer batch.Discard()
	tx := &countingTx{Tx: batch}
	state.BodiesInLog = true
	for i := state.Applied() + 1; i <= v.log.Last(); i++ {
		v.progress("log entries", int64(i))
		var entry raft.Log
		err := v.log.GetLog(i, &entry)
		if tx.bytes > maxReplayBytes {
			v.add(Check{Name: "replay", OK: true, Warning: true, Summary: fmt.Sprintf("the entries from %d on are too many to try", i),
				Advice: "safe to start: if one of them fails, the server stops and names it"})
			return
		}
		if err == nil && entry.Type == raft.LogCommand {
			_, err = state.Apply(tx, machine.Position{Index: i, Term: entry.Term}, entry.Data)
		}
		if bug, ok := errors.AsType[*machine.BugError](err); ok {
			const uncommitted = ". If no node has stopped at this entry, start this one first: the cluster may discard an uncommitted entry"
			v.fail("replay", true, bug.Error(), BugAdvice(bug, SalvageOptions{From: v.report.Dir})+uncommitted)
		}
		if err != nil {
			return
		}
	}
}

// saveSkipped writes a file to SkippedDir, and returns its path within the new directory. If that directory is
// encrypted, the file is encrypted like a backup, so that it outlives the data keys.
func (s *salvage) saveSkipped(name string, data []byte) (string, error) {
	if s.opts.Keyring.ShouldEncrypt() {
		var sealed bytes.Buffer
		w, err := s.keys.Seal(&sealed, s.opts.Keyring.Keys[0])
		if err != nil {
			return "", err
		}
		_, err = w.Write(data)
		if err := errors.Join(err, w.Close()); err != nil {
			return "", err
		}
		name += ".enc"
		data = sealed.Bytes()
	}
	dir := path.Join(s.opts.To, SkippedDir)
	if err := s.host.FS.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	if err := host.WriteFile(s.host.FS, path.Join(dir, name), data); err != nil {
		return "", err
	}
	return path.Join(SkippedDir, name), s.host.FS.Chmod(path.Join(dir, name), 0o600)
}
