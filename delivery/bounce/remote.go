package bounce

import (
	"context"
	"errors"
	"fmt"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

const (
	// pageLoadTimeout is how long a page of DSNs waits for originals from the object store. The others are retried.
	pageLoadTimeout = 2 * time.Second

	// maxDamagedWait is how long a DSN waits for a damaged object to be restored. It is then sent without the original,
	// because the sender must still learn of the failure.
	maxDamagedWait = 24 * time.Hour
)

// RemoteBodies loads the bodies that are in the object store into this node's cache.
type RemoteBodies interface {
	// Prefetch starts loading bodies. It does not block.
	Prefetch(ids []spool.BodyID)
	// Load waits until reading a body will probably not block. If ctx ends first, loading continues.
	Load(ctx context.Context, id spool.BodyID) error
}

// originalLoader loads the originals for the pages of one scan, so that a slow object store does not delay the DSNs
// for local mail. After one timeout it no longer waits.
type originalLoader struct {
	bodies RemoteBodies
	slow   bool
}

// load returns an error for each group whose original is not available now.
func (l *originalLoader) load(ctx context.Context, groups []group) []error {
	errs := make([]error, len(groups))
	ctx, cancel := context.WithTimeout(ctx, pageLoadTimeout)
	defer cancel()
	if l.slow {
		cancel()
	} else {
		ids := make([]spool.BodyID, len(groups))
		for i := range groups {
			ids[i] = groups[i][0].Body
		}
		l.bodies.Prefetch(ids)
	}
	for i := range groups {
		if err := l.bodies.Load(ctx, groups[i][0].Body); err != nil {
			errs[i] = fmt.Errorf("the original of %s is not available: %w", groups[i][0].Key.ID, &body.RemoteError{Err: err})
		}
	}
	l.slow = ctx.Err() != nil
	return errs
}

// mustWait reports whether a DSN must wait because reading its original failed with err.
func mustWait(dsn *spool.PendingDSN, err error) bool {
	return body.IsRemoteError(err) && (!errors.Is(err, body.ErrObjectDamaged) || mail.At(time.Now()).Sub(dsn.Created) < maxDamagedWait)
}
