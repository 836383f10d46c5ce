package cluster

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"
)

// salvageFixture is a crashed node's disk, and what is on it.
type salvageFixture struct {
	disk    *crashfs.FS
	bodies  map[string]spool.Item // the stored messages, by body
	held    []mail.ID
	deleted []string // bodies of purged messages
}

// newSalvageFixture fills a node in three rounds, which end up in older tables, in newer tables, and only in the
// log. Each round deletes a part of the one before.
func newSalvageFixture(t *testing.T, wholeLog bool) *salvageFixture {
	fx := &fixture{t: t, disk: crashfs.New()}
	start := func() {
		fx.start(false)
		if wholeLog {
			fx.restartWith(func(_ *host.Host, o *Options) { o.LogBytes, o.SegmentBytes = 1<<30, 1<<20 })
		}
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s := &salvageFixture{bodies: map[string]spool.Item{}}
	start()
	fx.addAccount("jansen", 1<<30)
	fx.addAccount("former", 1<<30)
	must(command.Propose(t.Context(), fx.node, directory.PutDomains{By: "test", Items: []directory.PutDomain{{Domain: directory.Domain{Name: "jansen.example", Login: "jansen"}}}}))
	must(propose[bool](t.Context(), &fx.node.proposer, folders.Index{Login: "jansen", Cluster: "test", Limit: 10}, nil))
	queues := []spool.QueueName{spool.AccountQueue("jansen"), spool.MailboxQueue("jansen"), spool.QuarantineQueue("jansen"), spool.OutboundQueue("remote.example")}
	var before []string
	for round, count := range []int{100, 60, 10} {
		for _, body := range before {
			items := []spool.Item{s.bodies[body]}
			must(fx.node.Act(t.Context(), spool.Act{Action: spool.ActRemove, Items: items, By: "test"}))
			must(fx.node.Act(t.Context(), spool.Act{Action: spool.ActPurge, Items: items, By: "test"}))
			delete(s.bodies, body)
		}
		s.deleted, before = append(s.deleted, before...), nil
		for i := range count {
			body, queue := randomText(uint64(round*200+i), []int{100, 400, 2000}[i%3]), queues[i%4]
			if i == 8 {
				body += strings.Repeat("x", spool.ChunkBytes)
			}
			m := spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)),
				Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "info@jansen.example"}}}}}
			out, err := fx.node.StoreMessage(t.Context(), intake.Message{Mail: spool.EnqueueFiltered{Enqueue: m, Copies: []spool.Copy{{Expires: 1 << 60, QuarantineLimit: 1 << 30}}}}, strings.NewReader(body), nil)
			must(nil, err)
			s.bodies[body] = spool.Item{Queue: queue, ID: out.ID}
			switch {
			case i%5 == 0:
				before = append(before, body)
			case i%12 == 4:
				must(fx.node.Act(t.Context(), spool.Act{Action: spool.ActHold, Items: []spool.Item{s.bodies[body]}, By: "test"}))
				s.held = append(s.held, out.ID)
			}
		}
		if round == 1 {
			must(nil, fx.node.RemoveAccount(t.Context(), directory.RemoveAccount{Login: "former", By: "test"}))
		}
		if round < 2 && wholeLog {
			must(nil, fx.node.db.Flush())
		} else if round < 2 {
			fx.node.Close()
			start()
		}
	}
	fx.crash(1)
	s.disk = fx.disk
	return s
}

// filesOf returns the content of the files that hold mail or records.
func filesOf(disk *crashfs.FS) map[string]string {
	all := map[string]string{}
	for _, dir := range []string{"/data", "/data/state", "/data/log", "/data/shelf", "/data/snapshots"} {
		names, _ := disk.List(dir)
		for _, name := range names {
			if data, err := host.ReadFile(host.MemFS(disk), path.Join(dir, name), 1<<30); err == nil && name != "LOCK" {
				all[path.Join(dir, name)] = string(data)
			}
		}
	}
	return all
}

