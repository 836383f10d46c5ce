package cluster

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// readGzip returns the uncompressed contents of a file in testdata/legacy.
//
// data.tar.gz and backup.gz are a data directory and a backup from a build that had no separate key prefix for
// node-local records. Their 38 messages are spread over the log, retained segments and the state store. Some
// aliases have names that resemble the old keys of node-local records.

func readGzip(t *testing.T, name string) []byte {
	t.Helper()
	f, err := os.Open("testdata/legacy/" + name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// legacyDisk returns a disk with the data directory from data.tar.gz.
func legacyDisk(t *testing.T) *crashfs.FS {
	t.Helper()
	return diskFromArchive(t, "data.tar.gz")
}

func diskFromArchive(t *testing.T, archiveName string) *crashfs.FS {
	t.Helper()
	disk := crashfs.New()
	for r := tar.NewReader(bytes.NewReader(readGzip(t, archiveName))); ; {
		h, err := r.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		name := path.Join("/data", h.Name)
		if h.Typeflag == tar.TypeDir {
			err = disk.MkdirAll(name, 0o700)
		} else {
			err = errors.Join(disk.MkdirAll(path.Dir(name), 0o700), host.WriteFile(host.MemFS(disk), name, b))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, dir := range []string{"/data", "/"} {
		if err := host.SyncDir(disk, dir); err != nil {
			t.Fatal(err)
		}
	}
	return disk
}

// wantLegacyContents checks that the node has all aliases and messages of the legacy test data.
func (fx *fixture) wantLegacyContents() {
	fx.t.Helper()
	d := directory.Reader{R: fx.node.StateStore(), ProviderDomains: []mail.Domain{"provider.example"}}
	for local, login := range map[string]mail.Login{
		"jansen": "jansen", "info": "jansen", "Jan.Jansen": "jansen",
		"devries": "devries", "stream": "devries", "shelf/devries": "devries", "s/abcdefghijklmnopqrst": "devries",
	} {
		got, err := d.Lookup(mail.Address(local + "@provider.example"))
		if err != nil || got.Kind != directory.Mailbox || got.Account.Login != login {
			fx.t.Errorf("mail for %s@provider.example: %+v, %v", local, got, err)
		}
	}
	messages, bytes := 0, int64(0)
	var err error
	for q := range fx.node.Spool().Queues("", &err) {
		for m := range fx.node.Spool().Messages(q.Name, 0, &err) {
			body := fx.readBody(q.Name, m.ID)
			messages, bytes = messages+1, bytes+int64(len(body))
			if int64(len(body)) != m.Size || !strings.Contains(body, "This line of text says nothing") {
				fx.t.Errorf("message %s in %s has %d bytes of %d", m.ID, q.Name, len(body), m.Size)
			}
		}
	}
	if err != nil || messages != 38 || bytes < 2<<20 {
		fx.t.Errorf("%d messages of %d bytes are there, %v", messages, bytes, err)
	}
}

// wantNoLegacyKeys checks that no node-local record remains under the prefix l/.
func (fx *fixture) wantNoLegacyKeys() {
	fx.t.Helper()
	var err error
	for k, v := range fx.node.StateStore().Scan([]byte("l/"), []byte("l0"), &err) {
		if _, isLocal := spool.FromLegacyLocalKey(k, v); isLocal {
			fx.t.Errorf("row %q was not moved", k)
		}
	}
	if err != nil {
		fx.t.Error(err)
	}
}

func TestLegacyDirectoryOpensIntact(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: legacyDisk(t)}
	fx.wantVerified()
	fx.start(false)
	fx.wantLegacyContents()
	fx.wantNoLegacyKeys()
	if files, _ := fx.node.retained.Size(); files == 0 {
		t.Error("no segments are retained")
	}
	if _, err := fx.sendMail(testBody(1, spool.ChunkBytes*2), "jansen"); err != nil {
		t.Fatal(err)
	}
	hash := fx.hash()
	fx.crash(1)
	fx.start(false)
	if fx.hash() != hash {
		t.Error("the rows are others after a restart")
	}
	if err := fx.node.Close(); err != nil {
		t.Error(err)
	}
	fx.wantVerified()
}

// The migration of node-local records can be interrupted after any step.
func TestPowerCutDuringMigrationLosesNothing(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	simulate(t, func(t *testing.T) {
		for steps := range 12 {
			fx := &fixture{t: t, disk: legacyDisk(t)}
			h, o := offlineOptions(fx.disk, "/data", "n1")
			db, err := datadir.OpenState(h.FS, o.Dir, datadir.DiscardLogger{}, kv.Options{FS: h.FS, MustExist: true})
			if err != nil {
				t.Fatal(err)
			}
			for range steps {
				tx := db.Begin()
				if _, err := spool.MigrateLocal(tx, db, 3); err != nil {
					t.Fatal(err)
				}
				if err := tx.Commit(); err != nil {
					t.Fatal(err)
				}
			}
			if err := errors.Join(db.Flush(), db.Close()); err != nil {
				t.Fatal(err)
			}
			fx.wantVerified()
			fx.start(false)
			fx.wantLegacyContents()
			fx.wantNoLegacyKeys()
			fx.node.Close()
		}
	})
}

func TestLegacyBackupIsRestoredWithMailboxes(t *testing.T) {
	t.Parallel()
	fx := restoreFixture(t, crashfs.New(), readGzip(t, "backup.gz"))
	fx.wantLegacyContents()
	again, _ := fx.backup()
	fx.node.Close()
	fx = restoreFixture(t, crashfs.New(), again)
	fx.wantLegacyContents()
	fx.node.Close()
}

// data4.tar.gz is from a build without the filter. It has five messages for two customers. One message was removed,
// and one was bounced and still has a pending DSN.
func TestPreFilterDirectoryOpensIntact(t *testing.T) {
	t.Parallel()
	fx := &fixture{t: t, disk: diskFromArchive(t, "data4.tar.gz")}
	fx.wantVerified()
	fx.start(false)
	reader := fx.node.Spool()
	var err error
	waiting, removed := map[spool.QueueName]int{}, 0
	for _, q := range []spool.QueueName{"account/jansen", "account/devries"} {
		for m := range reader.Messages(q, 0, &err) {
			waiting[q]++
			if body := fx.readBody(q, m.ID); int64(len(body)) != m.Size || m.Size < 300 {
				t.Errorf("message %s has %d bytes of %d", m.ID, len(body), m.Size)
			}
		}
	}
	for r := range reader.Trash(spool.Item{}, &err) {
		removed++
		got, aerr := fx.node.Act(t.Context(), spool.Act{Action: spool.ActRequeue, By: "op", Items: []spool.Item{{Queue: r.Message.Queue, ID: r.Message.ID}}})
		if aerr != nil || got.Done != 1 || len(fx.readBody(r.Message.Queue, r.Message.ID)) < 300 {
			t.Errorf("message %s does not come back: %+v, %v", r.Message.ID, got, aerr)
		}
		if len(r.Bounced) == 0 {
			dsns, oerr := reader.PendingDSNs(spool.DSNKey{}, 10)
			if oerr != nil || len(dsns) != 1 || dsns[0].From != "sender@example.net" {
				t.Errorf("pending DSNs are %+v, %v", dsns, oerr)
			}
		}
	}
	if err != nil || waiting["account/jansen"] != 2 || waiting["account/devries"] != 2 || removed != 2 {
		t.Errorf("there wait %v, and %d were removed, %v", waiting, removed, err)
	}
	if err := fx.node.Close(); err != nil {
		t.Error(err)
	}
	fx.wantVerified()
	h, o := offlineOptions(fx.disk, "/data", "n1")
	if id, _, err := datadir.LoadIdentity(h, o.Dir, "", false); err != nil || id.Format != datadir.Format {
		t.Errorf("the data directory was not upgraded for filter records: format %d, %v", id.Format, err)
	}
}

// Releases up to 1.2.0 have a command that this build cannot apply.
func TestADowngradeInTheLogMattersOnlyUntilItIsApplied(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, func(o *Options) { o.OnFatal = func(error) {} })
		l := tc.leader()
		tc.waitInitialized(l)
		tc.addAccount(l, "jansen")
		wantRefusal := func(step string, err error) {
			t.Helper()
			if !errors.Is(err, machine.ErrDowngrade) || !strings.Contains(err.Error(), "start release 1.2.0 once") {
				t.Errorf("%s returns %v", step, err)
			}
		}
		downgrade := l.raft.Apply(append(machine.Header{}.AppendTo(nil), 26, 1, 1, 0xa0, 0), 0)
		if err := downgrade.Error(); err != nil {
			t.Fatal(err)
		}
		wantRefusal("the running node", l.Failed())

		stopped := &testNode{name: l.name, address: tc.freeAddress(), disk: l.disk.CrashClone(vfs.CrashCloneCfg{})}
		h, o := tc.options(stopped)
		_, err := tc.open(h, o)
		wantRefusal("the next start", err)
		salvage := datadir.SalvageOptions{From: o.Dir, To: "/new", Now: 1}
		_, err = datadir.Salvage(h, salvage)
		wantRefusal("a salvage", err)
		salvage.SkipFailing = []string{"downgrade"}
		if _, err := datadir.Salvage(h, salvage); err != nil {
			t.Error(err)
		}

		// Pretend that 1.2.0 has applied it, and has stopped without a snapshot.
		err = l.fsm.machine.Skip(kv.Direct{Store: l.db}, downgrade.Index())
		if err := errors.Join(err, l.db.Flush()); err != nil {
			t.Fatal(err)
		}
		tc.kill(l)
		if err := tc.boot(l).WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		tc.join("n2")
		tc.waitConverged()
	})
}
