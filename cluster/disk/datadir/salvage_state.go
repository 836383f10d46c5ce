package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/internal/kv"
	"bsmtpd/spool"
	"bsmtpd/spool/body"

	"github.com/hashicorp/raft"
)

// progressRecords is how many records or entries are handled between two calls of Progress.
const progressRecords = 1000

// fill builds the new state: it copies the readable records, repairs them, applies the rest of the
// log, and repairs again.
func (s *salvage) fill(db *kv.Store, scratch string) (*raft.SnapshotMeta, error) {
	var minApplied uint64 // an entry that the copied state has certainly applied
	var origin Origin
	if s.result.FromLog {
		s.gaps = nil
	} else {
		origin, _ = LoadOrigin(s.state) // if unreadable, assume that the log belongs to this state
		if err := db.Replace(scratch, func(put func(key, value []byte) error) error {
			return s.copyRecords(put, s.findPrefetched(origin), &minApplied)
		}); err != nil {
			return nil, err
		}
	}
	tx := kv.Direct{Store: db}
	repair, err := machine.NewSalvage(tx, s.gaps, max(minApplied, s.snapshotIndex, origin.Applied), s.report)
	if err != nil {
		return nil, err
	}
	if repair.Entry = s.entry; origin.SupersedesLog(s.log.First) { // a snapshot has replaced this log
		repair.Entry = func(uint64) (p machine.Position, entry []byte, ok bool) { return p, nil, false }
	}
	repair.IsOutdated, repair.PackContents = s.mayBeOutdated, s.opts.PackContents
	repair.Protocol = s.protocol
	repair.SkipFailing = s.opts.SkipFailing
	repair.Save = s.saveSkipped
	s.reportGaps(repair.Gaps)
	if err := repair.Prepare(s.opts.Now); err != nil {
		return nil, err
	}
	if !origin.SupersedesLog(s.log.First) {
		if err := s.replay(repair); err != nil {
			return nil, err
		}
	}
	s.opts.Progress("messages", 0)
	if err := repair.Finish(s.opts.Now); err != nil {
		return nil, err
	}
	if err := errors.Join(kv.DeleteAll(tx, kv.Prefix(membership.Prefix)), s.copyMirrorKeys()); err != nil {
		return nil, err
	}
	for q := range (spool.Reader{R: db}).Queues("", &err) {
		s.result.Messages += q.Messages
	}
	stateTerm, termErr := machine.NewestTerm(db) // a lower term would later look like divergence
	err = errors.Join(err, termErr)
	meta := snapshots.SingleNodeMeta(s.result.Node, repair.Machine.Applied(), max(s.term, origin.Term, stateTerm, 1))
	for key, value := range LocalRecords(originOf(meta)) {
		err = errors.Join(err, tx.Set(key, value))
	}
	return meta, err
}

// mayBeOutdated reports whether the damage may hide a newer version of a copied record.
func (s *salvage) mayBeOutdated(key []byte) bool {
	if !s.gaps.Contains(key) {
		return false
	}
	_, err := s.state.Get(key) // reads the newest file first
	return err != nil
}

// entry returns a log entry with commands, if it is readable.
func (s *salvage) entry(index uint64) (machine.Position, []byte, bool) {
	var entry raft.Log
	if s.log.Entry(index, &entry) != nil || entry.Type != raft.LogCommand {
		return machine.Position{}, nil, false
	}
	return machine.Position{Index: index, Term: entry.Term}, entry.Data, true
}

// findPrefetched returns the keys of the chunks that were fetched for a snapshot. They must not be salvaged: they belong
// to no message, and the new cluster uses their IDs for other mail.
func (s *salvage) findPrefetched(origin Origin) prefetch.Keys {
	if keys, err := prefetch.FindFuture(s.state); err == nil {
		return keys
	}
	applied, err := machine.LoadApplied(s.state)
	if err != nil || applied == 0 {
		if _, found, _ := prefetch.Load(s.state); !found {
			return nil
		}
		applied = max(s.log.Last, s.snapshotIndex, origin.Applied) // the replay overwrites the prefetched chunks up to here
	}
	return prefetch.Keys{body.KeysAfter(applied)}
}

