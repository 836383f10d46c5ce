package bodysync

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Two branches of a forked log use the same body IDs for different mail, and a chunk of the wrong branch would show
// one customer's mail to another. Before it fetches anything, a round therefore checks that:
//
//   - the leader's history contains the follower's last applied entry, and that of its prefetch.Marker;
//   - the chunks that both nodes hold have equal lengths, and equal checksums where the records have them;
//   - the newest verifiedChunks of those have equal data. This finds a fork whose branches have equal terms. Older
//     chunks need no such check, because branches differ only after the fork.
const verifiedChunks = 32

// round compares a range of the leader's chunks with the local ones, and fetches those that are missing.
type round struct {
	*session
	applied    Position // the last entry that the node has applied, for the leader's history check
	stateIndex uint64   // the entry at which the local state ends; see checkUnchanged
	listed     uint64   // the index of the previous round's at; 0 in the first round
	gaps       *gaps

	// From the first page; see page.
	at     Position
	below  uint64
	staged []uint64

	// The results of compare.
	firstMissing  chunkID
	missingChunks int
	missingBytes  int64
	newestHeld    []dump.ChunkRef
}

// run covers the chunks from the given one on. When it succeeds, they are durable.
func (r *round) run(ctx context.Context, from chunkID) error {
	r.progress.update(func(m *meter) { m.Phase = PhaseComparing })
	if err := r.eachPage(ctx, from, r.compare); err != nil {
		return err
	}
	if err := r.verifyNewest(ctx); err != nil {
		return err
	}
	r.progress.update(func(m *meter) { m.start(time.Now(), r.missingBytes) })
	if err := r.checkSpace(r.missingBytes); err != nil {
		return err
	}
	r.progress.update(func(m *meter) { m.Phase, m.Cause, m.Stuck = PhaseBodies, "", "" })
	if r.missingChunks > 0 {
		if from.Body == 0 {
			r.f.log.Info("catching up: fetching the mail that this node lacks", "from", r.Leader, "bytes", r.missingBytes)
		}
		// The missing chunks are listed a second time, because there may be too many to keep in memory.
		if err := newTransfer(r).run(ctx); err != nil {
			return err
		}
	}
	return errors.Join(r.f.local.State.Flush(), checkUnchanged(r.f.local.State, r.stateIndex))
}

// eachPage lists the leader's chunks from the given one to the end of the round.
func (r *round) eachPage(ctx context.Context, from chunkID, visit func(page) error) error {
	for {
		req := listRequest{Term: r.Term, From: from, Below: r.below}
		var marker prefetch.Marker
		if r.below == 0 {
			var found bool
			var err error
			if marker, found, err = prefetch.Load(r.f.local.State); err != nil {
				return err
			}
			if found && marker.Index == 0 { // undecodable, so the branch is unknown
				return r.discardPrefetched()
			}
			req.Listed, req.Check = r.listed, []Position{r.applied, Position(marker)}
		}
		p, err := r.f.client.list(ctx, r.Leader, req)
		if err != nil {
			return sourceError{err}
		}
		if r.below == 0 {
			r.at, r.below, r.staged = p.At, p.Below, p.Staged
			switch {
			case p.Excluded[0]:
				return r.diverge(r.applied.Index)
			case p.Excluded[1], marker.IsUnconfirmedBy(machine.Position(p.At)):
				return r.discardPrefetched()
			}
		}
		if err := visit(p); err != nil || !p.More {
			return err
		}
		from = idOf(p.refs[len(p.refs)-1]).next()
	}
}

// compare counts the missing chunks of a page, and notes the newest ones that the node holds.
func (r *round) compare(p page) error {
	missing, held, err := r.split(p.refs)
	if r.missingChunks == 0 && len(missing) > 0 {
		r.firstMissing = idOf(missing[0])
	}
	r.missingChunks += len(missing)
	r.missingBytes += sizeOf(missing)
	held = append(r.newestHeld, held...)
	r.newestHeld = slices.Clone(held[max(0, len(held)-verifiedChunks):])
	return err
}

