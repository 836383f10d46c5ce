package offload

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// settle is long enough for mail to be uploaded with testConfig.
const settle = 16 * time.Second

func run(t *testing.T, test func(t *testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

func TestOldMailIsPackedByAccount(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		items := append(fx.send(3, 1000, "carol", "alice"), fx.send(1, 2*body.ChunkBytes+1, "bob")...)
		time.Sleep(9 * time.Second)
		fx.wantRemote(0)
		fx.send(1, 500, "alice")
		time.Sleep(7 * time.Second)
		fx.wantRemote(6000 + 2*body.ChunkBytes + 1)
		fx.checkMail()
		fx.wantWarning("")

		var want, got []body.ID
		for _, i := range []int{1, 3, 5, 6, 6, 6, 0, 2, 4} {
			id := fx.bodyOf(items[i])
			if summary, _ := fx.bodies().Summary(id); string(summary) != fmt.Sprint(len(fx.mail[items[i]])) {
				t.Errorf("the summary of message %d is %q", i, summary)
			}
			want = append(want, id)
		}
		var err error
		for c := range fx.bodies().PackChunks(slices.Collect(fx.bodies().Packs(0, &err))[0].Number, 0, &err) {
			got = append(got, c.Body)
		}
		if !slices.Equal(got, want) || err != nil {
			t.Errorf("the pack holds %v, %v; want %v", got, err, want)
		}
		names, _ := b.packs()
		b.with(func() {
			if bytes.Contains(b.objects[names[0]].data, fx.mail[items[0]][:32]) {
				t.Error("the pack is not encrypted")
			}
		})
	})
}

func TestStagedBodyMovesOnceCommitted(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, _ := newEnabledFixture(t)
		fx.send(1, 1000, "alice")
		slow, sender := io.Pipe()
		go func() {
			sender.Write(make([]byte, 5*body.ChunkBytes))
			time.Sleep(settle + time.Second)
			sender.Write([]byte{1})
			sender.Close()
		}()
		go fx.node.Enqueue(t.Context(), spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: 5*body.ChunkBytes + 1,
			Targets: []spool.Target{{Queue: spool.AccountQueue("alice"), To: []mail.Recipient{{Address: "info@example.org"}}}}}, slow)
		time.Sleep(settle)
		fx.wantRemote(1000)
		time.Sleep(settle)
		fx.wantRemote(1000 + 5*body.ChunkBytes + 1)
	})
}

func TestFillingDiskMovesMailEarlyAndIsFreed(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		cfg := testConfig()
		cfg.MoveAfter = time.Hour
		fx.SetConfig(cfg)
		const count, size = 100, 200 << 10
		fx.send(count, size, "alice")
		time.Sleep(settle)
		retained := func() int {
			names, _ := fx.disk.List("/data/" + datadir.RetainedDir)
			return len(names)
		}
		if fx.wantRemote(0); retained() == 0 {
			t.Fatal("no segment is retained")
		}
		fx.free.Store(5 << 30)
		time.Sleep(10 * time.Second)
		fx.wantRemote(count * size)
		if names, _ := b.packs(); len(names) != 2 || retained() != 0 {
			t.Errorf("there are %d packs and %d retained segments, want 2 and 0", len(names), retained())
		}
		fx.checkMail()
	})
}

// Recalled chunks are in the state store, like those that were copied out of the log.
func TestStateStoreIsFreedAfterAnUpload(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, _ := newEnabledFixture(t)
		const count, size = 5, 200 << 10 // too few chunks for an idle node's own reclaiming
		fx.send(count, size, "alice")
		time.Sleep(settle)
		fx.must(fx.Drain(t.Context(), false))
		time.Sleep(3 * time.Second)
		fx.must(fx.node.StateStore().Flush())
		stateBytes := func() int64 {
			m := kv.Metrics(fx.node.StateStore())
			return int64(m.BlobFiles.LiveSize) + m.Total().TablesSize
		}
		if n := stateBytes(); n < count*size {
			t.Fatalf("the state store has only %d bytes", n)
		}
		fx.must(fx.Enable(t.Context()))
		time.Sleep(settle + renewInterval)
		if fx.wantRemote(count * size); stateBytes() > size {
			t.Errorf("the state store still has %d bytes", stateBytes())
		}
	})
}

func TestSteadyMailFillsPacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var u uploader
		packs := 0
		for i := range 100_000 { // 100 messages a second
			u.backlog.add(candidate{Len: 50 << 10, item: spool.Item{Queue: spool.QueueName(fmt.Sprint(i % 7))}, found: time.Now()})
			if i%100 == 0 {
				time.Sleep(time.Second)
				packs += len(u.split(time.Second))
			}
		}
		if packs < 300 || packs > 330 { // each takes two requests
			t.Errorf("the mail was split into %d packs", packs)
		}
	})
}

func TestBodyThatPanicsTheParserMovesWithoutASummary(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, _ := newEnabledFixture(t)
		fx.panics.Store(true)
		fx.send(1, 1000, "alice")
		time.Sleep(settle)
		fx.wantRemote(1000)
		fx.checkMail()
	})
}

func TestLocalCopyStaysUntilTheObjectIsVerified(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		b.with(func() { b.garble = true })
		fx.send(3, 1000, "alice")
		time.Sleep(settle)
		fx.wantRemote(0)
		fx.wantWarning("other data than was written")

		b.with(func() {
			b.garble, b.requests, b.fault = false, 0, func(string, string) error { return objstore.ErrUnreachable }
		})
		time.Sleep(3 * time.Minute)
		fx.wantRemote(0)
		fx.wantWarning("unreachable")
		b.with(func() {
			if b.fault = nil; b.requests > 60 {
				t.Errorf("%d requests were sent during the outage", b.requests)
			}
		})
		time.Sleep(time.Minute)
		fx.wantRemote(3000)
		fx.wantWarning("")
		fx.checkMail()
		if names, _ := b.packs(); len(names) != 1 {
			t.Errorf("the aborted packs were not deleted: %v", names)
		}
	})
}

func TestEnableRejectsAnUnusableStore(t *testing.T) {
	run(t, func(t *testing.T) {
		other, taken := newEnabledFixture(t)
		b := newBucket("s3://other")
		fx := newFixture(t, nil, readOnlyBucket{taken, t})
		fx.wantError(fx.Enable(t.Context()), mail.Conflict, "belongs to cluster "+other.node.Identity().Cluster)
		fx.wantError(fx.Drain(t.Context(), false), mail.Conflict, "not enabled")

		fx.SetConfig(Config{})
		fx.wantError(fx.Enable(t.Context()), mail.Invalid, "objects.bucket")

		cfg := testConfig()
		cfg.Prefix = "b"
		fx.stores.Store("b", b)
		fx.SetConfig(cfg)
		fx.must(b.Put(t.Context(), "manifests/1", nil))
		fx.wantError(fx.Enable(t.Context()), mail.Conflict, `other data, such as "manifests/1"`)
		fx.must(b.Delete(t.Context(), "manifests/1"))
		for _, denied := range []string{"read", "write", "list", "delete"} {
			b.with(func() {
				b.fault = func(op, _ string) error { return map[string]error{denied: objstore.ErrDenied}[op] }
			})
			fx.wantError(fx.Enable(t.Context()), mail.Invalid, "cannot "+denied)
		}
		if mode := fx.status().Store.Mode; mode != body.StoreOff {
			t.Fatalf("the mode is %d", mode)
		}

		b.with(func() {
			b.fault = func(op, name string) error {
				return map[string]error{"write" + markerName: objstore.ErrUnreachable}[op+name]
			}
		})
		fx.wantError(fx.Enable(t.Context()), mail.Unavailable, markerName)
		b.with(func() { b.fault = nil })
		fx.must(fx.Enable(t.Context()))
		fx.must(fx.Check(t.Context()))
	})
}