// copyRecords passes the replicated records to put, with the bodies from the log. An unreadable chunk becomes an
// empty record. It raises minApplied to the newest entry that has stored a body.
func (s *salvage) copyRecords(put func(key, value []byte) error, prefetched prefetch.Keys, minApplied *uint64) error {
	chunks := bodystore.New(s.log, nil, nil)
	var stale []kv.Range // an older version of these could be deleted history, or a session that has ended
	for _, gap := range s.gaps {
		stale = append(stale, machine.StaleRangesIn(gap.Range)...)
	}
	var count int64
	var lostErr error
	keep := func(key, value []byte) error {
		if count++; count%progressRecords == 0 {
			s.opts.Progress("records", count)
		}
		if _, isLocal := spool.FromLegacyLocalKey(key, value); isLocal || spool.IsLocalKey(key) || slices.ContainsFunc(stale, func(r kv.Range) bool { return r.Contains(key) }) {
			return nil
		}
		if prefetched.Contains(key) {
			return nil
		}
		pos, inLog := body.DecodeLogPos(key, value)
		if id, ok := body.IDFromKey(key); ok && (inLog || len(prefetched) == 0) { // a prefetched chunk proves nothing
			*minApplied = max(*minApplied, machine.LogIndexOf(id))
		}
		if inLog {
			value = nil
			if chunk, err := chunks.Chunk(pos); err == nil {
				value = body.EncodeInline(chunk)
			}
		}
		return put(key, value)
	}
	err := s.state.Salvage(s.gaps, keep, func(key []byte) {
		if _, ok := body.IDFromKey(key); ok {
			lostErr = errors.Join(lostErr, keep(key, nil))
		} else {
			s.addGap(key)
		}
	})
	return errors.Join(err, lostErr)
}

// addGap notes a record whose value is unreadable. Such records of one kind share a gap.
func (s *salvage) addGap(key []byte) {
	kind, _, _ := bytes.Cut(key, []byte("/"))
	end := append(bytes.Clone(key), 0)
	if n := len(s.gaps) - 1; n >= 0 && s.gaps[n].File == "" && bytes.HasPrefix(s.gaps[n].From, append(bytes.Clone(kind), '/')) {
		s.gaps[n].To = end
		return
	}
	s.gaps = append(s.gaps, kv.Gap{From: bytes.Clone(key), To: end})
}

// replay applies the entries that the state lacks. Like a rescue it applies all of them, because
// each may have been acknowledged.
func (s *salvage) replay(repair *machine.Salvage) error {
	last := s.log.Last
	if !s.result.FromLog {
		last = max(last, s.snapshotIndex)
	}
	repair.LastEntry = last
	var unreadable uint64 // the first of the current run of unreadable entries
	endRun := func(next uint64) {
		if unreadable != 0 {
			s.report(spool.Finding{Kind: spool.FindingLost, Text: fmt.Sprintf(
				"log entries %d to %d are unreadable: the messages and changes in them are lost, and messages that they recorded as delivered are sent again", unreadable, next-1)})
		}
		unreadable = 0
	}
	for i := repair.Machine.Applied() + 1; i <= last; i++ {
		if i%progressRecords == 0 {
			s.opts.Progress("log entries", int64(i))
		}
		var entry raft.Log
		err := s.log.Entry(i, &entry)
		if err != nil {
			if unreadable == 0 {
				unreadable = i
			}
			repair.EntriesLost = true
		} else {
			endRun(i)
			s.term = max(s.term, entry.Term)
		}
		if err == nil && entry.Type == raft.LogCommand {
			err = repair.Replay(machine.Position{Index: i, Term: entry.Term}, entry.Data)
		} else {
			err = repair.Machine.Skip(repair.Tx, i)
		}
		if err != nil {
			return err
		}
	}
	endRun(last + 1)
	if s.log.Missing {
		s.report(spool.Finding{Kind: spool.FindingLost, Text: "the log is gone: the messages and changes since the last snapshot are lost"})
	}
	return nil
}

// reportGaps lists what kinds of records each gap may have held.
func (s *salvage) reportGaps(gaps kv.Gaps) {
	for _, gap := range gaps {
		text := fmt.Sprintf("records from %q to %q may be missing or outdated", gap.From, gap.To)
		if kinds := machine.RecordKindsIn(gap.Range); len(kinds) > 0 {
			text += ": " + strings.Join(kinds, ", ")
		}
		s.report(spool.Finding{Kind: spool.FindingCheck, Text: text})
	}
	if spool.CanHideMessages(gaps) {
		s.report(spool.Finding{Kind: spool.FindingLost, Text: "messages, their index and bodies are all damaged, so lost messages may be missing from this list"})
	}
}
