package simtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

var blobBlockPattern = regexp.MustCompile(`offset=(\d+) length=(\d+)`)

// decompress returns the contents of all data blocks of a table or blob file, whether or not anything refers to them.
func (w *World) decompress(fsys vfs.FS, name string) (text []byte) {
	f, err := fsys.Open(name)
	w.must("open "+name, err)
	file, err := sstable.NewSimpleReadable(f)
	w.must("open "+name, err)
	add := func(b block.BufferHandle, err error) {
		w.must("read "+name, err)
		text = append(text, b.BlockData()...)
		b.Release()
	}
	if path.Ext(name) == ".blob" {
		r, err := blob.NewFileReader(w.t.Context(), file, blob.FileReaderOptions{})
		w.must("open "+name, err)
		defer r.Close()
		layout, err := r.Layout()
		w.must("read "+name, err)
		for _, m := range blobBlockPattern.FindAllStringSubmatch(layout, -1) {
			offset, _ := strconv.ParseUint(m[1], 10, 64)
			length, _ := strconv.ParseUint(m[2], 10, 64)
			add(r.ReadValueBlock(w.t.Context(), block.NoReadEnv, nil, block.Handle{Offset: offset, Length: length}))
		}
		return text
	}
	var o pebble.Options
	o.EnsureDefaults()
	r, err := sstable.NewReader(w.t.Context(), file, o.MakeReaderOptions())
	w.must("open "+name, err)
	defer r.Close()
	layout, err := r.Layout()
	w.must("read "+name, err)
	for _, h := range layout.Data {
		add(r.BlockReader().Read(w.t.Context(), block.NoReadEnv, nil, h.Handle, blockkind.SSTableData, func(*block.Metadata, []byte) error { return nil }))
	}
	return text
}

// readPlaintext returns the bytes of all files in the node's data directory, by subdirectory, together with what they
// yield when compression and encryption are undone.
func (n *Node) readPlaintext() map[string][]byte {
	w := n.w
	var keyring atrest.Keyring
	if data, err := host.ReadFile(n.disk, keyFile, 1<<20); err == nil {
		keyring.Keys, err = atrest.Parse(data)
		w.must("read the key", err)
	}
	keys, err := atrest.Unlock(n.disk, dataDir, keyring, n.rng("reading"))
	w.must("read the data keys", err)
	texts := map[string][]byte{}
	for name, data := range n.readAllFiles(dataDir) {
		if ext := path.Ext(name); ext == ".sst" || ext == ".blob" {
			data = w.decompress(keys.Keys.WrapFS(n.disk), name)
		}
		dir := path.Base(path.Dir(name))
		texts[dir] = append(texts[dir], data...)
	}
	log, err := raftlog.NewSalvager(n.disk, keys.Keys, logDirName, path.Join(dataDir, "shelf"))
	w.must("open the log", err)
	for index := range log.Last + 1 {
		var entry raft.Log
		if err := log.Entry(index, &entry); !errors.Is(err, raft.ErrLogNotFound) {
			w.must("read the log", err)
		}
		dir := "log"
		if index < log.First {
			dir = "shelf"
		}
		texts[dir] = append(texts[dir], entry.Data...)
	}
	return texts
}

// wantText checks in which subdirectories each running node has text of the messages.
func (w *World) wantText(dirs []string, messages ...*Message) {
	w.t.Helper()
	for _, n := range w.cluster.nodes {
		if n.isDown() {
			continue
		}
		texts := n.readPlaintext()
		for _, m := range messages {
			found := slices.DeleteFunc(slices.Sorted(maps.Keys(texts)), func(dir string) bool {
				return !bytes.Contains(texts[dir], fmt.Appendf(nil, "letter %d\r\n", m.Number))
			})
			if !slices.Equal(found, dirs) {
				w.Errorf("%s has text of message %d in %v, want %v", n.name, m.Number, found, dirs)
			}
		}
	}
}

func (w *World) wantErased(messages ...*Message) {
	w.t.Helper()
	w.wantText(nil, messages...)
	if w.hasWarning("deleted mail is still") {
		w.Errorf("erasing is reported as overdue")
	}
}

// sendSized sends an account one message of each size.
func (w *World) sendSized(account string, sizes ...int) (messages []*Message) {
	for _, size := range sizes {
		messages = append(messages, w.NewMessage(size, account))
	}
	w.must("send", w.Send(messages...))
	return messages
}

// The log is too small for its size to matter. The purged message is a tiny part of its file in the state store.
func TestDeletedMailLeavesTheDiskWithinTwoDays(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, func(c *config.Config) {
		c.Node.Raft.SnapshotBytes, c.Node.Raft.RetainBytes = 16<<20, 16<<20
		c.Node.Encryption.KeyFile = keyFile
	}, func(w *World) {
		w.AddAccount("jansen")
		w.AddAccount("away")
		w.SetOffline("away")
		delivered := w.sendSized("jansen", 2000)
		waiting := w.sendSized("away", 2000, 100_000)
		w.fastForward(11 * time.Hour)
		w.wantText([]string{"log"}, slices.Concat(delivered, waiting)...)

		w.Crash()
		w.Sleep(35 * time.Hour) // the node misses the time to seal the segment
		w.Restart()
		w.Sleep(2*time.Hour - time.Minute)
		w.wantErased(delivered...)
		w.wantText([]string{"state"}, waiting...)

		w.Remove(waiting[0].Acceptances()[0].ID)
		waiting[0].AllowLoss()
		w.actOnMail("purge", wire.Filter{Account: "away", State: wire.StateTrash})
		w.fastForward(48 * time.Hour)
		w.wantErased(waiting[0])
		w.SetOnline("away")
		w.WaitDrained(5 * time.Hour)
	})
}

