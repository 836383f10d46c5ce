package objscan

import (
	"context"
	"errors"
	"path"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/spool/body"
)

// packPage is the number of pack records that Check reads with one scan of the state.
const packPage = 1024

// Depth says how thoroughly Check examines a pack.
type Depth uint8

// The depths of a check.
const (
	// Full reads every chunk.
	Full Depth = iota

	// Quick lists the objects. It reads a pack only if that is missing, has the wrong size or is marked as damaged.
	Quick

	// AssumeLost does not access the store, and reports every chunk as missing.
	AssumeLost
)

// The values of Finding.Reason. They are stored in body.Pack.Damage, and must not change.
const (
	ReasonMissing = "the object is missing"
	ReasonCorrupt = "the object is corrupt"
)

// DamageAccepted is the body.Pack.Damage of a pack that lacks only removed mail, which no backup could supply.
// It must not change.
const DamageAccepted = "the object lacks only removed mail"

// CountDamaged returns the number of packs that are marked as damaged, except those with DamageAccepted.
func CountDamaged(state body.Reader) int64 {
	totals, err := state.RemoteTotals()
	if totals.DamagedPacks == 0 {
		return 0
	}
	for p := range state.Packs(0, &err) { // after an error the count is too high
		if p.State == body.PackStored && p.Damage == DamageAccepted {
			totals.DamagedPacks--
		}
	}
	return max(totals.DamagedPacks, 0)
}

// Finding is the result of reading one pack.
type Finding struct {
	Pack    body.Pack
	Reason  string             // empty if all of its chunks are readable
	Damaged []body.RemoteChunk // the unreadable ones

	IsMissing bool // the object does not exist
}

// Totals counts what Check has examined.
type Totals struct {
	Packs     int64
	Bytes     int64 // size of their live chunks in the store
	ReadBytes int64 // the part of Bytes that was read
}

// Check examines the packs that hold mail, and calls visit for each one that it has read. progress may be nil.
func (r Reader) Check(ctx context.Context, depth Depth, progress func(done, total int64), visit func(Finding) error) (t Totals, err error) {
	all, err := r.Live.RemoteTotals()
	if err != nil {
		return t, err
	}
	var sizes map[pack.ID]int64
	if depth != AssumeLost {
		err = r.CheckAccess(ctx)
	}
	if err == nil && depth == Quick {
		sizes, err = r.listSizes(ctx)
	}
	if err != nil {
		return t, err
	}
	err = r.eachStoredPack(func(p body.Pack) error {
		if progress != nil {
			progress(t.Bytes, all.LiveBytes)
		}
		t.Packs++
		t.Bytes += p.LiveBytes
		if depth == Quick && sizes[p.ID] == p.Size && p.Damage == "" { // a pack that is newer than the listing is read
			return ctx.Err()
		}
		if depth != AssumeLost {
			t.ReadBytes += p.LiveBytes
		}
		f, err := r.checkPack(ctx, p, depth)
		if err != nil {
			return err
		}
		return visit(f)
	})
	return t, err
}

// listSizes returns the size of each pack in the store.
func (r Reader) listSizes(ctx context.Context) (map[pack.ID]int64, error) {
	store, err := r.store(ctx)
	if err != nil {
		return nil, err
	}
	sizes := map[pack.ID]int64{}
	err = store.List(ctx, path.Dir(ObjectName(body.Pack{})), func(o objstore.Object) error {
		if id, err := pack.ParseID(path.Base(o.Name)); err == nil && o.Name == ObjectName(body.Pack{ID: id}) {
			sizes[id] = o.Size
		}
		return nil
	})
	if err != nil {
		return nil, unavailable(ctx, err)
	}
	return sizes, nil
}

// eachStoredPack calls visit for each stored pack, including those that a compaction adds meanwhile. No scan is open
// during a call, because it would keep deleted records on disk for hours.
func (r Reader) eachStoredPack(visit func(body.Pack) error) (err error) {
	for after := body.PackNumber(0); ; {
		var page []body.Pack
		for p := range r.Live.Packs(after, &err) {
			if page = append(page, p); len(page) == packPage {
				break
			}
		}
		if err != nil || len(page) == 0 {
			return err
		}
		for _, p := range page {
			if after = p.Number; p.State != body.PackStored {
				continue
			}
			if err := visit(p); err != nil {
				return err
			}
		}
	}
}

// checkPack reads the live chunks of a pack.
func (r Reader) checkPack(ctx context.Context, p body.Pack, depth Depth) (f Finding, err error) {
	f.Pack = p
	var chunks []body.RemoteChunk
	for c := range r.Live.PackChunks(p.Number, 0, &err) {
		chunks = append(chunks, c)
	}
	if err == nil && depth == AssumeLost && len(chunks) > 0 {
		return Finding{Pack: p, Reason: ReasonMissing, Damaged: chunks, IsMissing: true}, ctx.Err()
	}
	for err == nil && len(chunks) > 0 {
		n, size := 0, 0
		for ; n < len(chunks) && size < BatchBytes; n++ {
			size += int(chunks[n].Len)
		}
		var results []Result
		if results, err = r.Read(ctx, r.Live.R, chunks[:n]); err == nil {
			err = r.addDamage(&f, chunks[:n], results)
		}
		chunks = chunks[n:]
	}
	return f, err
}

// addDamage adds the damaged chunks to f, except those that Read has followed to another pack.
func (r Reader) addDamage(f *Finding, chunks []body.RemoteChunk, results []Result) error {
	for i, result := range results {
		if result.Damage == nil {
			continue
		}
		current, err := r.Live.RemoteChunk(chunks[i].ChunkID)
		if err != nil {
			return err
		}
		if current == nil || *current != chunks[i] {
			continue
		}
		f.Damaged = append(f.Damaged, chunks[i])
		f.IsMissing = errors.Is(result.Damage, objstore.ErrNotFound)
		f.Reason = ReasonCorrupt
		if f.IsMissing {
			f.Reason = ReasonMissing
		}
	}
	return nil
}
