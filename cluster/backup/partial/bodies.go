package partial

import (
	"context"
	"io"
	"sync"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// readAhead is the number of bodies that are read from the repository concurrently.
const readAhead = 16

// backupBodies reads the bodies of selected messages from a backup.
type backupBodies struct{ bodies *repository.Bodies }

// locateBodies finds the bodies of copies. It reads nothing if there are none.
func locateBodies(ctx context.Context, b *repository.Reader, copies []*mailCopy) (backupBodies, error) {
	if len(copies) == 0 {
		return backupBodies{}, nil
	}
	wanted := map[spool.BodyID]bool{}
	for _, c := range copies {
		wanted[c.msg.Body] = true
	}
	bodies, err := b.Locate(ctx, func(id spool.BodyID) bool { return wanted[id] })
	return backupBodies{bodies}, err
}

// open opens the body of a copy. The error, also that of Read, satisfies isUnreadable if the body is damaged.
func (b backupBodies) open(ctx context.Context, c *mailCopy) (io.Reader, error) {
	r, size, err := b.bodies.Open(ctx, c.msg.Body)
	if err == nil && size != c.bodySize {
		err = mail.Failf(mail.Broken, "its body has %d bytes instead of %d", size, c.bodySize)
	}
	return r, err
}

// isUnreadable reports whether an error concerns only one body.
func isUnreadable(err error) bool {
	return mail.KindOf(err) == mail.Broken || mail.KindOf(err) == mail.NotFound
}

// readInOrder calls read for up to readAhead items concurrently, and passes the results to use in the order of the
// items. It stops at the first error that use returns.
func readInOrder[T, R any](ctx context.Context, items []T, read func(context.Context, T) (R, error), use func(T, R, error) error) error {
	type result struct {
		value R
		err   error
	}
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var pending []chan result
	for i, item := range items {
		for len(pending) < readAhead && i+len(pending) < len(items) {
			next, done := items[i+len(pending)], make(chan result, 1)
			pending = append(pending, done)
			readers.Go(func() {
				value, err := read(ctx, next)
				done <- result{value, err}
			})
		}
		r := <-pending[0]
		if pending = pending[1:]; ctx.Err() != nil {
			return ctx.Err()
		}
		if err := use(item, r.value, r.err); err != nil {
			return err
		}
	}
	return nil
}
