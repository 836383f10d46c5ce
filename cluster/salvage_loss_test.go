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
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"
)

// withoutEarlyLog replaces the node with one restored from its backup. All records are then in older
// tables, and a salvage cannot rebuild them from the log.
func (fx *fixture) withoutEarlyLog() {
	backup, _ := fx.backup()
	fx.node.Close()
	*fx = *restoreFixture(fx.t, crashfs.New(), backup)
}

// salvageAndOpen salvages a stopped node's disk, verifies the result, and opens it offline.
func salvageAndOpen(t *testing.T, disk *crashfs.FS, from string, keyring atrest.Keyring) (*fixture, *datadir.SalvageResult) {
	t.Helper()
	h, o := offlineOptions(disk, "/new", "")
	o.Keyring = keyring
	res, err := datadir.Salvage(h, datadir.SalvageOptions{From: from, To: o.Dir, Now: 1, Keyring: keyring})
	if err != nil {
		t.Fatal(err)
	}
	if report, err := datadir.Verify(h, o.Dir, o.Node, keyring, nil); err != nil || !report.OK() {
		t.Errorf("verify finds %+v, %v\n%+v", report, err, res)
	}
	n, err := openOffline(h, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.closeStores() })
	return &fixture{t: t, disk: disk, node: n}, res
}

// damageInLog flips a bit in the first occurrence of a string in the log.
func damageInLog(t *testing.T, disk *crashfs.FS, text string) {
	t.Helper()
	for name, data := range allFiles(disk, "/data/log") {
		if at := strings.Index(data, text); at >= 0 {
			flipBit(t, disk, name, int64(at))
			return
		}
	}
	t.Fatalf("%.20q is not in the log", text)
}

func (fx *fixture) setQuota(login mail.Login, quota int64) {
	fx.t.Helper()
	a, err := fx.node.Directory().Account(login)
	fx.must(err)
	a.Quota = quota
	results, err := command.Propose(fx.t.Context(), fx.node, directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: *a, IfVersion: a.Version}}})
	fx.must(err)
	fx.must(results[0].Err())
}

func (fx *fixture) putDomain(d directory.Domain) {
	fx.t.Helper()
	results, err := command.Propose(fx.t.Context(), fx.node, directory.PutDomains{By: "test", Items: []directory.PutDomain{{Domain: d}}})
	fx.must(err)
	fx.must(results[0].Err())
}

func TestSalvageHoldsMailIfAHoldOrARouteMayBeLost(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	const queue = "account/jansen"
	for prefix, change := range map[string]func(fx *fixture, it spool.Item){
		"m/": func(fx *fixture, it spool.Item) {
			_, err := fx.node.Act(t.Context(), spool.Act{Action: spool.ActHold, Items: []spool.Item{it}, By: "test"})
			fx.must(err)
		},
		"q/": func(fx *fixture, _ spool.Item) {
			fx.must(fx.node.HoldQueue(t.Context(), spool.HoldQueue{Queue: queue, By: "test"}))
		},
		"A/": func(fx *fixture, _ spool.Item) { fx.setQuota("jansen", 1<<21) },
		"D/": func(fx *fixture, _ spool.Item) {
			fx.must(command.Do(t.Context(), fx.node, directory.RemoveDomain{Name: "jansen.example", By: "test"}))
			fx.putDomain(directory.Domain{Name: "jansen.example", Login: "jansen"})
		},
	} {
		t.Run(prefix, func(t *testing.T) {
			fx := newFixture(t)
			fx.addAccount("jansen", 1<<20)
			fx.putDomain(directory.Domain{Name: "jansen.example", Login: "jansen"})
			sent, err := fx.sendMail("kept", "jansen")
			fx.must(err)
			fx.withoutEarlyLog()
			change(fx, spool.Item{Queue: queue, ID: sent.ID})
			fx.node.Close()
			damageMiddleOf(t, fx.disk, prefix)
			after, res := salvageAndOpen(t, fx.disk, "/data", atrest.Keyring{})
			m, _, err := after.node.Spool().Message(queue, sent.ID)
			q, _, qerr := after.node.Spool().Queue(queue)
			fx.must(errors.Join(err, qerr))
			hold, id := q.Hold, ""
			if prefix == "m/" {
				hold, id = m.Hold, sent.ID.String()
			}
			listed := slices.ContainsFunc(res.Findings, func(f spool.Finding) bool { return f.Kind == spool.FindingHeld && f.Queue == queue && f.ID == id })
			if hold == nil || !listed {
				t.Errorf("the hold is %v; %+v", hold, res.Findings)
			}
		})
	}
}

