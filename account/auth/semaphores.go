package auth

import (
	"context"
	"sync"
)

// semaphores is a set of counting semaphores of one size, one for each key. A key takes memory only
// while it is in use, so the listeners' connection limits bound the table.
type semaphores struct {
	size int

	mu   sync.Mutex // guards used and each semaphore's users
	used map[string]*semaphore
}

type semaphore struct {
	tokens chan struct{}
	users  int // holders and waiters
}

func newSemaphores(size int) *semaphores {
	return &semaphores{size: size, used: map[string]*semaphore{}}
}

// acquire waits for a token of key, in order of arrival. ctx comes from withQueueTimeout.
func (s *semaphores) acquire(ctx context.Context, key string) (release func(), err error) {
	s.mu.Lock()
	sem := s.used[key]
	if sem == nil {
		sem = &semaphore{tokens: make(chan struct{}, s.size)}
		s.used[key] = sem
	}
	sem.users++
	s.mu.Unlock()
	unref := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if sem.users--; sem.users == 0 {
			delete(s.used, key)
		}
	}
	select {
	case sem.tokens <- struct{}{}:
		return func() { <-sem.tokens; unref() }, nil
	case <-ctx.Done():
		unref()
		return nil, queueError(ctx)
	}
}
