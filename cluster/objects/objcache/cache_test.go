package objcache

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

func TestBodiesOfAnySizeAreReadByteForByte(t *testing.T) {
	withFixture(t, func(f *fixture) {
		ids := f.upload(1, 100, blockSize, 3*blockSize+1, body.ChunkBytes, 3*body.ChunkBytes+7, 1)
		f.mustRead(ids...)
		f.store.requests.Store(0)
		f.mustRead(ids...)
		f.wantRequests(0)
		if !f.cache.IsRemote(ids[0]) || f.cache.IsRemote(f.put(10)) {
			t.Error("IsRemote does not tell remote from local bodies")
		}
	})
}

func TestConcurrentReadsShareARequest(t *testing.T) {
	withFixture(t, func(f *fixture) {
		id := f.upload(50_000)[0]
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() { f.mustRead(id) })
		}
		wg.Wait()
		f.wantRequests(1)
	})
}

func TestReadingInOrderReadsAheadWithinTheCacheSize(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.mustRead(f.upload(repeat(400, 30_000)...)...)
		if n := f.store.requests.Load(); n > 50 {
			t.Errorf("%d requests for 400 neighbors", n)
		}
		if n := f.cache.Health().CachedBytes; n > MinSize {
			t.Errorf("the cache holds %d bytes", n)
		}
	})
}

func TestRetriedLoadsShareRequestsThatExceedTheCache(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var ids []body.ID
		for range 12 {
			ids = append(ids, f.upload(maxRequestBlocks*blockSize-1000)...)
		}
		for range 5 {
			for _, id := range ids {
				ctx, cancel := context.WithTimeout(f.t.Context(), time.Microsecond)
				f.cache.Load(ctx, id) // times out
				cancel()
			}
		}
		time.Sleep(time.Second)
		f.wantRequests(int64(len(ids)))
		f.cache.mu.Lock()
		if n := len(f.cache.blocks.byKey) * blockSize; n > MinSize {
			t.Errorf("the cache holds %d bytes", n)
		}
		f.cache.mu.Unlock()
		f.mustRead(ids...)
	})
}

func TestScatteredBodiesArePrefetchedInParallel(t *testing.T) {
	withFixture(t, func(f *fixture) {
		ids := f.uploadScattered(100)
		start := time.Now()
		f.cache.Prefetch(ids)
		f.mustRead(ids...)
		f.wantRequests(100)
		if took := time.Since(start); took > 2*latency || f.store.peak > maxRequests {
			t.Errorf("took %s with up to %d requests at once", took, f.store.peak)
		}
	})
}

func TestReaderDoesNotWaitBehindPrefetching(t *testing.T) {
	withFixture(t, func(f *fixture) {
		ids := f.uploadScattered(2*maxPrefetchRequests + 1)
		start := time.Now()
		f.cache.Prefetch(ids)
		f.mustRead(ids[len(ids)-1])
		if took := time.Since(start); took != latency {
			t.Errorf("took %s", took)
		}
	})
}

func TestPrefetchingDoesNotEvictUnreadData(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var queues [][]body.ID
		for range 6 {
			queues = append(queues, f.upload(repeat(5, 200_000)...))
			f.cache.Prefetch(queues[len(queues)-1])
		}
		time.Sleep(time.Second)
		f.store.requests.Store(0)
		f.mustRead(queues[0]...)
		f.wantRequests(0)
	})
}

func TestCorruptReplyIsRetried(t *testing.T) {
	withFixture(t, func(f *fixture) {
		id := f.upload(5000)[0]
		f.store.corruptReplies.Store(readAttempts - 1)
		f.mustRead(id)
		if damage := f.packOf(id).Damage; damage != "" {
			t.Errorf("the pack is marked as damaged: %s", damage)
		}
	})
}

func TestDamageIsRecordedAndHealsWithTheObject(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"missing":   func([]byte) []byte { return nil },
		"truncated": func(b []byte) []byte { return b[:1000] },
		"corrupt":   func(b []byte) []byte { b[1000]++; return b },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				id, other := f.upload(5000)[0], f.upload(5000)[0]
				object := pack.ID(f.packOf(id).ID).Object()
				intact := f.store.set(object, nil)
				f.store.set(object, damage(bytes.Clone(intact)))
				for range 5 {
					if err := f.read(id); !errors.Is(err, body.ErrObjectDamaged) || mail.KindOf(err) != mail.Unavailable {
						t.Fatal(err)
					}
				}
				f.wantRequests(readAttempts + 1)
				if f.packOf(id).Damage == "" {
					t.Error("the damage is not recorded")
				}
				f.mustRead(other)
				f.store.set(object, intact)
				time.Sleep(recheckAfter)
				f.mustRead(id)
			})
		})
	}
}

