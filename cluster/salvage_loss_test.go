package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// withoutEarlyLog replaces the node with one restored from its backup. All records are then in older
// tables, and a salvage cannot rebuild them from the log.
func (w *world) withoutEarlyLog() {
	backup, _ := w.backup()
	w.node.Close()
	*w = *restored(w.t, vfs.NewCrashableMem(), backup)
}

// salvaged salvages a stopped node's disk, verifies the result, and opens it offline.
func salvaged(t *testing.T, disk *vfs.MemFS, from string, given atrest.Keyring) (*world, *datadir.SalvageResult) {
	t.Helper()
	h, o := nobody(disk, "/new", "")
	o.Given = given
	done, err := datadir.Salvage(h, datadir.SalvageOptions{From: from, To: o.Dir, Now: 1, Keyring: given})
	if err != nil {
		t.Fatal(err)
	}
	if report, err := datadir.Verify(h, o.Dir, o.Node, given, nil); err != nil || !report.OK() {
		t.Errorf("verify finds %+v, %v\n%+v", report, err, done)
	}
	n, err := openStill(h, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.closeStores() })
	return &world{t: t, disk: disk, node: n}, done
}

// damageInLog flips a bit in the first occurrence of a string in the log.
func damageInLog(t *testing.T, disk *vfs.MemFS, text string) {
	t.Helper()
	for name, data := range allFiles(disk, "/data/log") {
		if at := strings.Index(data, text); at >= 0 {
			flipBit(t, disk, name, int64(at))
			return
		}
	}
	t.Fatalf("%.20q is not in the log", text)
}

func (w *world) setQuota(login mail.Login, quota int64) {
	w.t.Helper()
	a, err := w.node.Directory().Account(login)
	w.ok(err)
	a.Quota = quota
	puts, err := command.Propose(w.t.Context(), w.node, directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: *a, IfVersion: a.Version}}})
	w.ok(err)
	w.ok(puts[0].Err())
}

func (w *world) putDomain(d directory.Domain) {
	w.t.Helper()
	puts, err := command.Propose(w.t.Context(), w.node, directory.PutDomains{By: "test", Items: []directory.PutDomain{{Domain: d}}})
	w.ok(err)
	w.ok(puts[0].Err())
}

func TestSalvageHoldsMailIfAHoldOrARouteMayBeLost(t *testing.T) {
	t.Parallel()
	const queue = "account/jansen"
	for prefix, change := range map[string]func(w *world, it spool.Item){
		"m/": func(w *world, it spool.Item) {
			_, err := w.node.Act(t.Context(), spool.Act{Action: spool.ActHold, Items: []spool.Item{it}, By: "test"})
			w.ok(err)
		},
		"q/": func(w *world, _ spool.Item) {
			w.ok(w.node.HoldQueue(t.Context(), spool.HoldQueue{Queue: queue, By: "test"}))
		},
		"A/": func(w *world, _ spool.Item) { w.setQuota("jansen", 1<<21) },
		"D/": func(w *world, _ spool.Item) {
			w.ok(command.Do(t.Context(), w.node, directory.RemoveDomain{Name: "jansen.example", By: "test"}))
			w.putDomain(directory.Domain{Name: "jansen.example", Login: "jansen"})
		},
	} {
		t.Run(prefix, func(t *testing.T) {
			w := newWorld(t)
			w.account("jansen", 1<<20)
			w.putDomain(directory.Domain{Name: "jansen.example", Login: "jansen"})
			sent, err := w.mail("kept", "jansen")
			w.ok(err)
			w.withoutEarlyLog()
			change(w, spool.Item{Queue: queue, ID: sent.ID})
			w.node.Close()
			damageMiddleOf(t, w.disk, prefix)
			after, done := salvaged(t, w.disk, "/data", atrest.Keyring{})
			m, _, err := after.node.Spool().Message(queue, sent.ID)
			q, _, qerr := after.node.Spool().Queue(queue)
			w.ok(errors.Join(err, qerr))
			hold, id := q.Hold, ""
			if prefix == "m/" {
				hold, id = m.Hold, sent.ID.String()
			}
			listed := slices.ContainsFunc(done.Findings, func(f spool.Finding) bool { return f.Kind == spool.FindingHeld && f.Queue == queue && f.ID == id })
			if hold == nil || !listed {
				t.Errorf("the hold is %v; %+v", hold, done.Findings)
			}
		})
	}
}

