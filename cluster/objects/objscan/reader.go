// Package objscan reads remote chunks in bulk, for backups and verification. [Reader.Read] groups chunks by pack and
// uses no cache, so it does not evict the mail that is being delivered. [Reader.Check] examines every pack.
//
// Both distinguish damage from an outage. A chunk is damaged only if two reads of its current location fail because
// the object is missing or corrupt, and the store is then confirmed to be the cluster's, by its marker or its location.
// Any other failure is an error of kind mail.Unavailable.
package objscan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// The limits of the chunks that a caller should pass to one Read. A batch spans a few packs, whose contents are
// ordered by account and not by body.
const (
	BatchBytes  = 32 << 20
	BatchChunks = 16 << 10
)

const (
	parallelPacks = 8 // packs that one Read accesses at a time
	maxAttempts   = 5 // reads of a chunk that keeps moving
)

// ObjectName returns the name of a pack's object in the store.
func ObjectName(p body.Pack) string { return pack.ID(p.ID).Object() }

// Objects gives access to the cluster's object store.
type Objects struct {
	Store func() (objstore.Store, error)  // fails if the store is not configured
	Check func(ctx context.Context) error // fails unless the store is reachable and is the cluster's
}

// NoMarkerError is the error of Objects.Check for a store that is reachable at the recorded location, but has lost its
// marker.
type NoMarkerError struct{ Err error }

// Error implements error.
func (e NoMarkerError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e NoMarkerError) Unwrap() error { return e.Err }

// Reader reads remote chunks.
type Reader struct {
	Objects Objects     // if it is incomplete, reading a chunk fails
	Live    body.Reader // the current state, for chunks that have moved; its Remote is not used

	// CatchUp waits until Live has all committed changes. It is nil if the node is not running.
	CatchUp func(ctx context.Context) error
}

// Result is the outcome of reading a chunk. Both fields are nil if the chunk has been deleted.
type Result struct {
	Data   []byte
	Damage error // why the chunk is missing or corrupt
}

// unavailable returns the error for a store that cannot be read now. It drops the cause, which a caller could mistake
// for a failure of a backup repository.
func unavailable(ctx context.Context, cause error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return mail.Failf(mail.Unavailable, "cannot read mail from the object store: %v", cause)
}

func (r Reader) store(ctx context.Context) (objstore.Store, error) {
	if r.Objects.Store == nil || r.Objects.Check == nil {
		return nil, unavailable(ctx, body.ErrNoRemote)
	}
	store, err := r.Objects.Store()
	if err != nil {
		return nil, unavailable(ctx, err)
	}
	return store, nil
}

// CheckAccess returns an error unless the store is reachable and belongs to the cluster.
func (r Reader) CheckAccess(ctx context.Context) error { return r.check(ctx, true) }

// CheckLocation is like CheckAccess, but accepts a store that has lost its marker, so that backups continue.
func (r Reader) CheckLocation(ctx context.Context) error { return r.check(ctx, false) }

func (r Reader) check(ctx context.Context, needsMarker bool) error {
	if _, err := r.store(ctx); err != nil {
		return err
	}
	err := r.Objects.Check(ctx)
	if _, noMarker := errors.AsType[NoMarkerError](err); err != nil && (needsMarker || !noMarker) {
		return unavailable(ctx, err)
	}
	return nil
}

// Read returns a Result for each of the chunks, which were found in state. That may be an old snapshot: Read follows a
// chunk that has been rewritten or recalled since.
func (r Reader) Read(ctx context.Context, state kv.Reader, chunks []body.RemoteChunk) ([]Result, error) {
	results, pending := make([]Result, len(chunks)), make([]request, len(chunks))
	for i, c := range chunks {
		pending[i] = request{c, &results[i]}
	}
	damaged := false
	for attempt := 1; len(pending) > 0; attempt++ {
		if attempt > maxAttempts {
			return nil, unavailable(ctx, fmt.Errorf("body %s keeps moving between packs", pending[0].Body))
		}
		if err := r.fetch(ctx, body.Reader{R: state}, pending); err != nil {
			return nil, err
		}
		// A node that is behind may look for a chunk in an object that was rewritten and deleted. An error is ignored,
		// so that a node without a quorum can still back up the rest of its mail.
		if attempt == 1 && r.CatchUp != nil && slices.ContainsFunc(results, func(result Result) bool { return result.Damage != nil }) {
			_ = r.CatchUp(ctx)
		}
		var again []request
		for _, q := range pending {
			if q.result.Damage == nil {
				continue
			}
			current, err := r.relocate(q)
			switch {
			case err != nil:
				return nil, err
			case current == nil:
			case *current == q.RemoteChunk && attempt > 1:
				damaged = true
			default:
				again = append(again, request{*current, q.result})
			}
		}
		pending, state = again, r.Live.R
	}
	if damaged { // every object is missing from a wrong bucket or prefix
		return results, r.CheckLocation(ctx)
	}
	return results, nil
}

// request is a chunk to read, and the place for its outcome.
type request struct {
	body.RemoteChunk
	result *Result
}

// relocate returns the current location of a chunk that could not be read. If the chunk is no longer remote, it sets
// the final result and returns nil.
func (r Reader) relocate(q request) (*body.RemoteChunk, error) {
	data, err := body.Reader{R: r.Live.R, Log: r.Live.Log}.Chunk(q.ChunkID)
	if remote, ok := errors.AsType[*body.RemoteError](err); ok {
		return &remote.Chunk, nil
	}
	if err == nil && data != nil && !q.Matches(data) {
		err = fmt.Errorf("chunk %d of body %s has changed", q.N, q.Body)
	}
	*q.result = Result{Data: data}
	return nil, err
}

// fetch reads each requested chunk once.
func (r Reader) fetch(ctx context.Context, state body.Reader, requests []request) error {
	store, err := r.store(ctx)
	if err != nil {
		return err
	}
	var packs []body.PackNumber
	byPack := map[body.PackNumber][]request{}
	for _, q := range requests {
		if byPack[q.Pack] == nil {
			packs = append(packs, q.Pack)
		}
		byPack[q.Pack] = append(byPack[q.Pack], q)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelPacks)
	for _, number := range packs {
		group.Go(func() error { return fetchPack(ctx, store, state, byPack[number]) })
	}
	return group.Wait()
}

// fetchPack reads chunks that are all in one pack.
func fetchPack(ctx context.Context, store objstore.Store, state body.Reader, requests []request) error {
	p, err := state.Pack(requests[0].Pack)
	if err != nil {
		return err
	}
	if p == nil {
		for _, q := range requests {
			*q.result = Result{Damage: fmt.Errorf("pack %s has no record", q.Pack)}
		}
		return nil
	}
	entries := make([]pack.Entry, len(requests))
	for i, q := range requests {
		entries[i] = pack.Entry{Name: q.Name(), Offset: q.Offset, Size: q.Size}
	}
	err = pack.NewReader(store, ObjectName(*p), p.ID, (*pack.Key)(&p.Key)).ReadMany(ctx, entries, func(i int, data []byte, damage error) error {
		if damage == nil && !requests[i].Matches(data) {
			data, damage = nil, fmt.Errorf("%w: a chunk has the wrong length or checksum", pack.ErrCorrupt)
		}
		*requests[i].result = Result{data, damage}
		return nil
	})
	if err != nil {
		return unavailable(ctx, err)
	}
	return nil
}
