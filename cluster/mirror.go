package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/machine"
	"bsmtpd/spool"
)

// Mirrors reads which domains have encrypted copies, as applied here. DirectoryVersion changes with that, too.
func (n *store) Mirrors() catalog.Reader { return catalog.Reader{R: n.db} }

// mirroring is what HasMirrors has found in the rows of a DirectoryVersion.
type mirroring struct {
	version uint64
	some    bool
}

// HasMirrors reports whether any domain has a mirror, or may have. It is asked for every message.
func (n *store) HasMirrors() bool {
	version := n.DirectoryVersion()
	if k := n.shown.mirrors.Load(); k != nil && k.version == version {
		return k.some
	}
	some, err := n.Mirrors().Any()
	if err != nil {
		return true
	}
	n.shown.mirrors.Store(&mirroring{version, some})
	return some
}

// MayMirror says why not all members can.
func (n *store) MayMirror() error { return n.allowed(catalog.Set{}) }

// StageCopy stages a text to its end. As in stage, large ones take turns; small ones, which are most, do not.
// about is how many bytes it is likely to have at most.
func (n *proposer) StageCopy(ctx context.Context, text io.Reader, about int64) (id spool.BodyID, err error) {
	for number, last := 0, false; !last; number, about = number+1, spool.ChunkBytes {
		room := spool.ChunkBytes
		if about <= smallChunk {
			room = smallChunk
		}
		chunk := n.pool.get(room)
		size, err := io.ReadFull(text, *chunk)
		if last = err == io.EOF || err == io.ErrUnexpectedEOF; err != nil && !last {
			return 0, fmt.Errorf("read the message: %w", err)
		}
		if size == 0 {
			break
		}
		if number == 0 && !last {
			select {
			case n.staging <- struct{}{}:
				defer func() { <-n.staging }()
			case <-ctx.Done():
				return 0, errors.New("too many large messages are waiting to be stored")
			}
		}
		s, err := propose[spool.Staged](ctx, n, spool.Stage{Body: id, N: number}, (*chunk)[:size])
		if err != nil {
			return 0, err
		}
		n.pool.put(chunk)
		id = s.Body
	}
	return id, nil
}

// Resend queues the message of a copy again; errors are as of mirrors.Resent.Apply.
func (n *proposer) Resend(ctx context.Context, of catalog.Resent, a spool.Arrive, body io.Reader) (spool.Enqueued, error) {
	return n.keep(ctx, a.Enqueue, body, func(m spool.Enqueue) any {
		a.Enqueue = m
		return machine.Resend{Of: of, Message: a}
	})
}