func sizeOf(refs []dump.ChunkRef) (bytes int64) {
	for _, ref := range refs {
		bytes += int64(ref.Len)
	}
	return bytes
}

// split divides a page of the leader's chunks into those that the node lacks and those that it holds.
func (r *round) split(refs []dump.ChunkRef) (missing, held []dump.ChunkRef, err error) {
	if len(refs) == 0 {
		return nil, nil, nil
	}
	state := r.f.local.State.Snapshot()
	defer state.Close()
	var scanErr error
	next, stop := iter.Pull(dump.StoredChunks(state, refs[0].Key(), &scanErr))
	defer stop()
	local, more := next()
	for _, ref := range refs {
		for more && idOf(local).compare(idOf(ref)) < 0 {
			local, more = next()
		}
		found := more && idOf(local) == idOf(ref)
		if found && differ(local, ref) {
			return nil, nil, r.conflict(ref)
		}
		if found && local.HasChecksum {
			if found, err = r.holds(state, ref.Key()); err != nil {
				return nil, nil, err
			}
		}
		if found {
			held = append(held, ref)
		} else {
			missing = append(missing, ref)
		}
	}
	return missing, held, scanErr
}

// holds reports whether a state has a chunk. A record that refers to a log entry which the node lacks does not
// count: it marks a chunk as lost.
func (r *round) holds(state kv.Reader, key []byte) (bool, error) {
	value, err := state.Get(key)
	if pos, inLog := body.DecodeLogPos(key, value); inLog {
		return r.f.replica.HasEntry(pos.Index), nil
	}
	_, inline := body.DecodeInline(key, value)
	return inline, err
}

// verifyNewest compares the checksums of the data of newestHeld on both nodes.
func (r *round) verifyNewest(ctx context.Context) error {
	var own []dump.ChunkRef
	err := r.f.local.readChunks(r.newestHeld, func(i int, data []byte, err error) error {
		if err == nil {
			own = append(own, frame{length: uint32(len(data)), checksum: checksumOf(data)}.describe(r.newestHeld[i]))
		}
		return nil
	})
	if err != nil || len(own) == 0 {
		return err
	}
	results := map[error][]dump.ChunkRef{}
	err = r.f.client.fetch(ctx, r.Leader, fetchRequest{At: r.at, ChecksumsOnly: true}, own, func(f frame, _ []byte, err error) error {
		results[err] = append(results[err], own[f.ordinal])
		return nil
	})
	switch {
	case err != nil:
		return sourceError{err}
	case len(results[ErrMismatch]) > 0:
		return r.conflict(results[ErrMismatch][0])
	case len(results[nil]) == 0 && len(results[ErrAbsent]) > 0 && len(r.newestHeld) == verifiedChunks:
		return errOutdated // they have been deleted since the listing, and older ones are unverified
	}
	return nil
}

// conflict handles a local chunk that differs from the leader's. It always returns an error.
func (r *round) conflict(ref dump.ChunkRef) error {
	state := r.f.local.State.Snapshot()
	prefetched, err := prefetch.Find(state)
	switch err = errors.Join(err, checkUnchanged(state, r.stateIndex), state.Close()); {
	case err != nil:
		return err
	case prefetched.Contains(ref.Key()):
		return r.discardPrefetched()
	}
	return r.diverge(uint64(ref.Body) / (mail.MaxPlace + 1))
}

func (r *round) diverge(index uint64) error {
	r.refusal = r.f.replica.Diverge(index, r.Attempt, r.at)
	return r.refusal
}

func (r *round) discardPrefetched() error {
	r.f.log.Warn("discarding mail that was fetched from another branch of the Raft log", "leader", r.Leader)
	if err := r.f.replica.DiscardPrefetched(); err != nil {
		return err
	}
	return errOutdated
}