func TestAnotherPrefixIsNotUsed(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, _ := newEnabledFixture(t)
		fx.send(1, 1000, "alice")
		time.Sleep(settle)
		cfg := testConfig()
		cfg.Prefix = "typo"
		typo := newBucket("s3://mail/typo")
		fx.stores.Store("typo", readOnlyBucket{typo, t})
		fx.SetConfig(cfg)
		fx.send(1, 1000, "alice")
		time.Sleep(settle)
		fx.wantRemote(1000)
		fx.wantWarning("this cluster's mail is in s3://mail,")
		_, err := fx.Store()
		fx.wantError(err, mail.Conflict, "no marker")
		fx.wantError(fx.Enable(t.Context()), mail.Conflict, "no marker")
		fx.wantError(fx.Adopt(t.Context()), mail.Conflict, "does not hold this cluster's objects")

		// An outage does not make it the right store.
		typo.with(func() { typo.fault = func(string, string) error { return objstore.ErrUnreachable } })
		fx.wantError(fx.Adopt(t.Context()), mail.Unavailable, "unreachable")
		if _, err := fx.Store(); err == nil {
			t.Error("the wrong store is used for reading after an outage")
		}

		fx.SetConfig(testConfig())
		time.Sleep(settle)
		fx.wantRemote(2000)
		fx.wantWarning("")
	})
}

func TestEveryMemberMustReachTheStore(t *testing.T) {
	run(t, func(t *testing.T) {
		fx := newFixture(t, nil, newBucket("s3://mail"))
		var free atomic.Int64
		free.Store(testDiskBytes)
		peer := fx.addPeer(Config{}, func() Disk { return Disk{Total: testDiskBytes, Free: free.Load()} })
		fx.wantError(peer.Enable(t.Context()), mail.Conflict, "node n2: no object store is configured")
		typo := testConfig()
		typo.Prefix = "typo"
		fx.stores.Store("typo", newBucket("s3://mail/typo"))
		peer.SetConfig(typo)
		fx.wantError(peer.Enable(t.Context()), mail.Conflict, "node n2: it does not find the test object in s3://mail/typo")
		peer.SetConfig(testConfig())
		fx.must(peer.Enable(t.Context()))

		peer.SetConfig(typo)
		fx.send(1, 1000, "alice")
		time.Sleep(settle)
		fx.wantRemote(0)
		if s, err := peer.Status(t.Context()); err != nil || !strings.Contains(s.Error, "while node n2 cannot read") || !s.Members[0].Misconfigured {
			t.Errorf("%+v, %v", s, err)
		}
		free.Store(1 << 30) // a full disk would be worse
		time.Sleep(settle)
		fx.wantRemote(1000)
	})
}

func TestDeletedMailLeavesTheStore(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		items := fx.send(40, 10_000, "alice")
		time.Sleep(settle)
		wantStored := func(messages int64) {
			t.Helper()
			if _, size := b.packs(); size/10_000 != messages {
				t.Fatalf("the store holds %d bytes, want %d messages", size, messages)
			}
			fx.checkMail()
		}
		fx.deliver(items[:20]...)
		fx.compactAndWait()
		wantStored(20)

		fx.deliver(items[20:30]...) // half
		time.Sleep(testConfig().Grace * 3 / 2)
		wantStored(20 + 10)
		time.Sleep(testConfig().Grace * 3 / 2)
		wantStored(10)

		fx.deliver(items[30]) // too little to be worth it
		time.Sleep(testConfig().PurgeWithin / 2)
		wantStored(10)
		time.Sleep(testConfig().PurgeWithin / 2)
		wantStored(9)
	})
}

func TestAbandonedPacksAndOrphansAreDeleted(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		fx.send(1, 1000, "alice")
		_, err := command.Propose(t.Context(), fx.node, body.BeginPack{ID: pack.ID{1}})
		fx.must(err)
		for _, name := range []string{pack.ID{1}.Object(), pack.ID{2}.Object(), "packs/notes.txt"} {
			fx.must(b.Put(t.Context(), name, nil))
		}
		time.Sleep(testConfig().orphanGrace() - time.Second)
		if names, _ := b.packs(); len(names) != 3 || !slices.Contains(names, pack.ID{2}.Object()) {
			t.Errorf("during the grace period for orphans, the store holds %v", names)
		}
		time.Sleep(2 * testConfig().orphanGrace())
		if names, _ := b.packs(); len(names) != 2 || !slices.Contains(names, "packs/notes.txt") || fx.status().Totals.Packs != 1 {
			t.Errorf("the store holds %v, and the state %+v", names, fx.status().Totals)
		}
		fx.checkMail()
	})
}