// A failing disk may return a block once and fail on the next read.
func TestSalvageNoticesDamageThatAppearsWhileItRuns(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	fx.sendMail("kept", "jansen")
	fx.withoutEarlyLog()
	fx.node.Close()
	h, _ := offlineOptions(fx.disk, "/new", "n1")
	damaged := false
	h.FS = host.MemFS(errorfs.Wrap(fx.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpMkdirAll && op.Path == "/new" && !damaged {
			damaged = true
			for name := range allFiles(fx.disk, "/data/state") {
				if path.Ext(name) == ".sst" {
					flipBit(t, fx.disk, name, 20)
				}
			}
		}
		return nil
	})))
	if res, err := datadir.Salvage(h, datadir.SalvageOptions{From: "/data", To: "/new", Now: 1}); err == nil || !strings.Contains(err.Error(), "run the salvage again") {
		t.Errorf("the result is %+v, %v", res, err)
	}
}

// The chunks of the message are in the state store, and its envelope is only in the log.
func TestSalvageKeepsOrListsAMessageThatWasStagedAtTheLastFlush(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<30)
	recordRefusals(t, fx.node, 30)
	fx.withoutEarlyLog()
	fx.restartWith(func(_ *host.Host, o *Options) { o.LogBytes, o.SegmentBytes = 1<<30, 1<<20 })
	text := randomText(1, spool.ChunkBytes+1000)
	m := spool.Enqueue{Size: int64(len(text)), Targets: []spool.Target{{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}}}
	var err error
	m.Staged, err = fx.node.StageBody(t.Context(), m.Size, strings.NewReader(text))
	fx.must(errors.Join(err, fx.node.db.Flush()))
	sent, err := propose[spool.EnqueueResult](t.Context(), &fx.node.proposer, intake.Message{Source: intake.Notice, Mail: spool.EnqueueFiltered{Enqueue: m}})
	fx.must(err)
	fx.crash(1)

	disk := fx.disk.CrashClone(vfs.CrashCloneCfg{})
	damageMiddleOf(t, disk, "Hi/") // any gap makes the salvage discard incomplete bodies early
	damageInLog(t, disk, text[:100])
	if _, res := salvageAndOpen(t, disk, "/data", atrest.Keyring{}); res.Lost == 0 {
		t.Errorf("the loss is not reported: %+v", res)
	}
	damageMiddleOf(t, fx.disk, "b/")
	after, _ := salvageAndOpen(t, fx.disk, "/data", atrest.Keyring{})
	after.wantBodies(map[mail.ID]string{sent.ID: text})
}

func TestSalvageIgnoresAnOutdatedQuota(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	fx.addAccount("small", 10)
	fx.withoutEarlyLog()
	fx.setQuota("small", 1<<20)
	fx.node.Close()
	fx.start(false)
	_, err := fx.sendMail("for both accounts", "jansen", "small")
	fx.must(err)
	fx.crash(1)
	damageMiddleOf(t, fx.disk, "A/")
	after, res := salvageAndOpen(t, fx.disk, "/data", atrest.Keyring{})
	if q, _, err := after.node.Spool().Queue("account/small"); q.Held != 1 || res.Lost > 0 {
		t.Errorf("%d messages are held: %v; %+v", q.Held, err, res)
	}
}