// A mirror shortens the age limit. Node 2 has no encryption.
func TestDeletedMailLeavesEveryNodeDespitePowerFailures(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	const limit = 16 * time.Minute
	for _, seed := range worldSeeds(1) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			RunCluster(t, 3, seed, func(c *config.Config) {
				cheapPasswords(c)
				c.Node.Raft.Retention = limit
				c.Node.Encryption.KeyFile = keyFile
			}, func(w *World) {
				for _, n := range w.cluster.nodes {
					n.disk.linksLog = true
				}
				rng := w.random.stream("power failures")
				// Failures end in time for the last quarter of the limit.
				failPowerUntilLimit := func() {
					end := time.Now().Add(limit)
					for time.Until(end) > limit/4 {
						n := w.cluster.nodes[rng.IntN(3)]
						n.CrashAfter(1 + rng.IntN(30))
						w.Sleep(time.Minute)
						n.Crash()
						n.Restart()
					}
					w.Sleep(time.Until(end))
				}
				w.AddAccount("jansen")
				w.setMirror(wire.SetMirror{Keep: "1d", Password: mirrorPassword})
				for _, name := range []string{"away", "late"} {
					w.AddAccount(name)
					w.SetOffline(name)
				}
				var delivered, late, waiting []*Message
				for range 30 {
					delivered = append(delivered, w.sendSized("jansen", 1000)...)
					late = append(late, w.sendSized("late", 2000)...)
					waiting = append(waiting, w.sendSized("away", 30_000)...)
				}
				w.Sleep(time.Minute)
				shelf := w.cluster.nodes[0].readPlaintext()["shelf"]
				if !slices.ContainsFunc(delivered, func(m *Message) bool { return bytes.Contains(shelf, m.Data) }) {
					w.Fatalf("no retained segment holds delivered mail")
				}
				failPowerUntilLimit()
				w.wantErased(delivered...)
				w.wantText([]string{"state"}, slices.Concat(late, waiting)...)

				w.SetOnline("late")
				w.Retry("late")
				w.SleepUntil(time.Minute, "delivery", func() bool { return w.QueueLen("late") == 0 })
				failPowerUntilLimit()
				w.wantErased(late...)
				w.SetOnline("away")
				w.WaitDrained(5 * time.Hour)
			})
		})
	}
}

// A node without a leader cannot seal its log.
func TestOverdueErasureIsReported(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 2, 1, func(c *config.Config) {
		cheapPasswords(c)
		c.Node.Raft.Retention = 8 * time.Minute
	}, func(w *World) {
		w.AddAccount("jansen")
		w.setMirror(wire.SetMirror{Password: mirrorPassword})
		delivered := w.sendSized("jansen", 2000)
		w.Sleep(time.Second)
		w.cluster.nodes[1].Crash()
		w.Sleep(10 * time.Minute)
		if !w.hasWarning("deleted mail is still") {
			w.Errorf("the log keeps delivered mail, without a warning")
		}
		w.cluster.nodes[1].Restart()
		w.Sleep(3 * time.Minute)
		w.wantErased(delivered...)
	})
}

// doc/reference/benchmarks.md quotes the figures that this test logs.
func TestAnIdleServerWritesLittle(t *testing.T) {
	tier.Long(t)
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, func(c *config.Config) {
		c.Node.Raft.SnapshotBytes, c.Node.Raft.RetainBytes = 16<<20, 128<<20
		c.Node.Store = config.Default().Node.Store
	}, func(w *World) {
		const accounts, days, day = 10_000, 6, 24 * time.Hour
		file := []byte("login,route\n")
		for i := range accounts {
			file = fmt.Appendf(file, "c%d,mail.c%[1]d.example\n", i)
		}
		w.mustCallAPI("import", func(ctx context.Context, c *client.Client) error {
			_, err := c.ImportAccounts(ctx, bytes.NewReader(file), "csv", "accounts.csv", false, nil)
			return err
		})
		w.Sleep(2 * day)
		n := w.cluster.nodes[0]
		n.disk.written.Store(0)
		w.Sleep(days * day)
		perDay, stateBytes := n.disk.written.Load()/days, int64(0)
		for _, data := range n.readAllFiles(path.Join(dataDir, "state")) {
			stateBytes += int64(len(data))
		}
		t.Logf("%d accounts, a state store of %d kB: %d kB written per day", accounts, stateBytes/1000, perDay/1000)
		if perDay > stateBytes {
			t.Errorf("the state store is rewritten more than once a day")
		}
	})
}

// The Debian package starts a server long before an operator may join it to a cluster.
func TestAnUnusedServerKeepsItsLog(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.Stop()
		w.Sleep(48 * time.Hour)
		w.Start()
		w.Sleep(time.Hour)
		w.Stop()
		n := w.cluster.nodes[0]
		log, err := raftlog.NewSalvager(n.disk, atrest.New(n.rng("reading")), logDirName, path.Join(dataDir, "shelf"))
		if err != nil || log.First != 1 {
			w.Errorf("the log no longer shows that the server is unused: %+v, %v", log, err)
		}
		w.Start()
	})
}
