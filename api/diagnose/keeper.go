package diagnose

import (
	"context"
	"sync"
	"time"

	"bsmtpd/mail"
)

// Figures that cost a look at every row are kept ready while somebody looks.
const (
	keptAge  = 10 * time.Second // none is older
	keptIdle = time.Minute      // nobody has asked for so long: nobody looks any more
)

// keeper counts something again and again while somebody asks for it, so that nobody waits but the
// first. What it knows is dropped when nobody does: of 100,000 queues it takes some 30 MB.
type keeper[T any] struct {
	count func(stop <-chan struct{}) (T, error) // ends early when stop is closed

	stop chan struct{}
	wg   sync.WaitGroup

	mu      sync.Mutex // guards the rest
	ended   bool
	running bool
	asked   time.Time
	first   chan struct{} // closed when there is something
	value   T
	err     error
}

func newKeeper[T any](count func(stop <-chan struct{}) (T, error)) *keeper[T] {
	return &keeper[T]{count: count, stop: make(chan struct{})}
}

// get gives what was counted last.
func (k *keeper[T]) get(ctx context.Context) (T, error) {
	k.mu.Lock()
	k.asked = time.Now()
	if !k.running && !k.ended {
		k.running, k.first = true, make(chan struct{})
		k.wg.Go(k.run)
	}
	first := k.first
	k.mu.Unlock()
	var none T
	if first == nil {
		return none, mail.Fail(mail.Unavailable, "the server is shutting down")
	}
	select {
	case <-first:
	case <-ctx.Done():
		return none, ctx.Err()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.value, k.err
}

func (k *keeper[T]) run() {
	for {
		began := time.Now()
		v, err := k.count(k.stop)
		took := time.Since(began)
		k.mu.Lock()
		k.value, k.err = v, err
		select {
		case <-k.first:
		default:
			close(k.first)
		}
		k.mu.Unlock()
		// The next one is there before this is too old, unless counting takes more than 4 s.
		select {
		case <-k.stop:
			return
		case <-time.After(max(keptAge-time.Second-2*took, took/2)):
		}
		k.mu.Lock()
		if time.Since(k.asked) > keptIdle {
			var none T
			k.value, k.running = none, false
			k.mu.Unlock()
			return
		}
		k.mu.Unlock()
	}
}

// end returns when nothing is read any more.
func (k *keeper[T]) end() {
	k.mu.Lock()
	if !k.ended {
		k.ended = true
		close(k.stop)
	}
	k.mu.Unlock()
	k.wg.Wait()
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