// A failing disk may return a block once and then no more.
func TestSalvageNoticesDamageThatAppearsWhileItRuns(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.account("jansen", 1<<20)
	w.mail("kept", "jansen")
	w.withoutEarlyLog()
	w.node.Close()
	h, _ := nobody(w.disk, "/new", "n1")
	damaged := false
	h.FS = host.MemFS(errorfs.Wrap(w.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpMkdirAll && op.Path == "/new" && !damaged {
			damaged = true
			for name := range allFiles(w.disk, "/data/state") {
				if path.Ext(name) == ".sst" {
					flipBit(t, w.disk, name, 20)
				}
			}
		}
		return nil
	})))
	if done, err := datadir.Salvage(h, datadir.SalvageOptions{From: "/data", To: "/new", Now: 1}); err == nil || !strings.Contains(err.Error(), "run the salvage again") {
		t.Errorf("the result is %+v, %v", done, err)
	}
}

// The chunks of the message are in the state store, and its envelope is only in the log.
func TestSalvageKeepsOrListsAMessageThatWasStagedAtTheLastFlush(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.account("jansen", 1<<30)
	noteAttempts(t, w.node, 30)
	w.withoutEarlyLog()
	w.on(func(_ *host.Host, o *Options) { o.LogBytes, o.SegmentBytes = 1<<30, 1<<20 })
	text := randomText(1, spool.ChunkBytes+1000)
	m := spool.Enqueue{Size: int64(len(text)), Targets: []spool.Target{{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}}}
	sent, err := w.node.keep(t.Context(), m, strings.NewReader(text), func(e spool.Enqueue) any { w.ok(w.node.db.Flush()); return e })
	w.ok(err)
	w.crash(1)

	disk := w.disk.CrashClone(vfs.CrashCloneCfg{})
	damageMiddleOf(t, disk, "Hi/") // any gap makes the salvage discard incomplete bodies early
	damageInLog(t, disk, text[:100])
	if _, done := salvaged(t, disk, "/data", atrest.Keyring{}); done.Lost == 0 {
		t.Errorf("the loss is not reported: %+v", done)
	}
	damageMiddleOf(t, w.disk, "b/")
	after, _ := salvaged(t, w.disk, "/data", atrest.Keyring{})
	after.holds(map[mail.ID]string{sent.ID: text})
}

func TestSalvageIgnoresAnOutdatedQuota(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.account("jansen", 1<<20)
	w.account("small", 10)
	w.withoutEarlyLog()
	w.setQuota("small", 1<<20)
	w.node.Close()
	w.start(false)
	_, err := w.mail("for both accounts", "jansen", "small")
	w.ok(err)
	w.crash(1)
	damageMiddleOf(t, w.disk, "A/")
	after, done := salvaged(t, w.disk, "/data", atrest.Keyring{})
	if q, _, err := after.node.Spool().Queue("account/small"); q.Held != 1 || done.Lost > 0 {
		t.Errorf("%d messages are held: %v; %+v", q.Held, err, done)
	}
}

// The messages of a log entry get consecutive IDs. If the first has another result when the entry is applied
// again, the others get their neighbours' IDs.
func TestSalvageDoesNotRestoreAnotherMessageOfTheSameEntry(t *testing.T) {
	t.Parallel()
	const queue = "out/example.com"
	enqueue := func(queue spool.QueueName, to mail.Address, size int64, staged spool.BodyID) spool.Enqueue {
		return spool.Enqueue{Size: size, Staged: staged, Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: to}}}}}
	}
	for name, c := range map[string]struct {
		first                  spool.Enqueue
		loseEnvelope, loseBody bool
	}{
		"now rejected, envelope lost": {enqueue(queue, "a@example.com", 5, mail.NewID(1, 0)), true, false},
		"now rejected, both lost":     {enqueue(queue, "a@example.com", 5, mail.NewID(1, 0)), true, true},
		"now accepted, envelope lost": {enqueue("account/later", "a@later.example", 5, 0), true, false},
		"now accepted, body lost":     {enqueue("account/later", "a@later.example", 5, 0), false, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{t: t}
			db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 10, MemTableBytes: 1 << 18, Logger: datadir.DiscardLogger{}})
			w.ok(err)
			defer db.Close()
			tx := kv.Direct{Store: db}
			command := func(fields any, beside string) *machine.Command {
				c, err := machine.NewCommand(fields, []byte(beside))
				w.ok(err)
				return &c
			}
			batch := []*machine.Command{command(c.first, map[bool]string{true: "first"}[c.first.Staged == 0])}
			for i := range 3 {
				batch = append(batch, command(enqueue(queue, mail.Address(fmt.Sprint(i, "@example.com")), 1, 0), fmt.Sprint(i)))
			}
			m, err := machine.Load(db)
			w.ok(err)
			var entries [][]byte
			var it spool.Item // the middle one of the three
			for i, commands := range [][]*machine.Command{{command(spool.Stage{}, "large")}, batch,
				{command(directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: directory.Account{Login: "later", Quota: 1 << 20}}}}, "")}} {
				entry, _ := machine.EncodeEntry(commands)
				machine.Header{At: 1}.AppendTo(entry[:0])
				done, err := m.Apply(tx, machine.Position{Index: uint64(i + 1), Term: 1}, entry)
				w.ok(err)
				if entries = append(entries, entry); i == 1 {
					it = spool.Item{Queue: queue, ID: done.Replies[2].Value.(spool.EnqueueResult).ID}
				}
			}
			var gaps kv.Gaps
			if c.loseEnvelope {
				gaps = append(gaps, kv.Gap{Range: kv.Prefix("m/")})
				w.ok(spool.HideMessage(tx, it))
			}
			if c.loseBody {
				gaps = append(gaps, kv.Gap{Range: body.Keys(it.ID)})
				w.ok(kv.DeleteAll(tx, body.Keys(it.ID)))
			}
			lost := false
			s, err := machine.NewSalvage(tx, gaps, 0, func(f spool.Finding) { lost = lost || f.Kind == spool.FindingLost && f.ID == it.ID.String() })
			w.ok(err)
			s.Entry = func(i uint64) (machine.Position, []byte, bool) {
				return machine.Position{Index: i, Term: 1}, entries[i-1], true
			}
			w.ok(errors.Join(s.Prepare(1), s.Finish(1)))
			got, err := spool.Reader{R: db}.Bodies().ReadSmall(it.ID, 1)
			if err != nil || string(got) != "1" && !(c.loseBody && lost && got == nil) {
				t.Errorf("the body is %q, %v; listed as lost: %t", got, err, lost)
			}
		})
	}
}