// The messages of a log entry get consecutive IDs. If the first has another result when the entry is applied
// again, the others get their neighbours' IDs.
func TestSalvageDoesNotRestoreAnotherMessageOfTheSameEntry(t *testing.T) {
	tier.LongUnderRace(t)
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
			fx := &fixture{t: t}
			db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 10, MemTableBytes: 1 << 18, Logger: datadir.DiscardLogger{}})
			fx.must(err)
			defer db.Close()
			tx := kv.Direct{Store: db}
			command := func(payload any, data string) *machine.Command {
				c, err := machine.NewCommand(payload, []byte(data))
				fx.must(err)
				return &c
			}
			batch := []*machine.Command{command(c.first, map[bool]string{true: "first"}[c.first.Staged == 0])}
			for i := range 3 {
				batch = append(batch, command(enqueue(queue, mail.Address(fmt.Sprint(i, "@example.com")), 1, 0), fmt.Sprint(i)))
			}
			m, err := machine.Load(db)
			fx.must(err)
			var entries [][]byte
			var it spool.Item // the middle one of the three
			for i, commands := range [][]*machine.Command{{command(spool.Stage{}, "large")}, batch,
				{command(directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: directory.Account{Login: "later", Quota: 1 << 20}}}}, "")}} {
				entry, _ := machine.EncodeEntry(commands)
				machine.Header{At: 1}.AppendTo(entry[:0])
				res, err := m.Apply(tx, machine.Position{Index: uint64(i + 1), Term: 1}, entry)
				fx.must(err)
				if entries = append(entries, entry); i == 1 {
					it = spool.Item{Queue: queue, ID: res.Replies[2].Value.(spool.EnqueueResult).ID}
				}
			}
			var gaps kv.Gaps
			if c.loseEnvelope {
				gaps = append(gaps, kv.Gap{Range: kv.Prefix("m/")})
				fx.must(spool.HideMessage(tx, it))
			}
			if c.loseBody {
				gaps = append(gaps, kv.Gap{Range: body.Keys(it.ID)})
				fx.must(kv.DeleteAll(tx, body.Keys(it.ID)))
			}
			lost := false
			s, err := machine.NewSalvage(tx, gaps, 0, func(f spool.Finding) { lost = lost || f.Kind == spool.FindingLost && f.ID == it.ID.String() })
			fx.must(err)
			s.Entry = func(i uint64) (machine.Position, []byte, bool) {
				return machine.Position{Index: i, Term: 1}, entries[i-1], true
			}
			fx.must(errors.Join(s.Prepare(1), s.Finish(1)))
			got, err := spool.Reader{R: db}.Bodies().ReadSmall(it.ID, 1)
			if err != nil || string(got) != "1" && !(c.loseBody && lost && got == nil) {
				t.Errorf("the body is %q, %v; listed as lost: %t", got, err, lost)
			}
		})
	}
}

func TestSalvageFindsTheOldStateAtEveryStepOfAResync(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	sent, _ := fx.sendMail("acknowledged", "jansen")
	fx.crash(1)
	h, _ := offlineOptions(fx.disk, "/data", "n1")
	disks := map[string]*crashfs.FS{} // by their list of files
	record := func() {
		disk := fx.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 2))})
		names, _ := disk.List("/data")
		names = slices.DeleteFunc(names, func(name string) bool { return path.Ext(name) == ".tmp" })
		slices.Sort(names)
		disks[fmt.Sprint(names)] = disk
	}
	h.FS = host.MemFS(errorfs.Wrap(fx.disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpRename {
			record()
		}
		return nil
	})))
	for range 2 { // the incomplete new state is damaged too
		fx.must(datadir.RequestResync(h, "/data", "test"))
		r, err := datadir.LoadResync(h, "/data")
		fx.must(err)
		fx.must(r.Begin(h, "/data", "", atrest.Keyring{}))
		n, err := openOffline(offlineOptions(fx.disk, "/data", "n1"))
		fx.must(err)
		fx.must(n.closeStores())
	}
	record()
	for files, disk := range disks {
		t.Run(files, func(t *testing.T) {
			after, _ := salvageAndOpen(t, disk, "/data", atrest.Keyring{})
			after.wantBodies(map[mail.ID]string{sent.ID: "acknowledged"})
		})
	}
}

