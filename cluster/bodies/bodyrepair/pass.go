package bodyrepair

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// maxPageKeys is the number of records that are scanned with one database snapshot.
const maxPageKeys = 1 << 16

var (
	errNoPeers      = errors.New("the cluster has no other member")
	errUnverifiable = errors.New("the member's copy cannot be verified until all nodes are upgraded")
)

// result is the outcome of a pass.
type result struct {
	repaired, bytes int64
	sources         []string // the members that have supplied chunks

	left    int             // chunks that are still unreadable
	damage  *kv.DamageError // of one of them; nil if all are lost rather than damaged
	refusal error           // why the last member that was asked has not supplied one of them
	err     error           // ended the pass early
}

// pass is one attempt to repair the chunks that a list of reports concerns.
type pass struct {
	Node
	result
	ctx   context.Context
	epoch uint64

	scanLog  bool             // check the log-resident chunks in segments, and fetch the lost ones
	allLog   bool             // segments stands for all segments
	segments map[uint64]bool  // damaged segments, by first entry
	blobKeys []kv.Range       // the keys whose values may be in a damaged blob file
	replaced kv.Range         // covers the repaired values of blob files
	skipped  map[string]error // members whose RPC has failed, which are not asked again
}

// chunk is a chunk that may be unreadable.
type chunk struct {
	dump.ChunkRef
	record []byte          // its log position, encoded; nil if its value is in a blob file
	damage *kv.DamageError // set by unreadable, unless the chunk is lost
	stored bool            // set by fetch
}

// isIn reports whether the chunk's record is unchanged. It does not read a blob value: pebble spends seconds on
// each read of a large damaged block, in search of a flipped bit.
func (c chunk) isIn(state *kv.Snapshot) (found bool, err error) {
	key := c.Key()
	for _, v := range state.ScanSizes(key, kv.PrefixEnd(key), body.LogPosBytes, &err) {
		found = bytes.Equal(v.Bytes, c.record) && (c.record != nil || v.Len == c.Len+1)
	}
	return found && err == nil, err
}

func (p *pass) run(reports []Report) (err error) {
	p.skipped = map[string]error{}
	start := p.plan(reports)
	if len(p.blobKeys) > 0 {
		p.DB.CheckBlobFooters()
	}
	ranges := p.blobKeys
	if from, to := body.ChunkKeyRange(); p.scanLog {
		// The later chunks of a body have keys far from their log entries, so all keys are scanned. The reported
		// entries come first, because a reader is waiting for them.
		first := body.ChunkKey(mail.NewID(start, 0), 0)
		ranges = []kv.Range{{From: first, To: to}, {From: from, To: first}}
	}
	for _, keys := range ranges {
		for keys.From != nil && err == nil {
			var suspects []chunk
			if suspects, keys.From, err = p.scan(keys); err == nil {
				err = p.repair(suspects)
			}
		}
	}
	if p.repaired > 0 {
		err = errors.Join(err, p.DB.Flush())
	}
	if err == nil && p.replaced.From != nil { // ends the references to the damaged file
		err = p.DB.Compact(p.ctx, p.replaced.From, p.replaced.To)
		p.DB.CheckBlobFooters()
	}
	return err
}

// plan selects the chunks to check, and returns the log entry with whose bodies to start.
func (p *pass) plan(reports []Report) (start uint64) {
	from, to := body.ChunkKeyRange()
	all := kv.Range{From: from, To: to}
	p.segments, start = map[uint64]bool{}, math.MaxUint64
	var files []string
	var keys [][]byte
	for _, r := range reports {
		switch {
		case r.All:
			p.scanLog, p.allLog, p.blobKeys = true, true, []kv.Range{all}
			return 0
		case r.File != "":
			files = append(files, r.File)
		case r.Key != nil:
			keys = append(keys, r.Key)
		default:
			p.scanLog = true
			if first, _, ok := p.Segment(r.Entry); ok {
				p.segments[first], start = true, min(start, first)
			} else if r.Entry != 0 {
				start = min(start, r.Entry)
			}
		}
	}
	if len(files) > 0 || len(keys) > 0 {
		p.blobKeys = p.DB.BlobKeys(all, files, keys)
	}
	if start == math.MaxUint64 {
		start = 0
	}
	return start
}

// scan returns the next chunks to check, without reading their data, and the key at which to continue, or nil.
func (p *pass) scan(keys kv.Range) (suspects []chunk, next []byte, err error) {
	state := p.DB.Snapshot()
	defer state.Close()
	scanned := 0
	var first, last uint64 // the segment of the previous log-resident chunk
	for key, v := range state.ScanSizes(keys.From, keys.To, body.LogPosBytes, &err) {
		if scanned++; scanned > maxPageKeys || len(suspects) == bodysync.MaxFetchChunks {
			next = bytes.Clone(key)
			break
		}
		id, n, ok := body.ParseChunkKey(key)
		pos, inLog := body.DecodeLogPos(key, v.Bytes)
		switch {
		case !ok:
		case inLog && p.scanLog:
			held := first <= pos.Index && pos.Index <= last
			if !held {
				first, last, held = p.Segment(pos.Index)
			}
			if !held || p.allLog || p.segments[first] {
				ref := dump.ChunkRef{Body: id, N: n, Len: int(pos.Len), Checksum: pos.Checksum, HasChecksum: true}
				suspects = append(suspects, chunk{ChunkRef: ref, record: bytes.Clone(v.Bytes)})
			}
		case v.Len >= kv.MinBlobBytes && slices.ContainsFunc(p.blobKeys, func(r kv.Range) bool { return r.Contains(key) }):
			suspects = append(suspects, chunk{Body: id, N: n, Len: v.Len - 1})
		}
	}
	return suspects, next, errors.Join(err, p.CheckEpoch(p.epoch), p.ctx.Err())
}