func TestSalvageFindsTheOldStateAtEveryStepOfAResync(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.account("jansen", 1<<20)
	sent, _ := w.mail("acknowledged", "jansen")
	w.crash(1)
	h, _ := nobody(w.disk, "/data", "n1")
	disks := map[string]*vfs.MemFS{} // by their list of files
	record := func() {
		disk := w.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 2))})
		names, _ := disk.List("/data")
		names = slices.DeleteFunc(names, func(name string) bool { return path.Ext(name) == ".tmp" })
		slices.Sort(names)
		disks[fmt.Sprint(names)] = disk
	}
	h.FS = host.MemFS(errorfs.Wrap(w.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpRename {
			record()
		}
		return nil
	})))
	for range 2 { // the incomplete new state is damaged too
		w.ok(datadir.RequestResync(h, "/data", "test"))
		r, err := datadir.LoadResync(h, "/data")
		w.ok(err)
		w.ok(r.Begin(h, "/data", "", atrest.Keyring{}))
		n, err := openStill(nobody(w.disk, "/data", "n1"))
		w.ok(err)
		w.ok(n.closeStores())
	}
	record()
	for files, disk := range disks {
		t.Run(files, func(t *testing.T) {
			after, _ := salvaged(t, disk, "/data", atrest.Keyring{})
			after.holds(map[mail.ID]string{sent.ID: "acknowledged"})
		})
	}
}

func TestSalvageListsOldStatesThatItDoesNotRead(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.node.Close()
	w.ok(w.disk.MkdirAll("/data/diverged-1", 0o700))
	if _, done := salvaged(t, w.disk, "/data", atrest.Keyring{}); !strings.Contains(fmt.Sprint(done.Findings), "/data/diverged-1") {
		t.Errorf("the findings are %+v", done.Findings)
	}
}

func TestSalvageOfAnEncryptedSpool(t *testing.T) {
	t.Parallel()
	given := givenKeys(1)
	w := &world{t: t, disk: vfs.NewCrashableMem()}
	start := func() {
		h, o := w.options(false)
		o.Given = given
		var err error
		w.node, err = Open(h, o)
		w.ok(err)
		w.ok(w.node.WaitReady(t.Context()))
	}
	start()
	bodies := w.secretMail()
	for range trailingLogs { // so that the log is cut
		w.ok(w.node.Barrier(t.Context()))
	}
	w.node.Close()
	start()
	sent, err := w.mail("only in the log, between us", "jansen")
	w.ok(err)
	bodies[sent.ID] = "only in the log, between us"
	w.crash(1)
	h, _ := nobody(w.disk, "/new", "n1")
	if _, err := datadir.Salvage(h, datadir.SalvageOptions{From: "/data", To: "/new", Now: 1, Keyring: givenKeys(2)}); err == nil {
		t.Fatal("the salvage has accepted a wrong key")
	}
	damageMiddleOfEncrypted(t, w.disk, "A/", given)
	after, done := salvaged(t, w.disk, "/data", given)
	if after.holds(bodies); done.FromLog || done.Lost > 0 {
		t.Errorf("the result is %+v", done)
	}
	for name, data := range allFiles(w.disk, "/new") {
		if strings.Contains(data, "between us") || strings.Contains(data, "jansen") {
			t.Errorf("%s is not encrypted", name)
		}
	}
}