// salvage salvages a disk, and checks that every message is either kept or listed.
func (s *salvageFixture) salvage(t *testing.T, disk *crashfs.FS) (res *datadir.SalvageResult, missing int) {
	t.Helper()
	before := filesOf(disk)
	h, o := offlineOptions(disk, "/new", "n1")
	res, err := datadir.Salvage(h, datadir.SalvageOptions{From: "/data", To: o.Dir, Now: 1})
	if err != nil {
		t.Fatal(err)
	}
	if !maps.Equal(before, filesOf(disk)) {
		t.Error("the damaged directory has changed")
	}
	if report, err := datadir.Verify(h, o.Dir, o.Node, o.Keyring, nil); err != nil || !report.OK() {
		t.Fatalf("verify finds %+v, %v\n%+v", report, err, res)
	}
	n, err := openOffline(h, o)
	if err != nil {
		t.Fatal(err)
	}
	defer n.closeStores()
	kept := map[string]spool.Message{}
	for q := range n.Spool().Queues("", &err) {
		for m := range n.Spool().Messages(q.Name, 0, &err) {
			r, oerr := n.Spool().Open(&m)
			body, rerr := io.ReadAll(r)
			if err := errors.Join(oerr, rerr); err != nil {
				t.Fatal(err)
			}
			kept[string(body)] = m
		}
	}
	hasFinding := func(kind spool.FindingKind, id, text string) bool {
		return slices.ContainsFunc(res.Findings, func(f spool.Finding) bool { return f.Kind == kind && f.ID == id && strings.Contains(f.Text, text) })
	}
	logLost := hasFinding(spool.FindingLost, "", "log entries")
	for body, it := range s.bodies {
		m, ok := kept[body]
		if !ok {
			missing++
		}
		switch {
		case !ok && !hasFinding(spool.FindingLost, it.ID.String(), "") && !hasFinding(spool.FindingLost, "", ""):
			t.Errorf("message %v is neither kept nor listed: %+v", it, res.Findings)
		case ok && m.Queue != it.Queue && (m.Queue != spool.SalvageQueue || m.Hold == nil):
			t.Errorf("message %v is now in %s", it, m.Queue)
		case ok && m.Hold == nil && slices.Contains(s.held, it.ID) && !logLost && !hasFinding(spool.FindingCheck, "", "their holds"):
			t.Errorf("message %v has silently lost its hold", it)
		}
	}
	for _, body := range s.deleted {
		if m, ok := kept[body]; ok && m.Hold == nil && !logLost && !hasFinding(spool.FindingCheck, "", "bodies") {
			t.Errorf("deleted message %s is back in %s: %+v", m.ID, m.Queue, res.Findings)
		}
	}
	if a, _ := n.Directory().Account("former"); a != nil && !logLost {
		t.Errorf("the removed account is back: %+v", res.Findings)
	}
	if d, _ := n.Directory().Domain("jansen.example"); d == nil {
		t.Errorf("the domain is gone: %+v", res.Findings)
	}
	return res, missing
}

func TestSalvageKeepsOrListsEveryMessage(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	s := newSalvageFixture(t, false)
	if res, missing := s.salvage(t, s.disk.CrashClone(vfs.CrashCloneCfg{})); missing > 0 || len(res.Findings) > 0 || res.Messages != int64(len(s.bodies)) {
		t.Fatalf("of a sound directory %d messages are missing: %+v", missing, res)
	}
	for _, prefix := range []string{"0/applied", "A/", "Ce/", "b/", "i/", "m/", "q/"} {
		t.Run(prefix, func(t *testing.T) {
			disk := s.disk.CrashClone(vfs.CrashCloneCfg{})
			damageMiddleOf(t, disk, prefix)
			res, missing := s.salvage(t, disk)
			if res.FromLog || len(res.Findings) == 0 || missing > 0 { // the log has all bodies
				t.Errorf("%d messages are missing: %+v", missing, res)
			}
		})
	}
	files := filesOf(s.disk)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		size, ext := len(strings.TrimRight(files[name], "\x00")), path.Ext(name)
		flips := tier.Pick(2, 2, 12)
		if ext == ".wal" && !strings.Contains(name, "shelf") {
			flips = tier.Pick(1, 1, 4)
		}
		for i := 0; i < flips && (ext == ".sst" || ext == ".blob" || ext == ".wal"); i++ {
			at := int64(size * (2*i + 1) / (2 * flips))
			t.Run(fmt.Sprint(name, ":", at), func(t *testing.T) {
				disk := s.disk.CrashClone(vfs.CrashCloneCfg{})
				flipBit(t, disk, name, at)
				res, missing := s.salvage(t, disk)
				t.Log(missing, "missing,", len(res.Findings), "findings")
			})
		}
	}
}