func TestBackupKeepsDeadPacks(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		items := fx.send(1, 1000, "alice")
		time.Sleep(settle)
		backup, _, err := fx.node.OpenBackup()
		fx.must(err)
		defer backup.Close()
		fx.deliver(items...)
		fx.must(fx.Compact(t.Context()))
		time.Sleep(2 * testConfig().Grace)
		if names, _ := b.packs(); len(names) != 1 || !strings.Contains(fx.status().CompactError, "backup") {
			t.Errorf("the store holds %v: %+v", names, fx.status())
		}
	})
}

func TestDrainAndDisable(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		fx.send(6, 300<<10, "alice")
		time.Sleep(settle)
		const total = 6 * 300 << 10
		fx.wantError(fx.Disable(t.Context()), mail.Conflict, "drain")
		fx.free.Store(1<<30 + drainMargin + total/2)
		fx.wantError(fx.Drain(t.Context(), false), mail.Conflict, "node n1 has only")
		time.Sleep(3 * time.Second)
		fx.must(fx.Drain(t.Context(), true))
		time.Sleep(3 * time.Second)
		fx.wantRemote(total)
		fx.wantWarning("paused")

		fx.free.Store(testDiskBytes)
		time.Sleep(4 * time.Second)
		fx.wantRemote(0)
		fx.must(fx.Enable(t.Context()))
		time.Sleep(settle)
		fx.wantRemote(total)

		fx.must(fx.Drain(t.Context(), false))
		time.Sleep(3 * time.Second)
		fx.must(fx.Disable(t.Context()))
		fx.checkMail()
		b.with(func() { b.requests = 0 })
		time.Sleep(2 * renewInterval)
		b.with(func() {
			if len(b.objects) != 0 || b.requests != 0 {
				t.Errorf("%d objects remain, and %d requests were sent", len(b.objects), b.requests)
			}
		})
		fx.must(fx.Enable(t.Context()))
	})
}

func TestDrainReportsDamage(t *testing.T) {
	run(t, func(t *testing.T) {
		fx, b := newEnabledFixture(t)
		fx.send(3, 1000, "alice")
		time.Sleep(settle)
		names, size := b.packs()
		b.with(func() { b.objects[names[0]].data[size/2]++ })
		fx.must(fx.Drain(t.Context(), false))
		time.Sleep(3 * time.Second)
		if s := fx.status(); s.Totals.DataBytes != 1000 || s.Unreadable != 1 || s.Totals.DamagedPacks != 1 {
			t.Fatalf("%+v", s)
		}
		fx.wantError(fx.Disable(t.Context()), mail.Conflict, "still holds")
		b.with(func() { b.objects[names[0]].data[size/2]-- })
		time.Sleep(maxRetryDelay + 2*time.Second)
		fx.wantRemote(0)
		fx.wantWarning("")
		fx.checkMail()
	})
}

func TestConfigErrorsNameTheSetting(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"bucket: missing":           func(c *Config) { c.Bucket, c.Endpoint = "", "https://s3.example.net" },
		"bucket: use only the name": func(c *Config) { c.Bucket = "s3://mail/prefix" },
		"bucket: \"m\" is not":      func(c *Config) { c.Bucket = "m" },
		"prefix: ":                  func(c *Config) { c.Prefix = "a/../b" },
		"secret_key: missing":       func(c *Config) { c.AccessKey = "id" },
		"cache_size: ":              func(c *Config) { c.CacheSize = 1 << 20 },
		"purge_within: ":            func(c *Config) { c.PurgeWithin = 0 },
	} {
		cfg := testConfig()
		if err := cfg.Check(); err != nil {
			t.Fatal(err)
		}
		change(&cfg)
		if err := cfg.Check(); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