func TestSalvageKeepsMirrorCopiesAndTheirKeys(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.account("jansen", 1<<20)
	w.putDomain(directory.Domain{Name: "jansen.example", Login: "jansen"})
	ref := catalog.KeyRef{Login: "jansen", Key: 7}
	w.ok(command.Do(t.Context(), w.node, catalog.Configure{Login: ref.Login, Domain: "jansen.example", Key: &catalog.Key{ID: ref.Key, Public: "p", Wrapped: []byte("w")}, By: "test"}))
	w.withoutEarlyLog()
	copies := []string{randomText(1, 400), randomText(2, 400)}
	for _, text := range copies {
		id, err := w.node.StageCopy(t.Context(), strings.NewReader(text), 400)
		w.ok(err)
		w.ok(command.Do(t.Context(), w.node, catalog.StoreCopies{MessageID: 1, Copies: []catalog.StagedCopy{
			{Ref: ref, Domain: "jansen.example", Body: id, Retention: time.Hour, Expires: 1 << 60, MaxBytes: 1 << 20}}}))
	}
	w.node.Close()
	w.ok(errors.Join(w.disk.MkdirAll("/data/mirror", 0o700), host.SyncDir(w.node.host.FS, "/data"), host.WriteFile(w.node.host.FS, "/data/mirror/keys", []byte("keys"))))
	for _, want := range [][]string{copies, copies[1:]} {
		disk := w.disk.CrashClone(vfs.CrashCloneCfg{})
		if len(want) < len(copies) {
			damageInLog(t, disk, copies[0])
		}
		after, done := salvaged(t, disk, "/data", atrest.Keyring{})
		var got []string
		var err error
		for c := range after.node.Mirrors().Copies(ref, &err) {
			data, _ := after.node.Spool().Bodies().ReadSmall(c.Body, c.Size)
			got = append(got, string(data))
		}
		state, serr := after.node.Mirrors().State(ref)
		if err != nil || serr != nil || !slices.Equal(got, want) || state.Copies != int64(len(want)) || done.Lost != int64(len(copies)-len(want)) || done.Messages != 0 {
			t.Errorf("the copies are %.10q, counted as %d: %v, %v; %+v", got, state.Copies, err, serr, done)
		}
		if allFiles(disk, "/new")["/new/mirror/keys"] != "keys" {
			t.Error("the keys were not copied")
		}
	}
}

// In a small spool, one block holds the records, the index and the bodies of all messages.
func TestSalvageFindsMessagesThroughTheHistory(t *testing.T) {
	t.Parallel()
	const queue = "account/jansen"
	w := newWorld(t)
	w.account("jansen", 1<<20)
	w.putDomain(directory.Domain{Name: "jansen.example", Login: "jansen"})
	arrive := func(body string) mail.ID {
		m := spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)),
			Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "info@jansen.example"}}}}}
		out, err := w.node.StoreMessage(t.Context(), intake.Message{Mail: spool.EnqueueFiltered{Enqueue: m}}, strings.NewReader(body), nil)
		w.ok(err)
		return out.ID
	}
	old := arrive("not in the log")
	w.withoutEarlyLog()
	kept, removed := arrive("in the log"), arrive("removed")
	_, err := w.node.Act(t.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: queue, ID: removed}}, By: "test"})
	w.ok(err)
	w.node.Close()
	w.start(false)
	w.ok(errors.Join(w.node.db.Flush(), w.node.db.Compact(t.Context(), []byte("a"), []byte("z"))))
	w.node.Close()
	damageMiddleOf(t, w.disk, "m/")
	after, done := salvaged(t, w.disk, "/data", atrest.Keyring{})
	after.holds(map[mail.ID]string{kept: "in the log"})
	if m, _, _ := after.node.Spool().Message(queue, kept); m.Hold == nil || done.Messages != 1 {
		t.Errorf("the hold is %v: %+v", m.Hold, done)
	}
	if !slices.ContainsFunc(done.Findings, func(f spool.Finding) bool {
		return f.Kind == spool.FindingLost && f.ID == old.String() && f.Queue == queue
	}) {
		t.Errorf("message %s is not listed: %+v", old, done.Findings)
	}
}