func TestSalvageListsOldStatesThatItDoesNotRead(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.node.Close()
	fx.must(fx.disk.MkdirAll("/data/diverged-1", 0o700))
	if _, res := salvageAndOpen(t, fx.disk, "/data", atrest.Keyring{}); !strings.Contains(fmt.Sprint(res.Findings), "/data/diverged-1") {
		t.Errorf("the findings are %+v", res.Findings)
	}
}

func TestSalvageOfAnEncryptedSpool(t *testing.T) {
	t.Parallel()
	keyring := testKeyring(1)
	fx := &fixture{t: t, disk: crashfs.New()}
	start := func() {
		h, o := fx.options(false)
		o.Keyring = keyring
		var err error
		fx.node, err = fx.openNode(h, o)
		fx.must(err)
		fx.must(fx.node.WaitReady(t.Context()))
	}
	start()
	bodies := fx.addSecretMail()
	for range trailingLogs { // so that the log is truncated
		fx.must(fx.node.Barrier(t.Context()))
	}
	fx.node.Close()
	start()
	sent, err := fx.sendMail("only in the log, between us", "jansen")
	fx.must(err)
	bodies[sent.ID] = "only in the log, between us"
	fx.crash(1)
	h, _ := offlineOptions(fx.disk, "/new", "n1")
	if _, err := datadir.Salvage(h, datadir.SalvageOptions{From: "/data", To: "/new", Now: 1, Keyring: testKeyring(2)}); err == nil {
		t.Fatal("the salvage has accepted a wrong key")
	}
	damageMiddleOfEncrypted(t, fx.disk, "A/", keyring)
	after, res := salvageAndOpen(t, fx.disk, "/data", keyring)
	if after.wantBodies(bodies); res.FromLog || res.Lost > 0 {
		t.Errorf("the result is %+v", res)
	}
	for name, data := range allFiles(fx.disk, "/new") {
		if strings.Contains(data, "between us") || strings.Contains(data, "jansen") {
			t.Errorf("%s is not encrypted", name)
		}
	}
}

func TestSalvageKeepsMirrorCopiesAndTheirKeys(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	fx.putDomain(directory.Domain{Name: "jansen.example", Login: "jansen"})
	ref := catalog.KeyRef{Login: "jansen", Key: 7}
	fx.must(command.Do(t.Context(), fx.node, catalog.Configure{Login: ref.Login, Domain: "jansen.example", Key: &catalog.Key{ID: ref.Key, Public: "p", Wrapped: []byte("w")}, By: "test"}))
	fx.withoutEarlyLog()
	copies := []string{randomText(1, 400), randomText(2, 400)}
	for _, text := range copies {
		id, err := fx.node.StageMirrorCopy(t.Context(), strings.NewReader(text), 400)
		fx.must(err)
		fx.must(command.Do(t.Context(), fx.node, catalog.StoreCopies{MessageID: 1, Copies: []catalog.StagedCopy{
			{Ref: ref, Domain: "jansen.example", Body: id, Retention: time.Hour, Expires: 1 << 60, MaxBytes: 1 << 20}}}))
	}
	fx.node.Close()
	fx.must(errors.Join(fx.disk.MkdirAll("/data/mirror", 0o700), host.SyncDir(fx.node.host.FS, "/data"), host.WriteFile(fx.node.host.FS, "/data/mirror/keys", []byte("keys"))))
	for _, want := range [][]string{copies, copies[1:]} {
		disk := fx.disk.CrashClone(vfs.CrashCloneCfg{})
		if len(want) < len(copies) {
			damageInLog(t, disk, copies[0])
		}
		after, res := salvageAndOpen(t, disk, "/data", atrest.Keyring{})
		var got []string
		var err error
		for c := range after.node.Mirrors().Copies(ref, &err) {
			data, _ := after.node.Spool().Bodies().ReadSmall(c.Body, c.Size)
			got = append(got, string(data))
		}
		state, serr := after.node.Mirrors().State(ref)
		if err != nil || serr != nil || !slices.Equal(got, want) || state.Copies != int64(len(want)) || res.Lost != int64(len(copies)-len(want)) || res.Messages != 0 {
			t.Errorf("the copies are %.10q, counted as %d: %v, %v; %+v", got, state.Copies, err, serr, res)
		}
		if allFiles(disk, "/new")["/new/mirror/keys"] != "keys" {
			t.Error("the keys were not copied")
		}
	}
}

