package objcache

import (
	"context"
	"errors"
	"fmt"
	"time"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/spool/body"
)

// uncachedTimeout limits each call of an Uncached.
const uncachedTimeout = 5 * time.Minute

// Uncached reads remote chunks for a state other than the node's own, such as a diverged or damaged one. It keeps
// nothing, and does not record damage.
type Uncached struct {
	Context context.Context
	Store   func() (objstore.Store, error) // nil if there is no store
	State   body.Reader                    // needed only by Chunk
}

var _ body.Remote = Uncached{}

func (u Uncached) withPack(p body.Pack, read func(context.Context, *pack.Reader) error) error {
	if u.Store == nil {
		return body.ErrNoRemote
	}
	store, err := u.Store()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(u.Context, uncachedTimeout)
	defer cancel()
	return read(ctx, pack.NewReader(store, pack.ID(p.ID).Object(), p.ID, (*pack.Key)(&p.Key)))
}

// Chunk implements body.Remote.
func (u Uncached) Chunk(c body.RemoteChunk) (data []byte, err error) {
	p, err := u.State.Pack(c.Pack)
	if p == nil {
		return nil, errors.Join(err, fmt.Errorf("pack %s has no record", c.Pack))
	}
	err = u.withPack(*p, func(ctx context.Context, r *pack.Reader) error {
		data, err = r.Read(ctx, c.Name(), pack.Location{Offset: c.Offset, Size: c.Size})
		return err
	})
	if err == nil && !c.Matches(data) {
		return nil, fmt.Errorf("chunk %d of body %s has the wrong checksum", c.N, c.Body)
	}
	return data, err
}

// Prefetch implements body.Remote. It does nothing.
func (Uncached) Prefetch([]body.ID) {}

// Contents reads a whole pack and returns its readable chunks, including those that have been deleted or moved. The
// error says why there may be more.
func (u Uncached) Contents(p body.Pack) (chunks []body.RemoteChunk, err error) {
	var damage error
	err = u.withPack(p, func(ctx context.Context, r *pack.Reader) error {
		entries, err := r.Contents(ctx, p.Size)
		if err != nil {
			return err
		}
		return r.ReadMany(ctx, entries, func(i int, data []byte, err error) error {
			if id, ok := body.ParseChunkName(entries[i].Name); err != nil {
				damage = err
			} else if ok {
				chunks = append(chunks, body.RemoteChunk{ChunkID: id, Pack: p.Number, Offset: entries[i].Offset, Size: entries[i].Size,
					Len: uint32(len(data)), Checksum: body.Checksum(data)})
			}
			return nil
		})
	})
	return chunks, errors.Join(err, damage)
}