func TestNodeThatIsBehindFindsARewrittenChunk(t *testing.T) {
	withFixture(t, func(f *fixture) {
		id := f.upload(5000)[0]
		old := f.packOf(id)
		f.store.set(pack.ID(old.ID).Object(), nil)
		f.catchUp = func() error { return errors.New("no leader") }
		if err := f.read(id); !body.IsRemoteError(err) || errors.Is(err, body.ErrObjectDamaged) {
			t.Fatal(err)
		}
		f.catchUp = func() error { f.pack(old.Number, id); return nil }
		f.mustRead(id)
		if f.marks != 0 {
			t.Error("damage was reported")
		}
	})
}

func TestFailingStoreFailsFastAndIsProbed(t *testing.T) {
	for name, fault := range map[string]func(context.Context, string) error{
		"no data from the store": hang,
		"access denied":          func(context.Context, string) error { return objstore.ErrDenied },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				ids := f.uploadScattered(3)
				f.mustRead(ids[0])
				synctest.Wait() // the request records its success after the read has returned
				f.store.setFault(fault)
				start := time.Now()
				if err := f.read(ids[1]); !body.IsRemoteError(err) || time.Since(start) > stallTimeout {
					t.Fatal(err, time.Since(start))
				}
				time.Sleep(time.Minute)
				before := time.Now()
				if err := f.read(ids[2]); !body.IsRemoteError(err) || time.Since(before) != 0 {
					t.Fatal(err, time.Since(before))
				}
				f.mustRead(ids[0])
				if h := f.cache.Health(); !h.FailingSince.Equal(start) || !strings.Contains(h.LastError, name) {
					t.Errorf("%+v", h)
				}
				f.store.setFault(nil)
				time.Sleep(stallTimeout + 2*probeInterval)
				if h := f.cache.Health(); !h.FailingSince.IsZero() {
					t.Errorf("%+v", h)
				}
				f.mustRead(ids...)
			})
		})
	}
}

func TestOneFailingObjectDoesNotBlockTheOthers(t *testing.T) {
	withFixture(t, func(f *fixture) {
		ids := f.uploadScattered(3)
		f.mustRead(ids[0])
		bad := pack.ID(f.packOf(ids[1]).ID).Object()
		f.store.setFault(func(ctx context.Context, name string) error {
			if name == bad {
				return hang(ctx, name)
			}
			return nil
		})
		if f.read(ids[1]) == nil {
			t.Fatal("the read succeeded")
		}
		time.Sleep(2 * latency)
		f.mustRead(ids[2])
	})
}

func TestLoadEndsWithItsContextWhileTheRequestContinues(t *testing.T) {
	withFixture(t, func(f *fixture) {
		id := f.upload(2 * body.ChunkBytes)[0]
		ctx, cancel := context.WithTimeout(context.Background(), latency/2)
		defer cancel()
		if err := f.cache.Load(ctx, id); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		time.Sleep(latency)
		if err := f.cache.Load(ctx, id); err != nil {
			t.Fatal(err)
		}
		f.mustRead(id)
		if err := f.cache.Load(ctx, f.upload(100)[0]); err == nil {
			t.Error("an uncached body was loaded after the deadline")
		}
		synctest.Wait()
		f.wantRequests(1)
	})
}

func TestCloseEndsReadsImmediately(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.store.setFault(hang)
		var wg sync.WaitGroup
		start := time.Now()
		for _, id := range f.uploadScattered(maxRequests + 5) {
			wg.Go(func() {
				if err := f.read(id); !errors.Is(err, errClosed) {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		f.cache.Close()
		if wg.Wait(); time.Since(start) != 0 {
			t.Errorf("took %s", time.Since(start))
		}
	})
}

func TestIsLoadedMakesNoRequest(t *testing.T) {
	withFixture(t, func(f *fixture) {
		id := f.upload(2 * body.ChunkBytes)[0]
		if f.cache.IsLoaded(id) {
			t.Error("a body is loaded before it was requested")
		}
		synctest.Wait()
		f.wantRequests(0)
		if f.cache.Prefetch([]body.ID{id}); f.cache.IsLoaded(id) {
			t.Error("a body is loaded during its request")
		}
		if time.Sleep(2 * latency); !f.cache.IsLoaded(id) {
			t.Error("a prefetched body is not loaded")
		}
	})
}

// The bodies are incompressible, so they are decrypted in the decoder's own buffer.
func TestChunkIsNotOverwrittenByLaterReads(t *testing.T) {
	withFixture(t, func(f *fixture) {
		ids := f.uploadScattered(20)
		var chunks [][]byte
		for _, id := range ids {
			chunk, err := f.state().Chunk(body.ChunkID{Body: id})
			if err != nil {
				t.Fatal(err)
			}
			chunks = append(chunks, chunk)
		}
		for i, id := range ids {
			if !bytes.Equal(chunks[i], f.bodies[id]) {
				t.Errorf("body %s has the wrong content", id)
			}
		}
	})
}
