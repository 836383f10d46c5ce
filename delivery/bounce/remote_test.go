package bounce

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

func TestDSNWaitsForItsOriginalInTheObjectStore(t *testing.T) {
	for _, c := range []struct {
		cause         error
		sentAfterADay int
	}{{errors.New("unreachable"), 0}, {body.ErrObjectDamaged, 1}} {
		withFixture(t, func(t *testing.T, f *fixture) {
			var recovered atomic.Bool
			f.openBody = func() (io.ReadCloser, error) {
				if recovered.Load() {
					return io.NopCloser(strings.NewReader(original)), nil
				}
				return io.NopCloser(iotest.ErrReader(&mail.Error{Kind: mail.Unavailable, Err: &body.RemoteError{Err: c.cause}})), nil
			}
			want := func(after time.Duration, want int) {
				t.Helper()
				time.Sleep(after)
				if sent, discarded := f.counts(); sent != want || discarded != 0 {
					t.Fatalf("%v: %d sent and %d discarded, want %d sent", c.cause, sent, discarded, want)
				}
			}
			f.AddPending("anna@example.net")
			want(maxDamagedWait-time.Hour, 0)
			want(2*time.Hour, c.sentAfterADay)
			recovered.Store(true)
			want(2*maxRetryDelay, 1)
			if got := strings.Contains(f.sent[0].body, "text/rfc822-headers"); got != (c.sentAfterADay == 0) {
				t.Errorf("%v: original attached: %t", c.cause, got)
			}
		})
	}
}

// hungStore never loads body 1. All other bodies are local.
type hungStore struct{}

func (hungStore) Prefetch([]spool.BodyID) {}

func (hungStore) Load(ctx context.Context, id spool.BodyID) error {
	if id != 1 {
		return nil
	}
	<-ctx.Done()
	return ctx.Err()
}

func TestHungStoreDoesNotBlockOtherDSNs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.server.RemoteBodies = hungStore{}
		for i := range 3*pageSize + 1 {
			f.AddPending("anna@example.net")
			f.pending[i].Body = spool.BodyID(1 + i/(3*pageSize))
		}
		for _, want := range []int{0, 1} { // the first scan starts the check of the sender
			start := time.Now()
			unsent, _ := f.server.scan(t.Context())
			if sent, _ := f.counts(); sent != want || unsent != 3*pageSize || time.Since(start) > pageLoadTimeout {
				t.Errorf("%d sent and %d left after %s, want %d sent", sent, unsent, time.Since(start), want)
			}
			synctest.Wait()
		}
	})
}

// localBodies stands for a node without an object store.
type localBodies struct{}

func (localBodies) Prefetch([]spool.BodyID) {}

func (localBodies) Load(context.Context, spool.BodyID) error { return nil }