// The records, the index and the bodies of all messages are lost.
func TestSalvageFindsMessagesThroughTheHistory(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	const queue = "account/jansen"
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	fx.putDomain(directory.Domain{Name: "jansen.example", Login: "jansen"})
	storeMessage := func(body string) mail.ID {
		m := spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)),
			Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "info@jansen.example"}}}}}
		out, err := fx.node.StoreMessage(t.Context(), intake.Message{Mail: spool.EnqueueFiltered{Enqueue: m}}, strings.NewReader(body), nil)
		fx.must(err)
		return out.ID
	}
	old := storeMessage("not in the log")
	fx.withoutEarlyLog()
	kept, removed := storeMessage("in the log"), storeMessage("removed")
	_, err := fx.node.Act(t.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: queue, ID: removed}}, By: "test"})
	fx.must(err)
	fx.node.Close()
	fx.start(false)
	fx.must(errors.Join(fx.node.db.Flush(), fx.node.db.Compact(t.Context(), []byte("a"), []byte("z"))))
	fx.node.Close()
	damageMiddleOf(t, fx.disk, "i/")
	damageMiddleOf(t, fx.disk, "m/")
	for _, id := range []mail.ID{old, kept} { // their bodies are in different files
		damageMiddleOf(t, fx.disk, string(body.ChunkKey(id, 0)))
	}
	after, res := salvageAndOpen(t, fx.disk, "/data", atrest.Keyring{})
	after.wantBodies(map[mail.ID]string{kept: "in the log"})
	if m, _, _ := after.node.Spool().Message(queue, kept); m.Hold == nil || res.Messages != 1 {
		t.Errorf("the hold is %v: %+v", m.Hold, res)
	}
	if !slices.ContainsFunc(res.Findings, func(f spool.Finding) bool {
		return f.Kind == spool.FindingLost && f.ID == old.String() && f.Queue == queue
	}) {
		t.Errorf("message %s is not listed: %+v", old, res.Findings)
	}
}

// Neither the log nor the history has the message, so only the index by ID names the queues of its copies.
func TestSalvageKeepsEveryCopyIfASmallTableOfMessagesIsLost(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	fx.addAccount("devries", 1<<20)
	sent, err := fx.sendMail("shared", "jansen", "devries")
	fx.must(err)
	fx.withoutEarlyLog()
	fx.node.Close()
	compactState(t, fx.disk)
	damageMiddleOf(t, fx.disk, "m/")
	after, res := salvageAndOpen(t, fx.disk, "/data", atrest.Keyring{})
	for _, queue := range []spool.QueueName{"account/jansen", "account/devries"} {
		if got := after.readBody(queue, sent.ID); got != "shared" {
			t.Errorf("the body in %s is %q: %+v", queue, got, res.Findings)
		}
	}
}
