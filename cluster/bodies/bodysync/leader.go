package bodysync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"sync"
	"time"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/host"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

// pollInterval is the longest time between two requests of a leader to a follower that is catching up.
const pollInterval = time.Second

// Attempt identifies one preparation for a snapshot. It is the request of PathPrepare. The leader repeats it until
// the follower is ready; a new Attempt makes the follower compare all chunks again.
type Attempt struct {
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
	Number uint64 `json:"number"` // increases within a term
}

func (a Attempt) before(b Attempt) bool {
	return a.Term < b.Term || a.Term == b.Term && a.Number < b.Number
}

// prepareReply is the response to an Attempt.
type prepareReply struct {
	Coverage *Coverage `json:"coverage"` // nil until the follower is ready
}

// Coverage describes the chunks that a follower holds durably: those of all bodies with an ID lower than Below,
// with two kinds of exceptions.
type Coverage struct {
	Below   uint64    `json:"below"`
	Staged  []uint64  `json:"staged,omitempty"`  // bodies that were still incomplete when they were listed
	Missing []chunkID `json:"missing,omitempty"` // chunks that the follower could not get

	// Listed is the entry at which the last round began. Chunks that are recalled later are not covered; see Recalls.
	Listed uint64 `json:"listed,omitempty"`
}

// Omit returns the function for dump.Source.Omit, which reports whether the follower holds a chunk.
func (c *Coverage) Omit() func(dump.ChunkRef) bool {
	staged, missing := map[uint64]bool{}, map[chunkID]bool{}
	for _, id := range c.Staged {
		staged[id] = true
	}
	for _, id := range c.Missing {
		missing[id] = true
	}
	return func(ref dump.ChunkRef) bool {
		id := idOf(ref)
		return id.Body < c.Below && !staged[id.Body] && !missing[id]
	}
}

// AwaitPrepared asks a follower to fetch the bodies that it lacks, and waits until it has. It returns nil and no
// error if the follower's build cannot do that. It retries until ctx is done, unless the follower refuses, and passes
// the first of each series of failed requests to onError.
func (c Client) AwaitPrepared(ctx context.Context, follower string, a Attempt, onError func(error)) (*Coverage, error) {
	for failing := false; ; {
		var reply prepareReply
		err := c.call(ctx, follower, PathPrepare, a, func(r io.Reader) error { return rpc.Decode(r, &reply, maxMessageBytes) })
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case err == nil && reply.Coverage != nil:
			return reply.Coverage, nil
		case err == nil: // the follower has delayed its response by pollInterval
			failing = false
		case mail.KindOf(err) == mail.NotFound:
			return nil, nil
		case mail.KindOf(err) == mail.Conflict:
			return nil, err
		default:
			if !failing {
				onError(err)
			}
			failing = true
			host.Sleep(ctx, pollInterval)
		}
	}
}

// AwaitStall polls the progress of a follower that is being sent a snapshot. It returns an error when the follower
// has neither received data nor been installing for stallTimeout, or when ctx is done.
func AwaitStall(ctx context.Context, fetchProgress func(context.Context) (*Progress, error)) error {
	var done int64
	for last := time.Now(); ; {
		if err := host.Sleep(ctx, pollInterval); err != nil {
			return err
		}
		pollCtx, cancel := context.WithTimeout(ctx, stallTimeout/2)
		p, err := fetchProgress(pollCtx)
		cancel()
		switch {
		case err == nil && p != nil && p.Cause == "" && (p.Phase == PhaseInstalling || p.Phase == PhaseState && p.Done != done):
			done, last = p.Done, time.Now()
		case time.Since(last) >= stallTimeout:
			return errors.Join(fmt.Errorf("the snapshot transfer has made no progress for %s", stallTimeout), err)
		}
	}
}

// Attempts numbers a leader's attempts, and holds the result of each until its snapshot is sent. The zero value is
// ready for use.
type Attempts struct {
	mu       sync.Mutex // guards the fields below
	count    uint64
	prepared map[preparedKey]*Coverage
}

type preparedKey struct {
	follower string
	term     uint64
}

// Next returns a new Attempt.
func (a *Attempts) Next(leader string, term uint64) Attempt {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.count++
	return Attempt{leader, term, a.count}
}

// Put stores a result of Client.AwaitPrepared, and drops those of earlier terms.
func (a *Attempts) Put(follower string, term uint64, c *Coverage) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.prepared == nil {
		a.prepared = map[preparedKey]*Coverage{}
	}
	maps.DeleteFunc(a.prepared, func(k preparedKey, _ *Coverage) bool { return k.term < term })
	a.prepared[preparedKey{follower, term}] = c
}

// Take removes and returns what Put has stored.
func (a *Attempts) Take(follower string, term uint64) (c *Coverage, found bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c, found = a.prepared[preparedKey{follower, term}]
	delete(a.prepared, preparedKey{follower, term})
	return c, found
}