// With a lower term, healthy members of the new cluster would later count as diverged.
func TestSalvageDoesNotLowerTheTerm(t *testing.T) {
	t.Parallel()
	disk := newSalvageFixture(t, false).disk
	for _, dir := range []string{"/data/snapshots", "/data/log"} {
		if err := errors.Join(disk.RemoveAll(dir), disk.MkdirAll(dir, 0o700)); err != nil {
			t.Fatal(err)
		}
	}
	h, o := offlineOptions(disk, "/new", "n1")
	if _, err := datadir.Salvage(h, datadir.SalvageOptions{From: "/data", To: o.Dir, Now: 1}); err != nil {
		t.Fatal(err)
	}
	n, err := openOffline(h, o)
	if err != nil {
		t.Fatal(err)
	}
	defer n.closeStores()
	recorded, err := machine.NewestTerm(n.db)
	ends, endsErr := n.logs.Bounds()
	if err = errors.Join(err, endsErr); err != nil || recorded < 2 || ends.Term < recorded {
		t.Errorf("the log is in term %d, and the state has entries of term %d: %v", ends.Term, recorded, err)
	}
}

func TestSalvageRebuildsTheStateFromACompleteLog(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	s := newSalvageFixture(t, true)
	for name, damage := range map[string]func(*crashfs.FS){
		"a damaged block": func(disk *crashfs.FS) { damageMiddleOf(t, disk, "m/") },
		"no state at all": func(disk *crashfs.FS) { disk.RemoveAll("/data/state") },
	} {
		disk := s.disk.CrashClone(vfs.CrashCloneCfg{})
		damage(disk)
		if res, missing := s.salvage(t, disk); !res.FromLog || missing > 0 || len(res.Findings) > 0 {
			t.Errorf("%s: %d messages are missing: %+v", name, missing, res)
		}
	}
}

func TestAnInterruptedSalvageIsRefusedAndCanBeRepeated(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	sent, _ := fx.sendMail("kept", "jansen")
	fx.node.Close()
	var cut *crashfs.FS
	h, _ := offlineOptions(fx.disk, "/new", "n1")
	o := datadir.SalvageOptions{From: "/data", To: "/new", Now: 1, Progress: func(string, int64) { cut = fx.disk.CrashClone(vfs.CrashCloneCfg{}) }}
	if _, err := datadir.Salvage(h, o); err != nil {
		t.Fatal(err)
	}
	if _, err := datadir.Salvage(h, datadir.SalvageOptions{From: "/data", To: "/data"}); mail.KindOf(err) != mail.Conflict {
		t.Errorf("a salvage into the damaged directory: %v", err)
	}
	if _, err := Open(offlineOptions(cut, "/new", "n1")); err == nil {
		t.Fatal("a server starts on the result of an interrupted salvage")
	}
	h, _ = offlineOptions(cut, "/new", "n1")
	o.Progress = nil
	_, err := datadir.Salvage(h, o)
	if err = errors.Join(err, cut.RemoveAll("/data"), cut.Rename("/new", "/data")); err != nil {
		t.Fatal(err)
	}
	fx.disk = cut
	fx.start(false)
	defer fx.node.Close()
	fx.wantBodies(map[mail.ID]string{sent.ID: "kept"})
	if next, err := fx.sendMail("new", "jansen"); err != nil || next.ID <= sent.ID {
		t.Errorf("the next message is %+v, %v", next, err)
	}
}