// repair replaces the unreadable ones among the suspects, asking one member after the other.
func (p *pass) repair(suspects []chunk) error {
	bad, at, err := p.unreadable(suspects)
	refusal := errNoPeers
	for _, peer := range p.Peers() {
		if len(bad) == 0 || err != nil {
			return err
		}
		if refusal = p.skipped[peer]; refusal == nil {
			refusal, err = p.fetch(peer, at, bad)
		}
		if err == nil {
			bad, err = p.remaining(bad)
		}
	}
	for _, c := range bad {
		if p.left, p.refusal = p.left+1, refusal; c.damage != nil {
			p.damage = c.damage
		}
	}
	return err
}

// remaining returns the chunks that have neither been stored nor changed otherwise.
func (p *pass) remaining(chunks []chunk) (left []chunk, err error) {
	state := p.DB.Snapshot()
	defer state.Close()
	for _, c := range chunks {
		if c.stored {
			continue
		}
		if found, err := c.isIn(state); err != nil {
			return nil, err
		} else if found {
			left = append(left, c)
		}
	}
	return left, p.CheckEpoch(p.epoch)
}

// unreadable returns the chunks that cannot be read, and the log position of the state in which they exist.
func (p *pass) unreadable(suspects []chunk) (bad []chunk, at bodysync.Position, err error) {
	if len(suspects) == 0 {
		return nil, at, nil
	}
	state, log := p.DB.Snapshot(), p.NewLog()
	defer state.Close()
	for _, c := range suspects {
		v, err := state.Get(c.Key())
		if pos, inLog := body.DecodeLogPos(c.Key(), v); inLog {
			_, err = log.Chunk(pos)
		}
		c.damage, _ = errors.AsType[*kv.DamageError](err)
		switch {
		case err == nil: // readable, or deleted
		case c.damage != nil || mail.KindOf(err) == mail.NotFound:
			bad = append(bad, c)
		default:
			return nil, at, err
		}
		if err := p.ctx.Err(); err != nil {
			return nil, at, err
		}
	}
	// The applied position does not identify the branch of the log to which a prefetched chunk belongs.
	prefetched, err := prefetch.Find(state)
	if err != nil {
		return nil, at, err
	}
	bad = slices.DeleteFunc(bad, func(c chunk) bool { return prefetched.Contains(c.Key()) })
	at, err = bodysync.PositionOf(state)
	return bad, at, errors.Join(err, p.CheckEpoch(p.epoch))
}

// fetch requests chunks from a member and stores them. refusal is why the member has not supplied some, and err is
// a local error.
func (p *pass) fetch(peer string, at bodysync.Position, chunks []chunk) (refusal, err error) {
	refs := make([]dump.ChunkRef, len(chunks))
	for i, c := range chunks {
		refs[i] = c.ChunkRef
	}
	rpcErr := p.Fetch(p.ctx, peer, at, refs, func(i int, data []byte, failure error) error {
		if failure == nil && at.Index == 0 && !refs[i].HasChecksum { // the member may be on another branch of the log
			failure = errUnverifiable
		}
		if failure != nil {
			refusal = fmt.Errorf("%s: %w", peer, failure)
			return nil
		}
		err = p.store(peer, chunks[i], data)
		chunks[i].stored = err == nil
		return err
	})
	if rpcErr != nil && err == nil {
		refusal = fmt.Errorf("%s: %w", peer, rpcErr)
		p.skipped[peer] = refusal
	}
	return refusal, err
}

// store writes the data of a chunk into its record, unless the record has changed.
func (p *pass) store(peer string, c chunk, data []byte) error {
	key, unchanged := c.Key(), false
	err := p.WriteLocal(func(tx kv.Tx) error {
		if err := p.CheckEpoch(p.epoch); err != nil {
			return err
		}
		state := p.DB.Snapshot()
		defer state.Close()
		var err error
		if unchanged, err = c.isIn(state); !unchanged {
			return err
		}
		return tx.Set(key, body.EncodeInline(data))
	})
	if err != nil || !unchanged {
		return err
	}
	p.repaired, p.bytes = p.repaired+1, p.bytes+int64(len(data))
	if !slices.Contains(p.sources, peer) {
		p.sources = append(p.sources, peer)
	}
	if c.record == nil {
		if p.replaced.From == nil || bytes.Compare(key, p.replaced.From) < 0 {
			p.replaced.From = key
		}
		p.replaced.To = slices.MaxFunc([][]byte{p.replaced.To, kv.PrefixEnd(key)}, bytes.Compare)
	}
	return nil
}
