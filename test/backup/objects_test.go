package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/smtp"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/test/harness"
	"bsmtpd/test/s3server"
	"bsmtpd/test/tier"
)

// remoteMail is a server whose mail for one offline customer moves to an object store.
type remoteMail struct {
	*harness.Server
	t        *testing.T
	ledger   *harness.Ledger
	customer *harness.Customer
	store    objstore.Store
	sent     int
}

func startRemoteMail(t *testing.T, bucket *s3server.Server, prefix string) *remoteMail {
	m := newRemoteMail(t, bucket, prefix, bucket.ObjectSettings(prefix))
	m.CLI("objects", "enable")
	return m
}

// newRemoteMail starts a server with the given settings, and does not enable the store.
func newRemoteMail(t *testing.T, bucket *s3server.Server, prefix string, settings harness.Settings) *remoteMail {
	m := &remoteMail{Server: newServer(t, settings), t: t, ledger: harness.NewLedger()}
	m.customer = harness.NewCustomer(m.ledger, 0, harness.FreeAddr(t, "127.0.0.1"))
	t.Cleanup(m.customer.Close)
	var err error
	if m.store, err = s3.Open(host.System(), bucket.URL(prefix), bucket.Config(), nil); err != nil {
		t.Fatal(err)
	}
	m.Start()
	m.AddAccount(wire.Account{Login: m.customer.Login, Route: m.customer.Addr, Quota: 1 << 30})
	return m
}

func (m *remoteMail) objects() (names []string) {
	if err := m.store.List(m.t.Context(), "packs", func(o objstore.Object) error { names = append(names, o.Name); return nil }); err != nil {
		m.t.Fatal(err)
	}
	slices.Sort(names)
	return names
}

// upload sends a message of one chunk, waits until it is remote, and returns the name of its object.
func (m *remoteMail) upload() string {
	before, to := m.objects(), []string{"info@c0.example"}
	m.sent++
	if err := smtp.SendMail(m.SMTP(), nil, "anna@sender.example", to, m.ledger.Compose(harness.Rand(uint64(m.sent)), m.sent, 100<<10, to)); err != nil {
		m.t.Fatal(err)
	}
	m.ledger.RecordReply(m.sent, "250 2.0.0 queued as "+fmt.Sprint(m.sent))
	harness.Until(m.t, "the message is uploaded", func() bool {
		status, err := m.API.Objects(m.t.Context())
		return err == nil && status.RemoteChunks == int64(m.sent)
	})
	return slices.DeleteFunc(m.objects(), func(name string) bool { return slices.Contains(before, name) })[0]
}

// deliverFrom lets a server deliver all mail, and compares it with what was sent.
func (m *remoteMail) deliverFrom(s *harness.Server) {
	m.t.Helper()
	if err := m.customer.Start(); err != nil {
		m.t.Fatal(err)
	}
	harness.Drain(m.t, s.RetryQueues, s)
	audit := m.ledger.Audit(func(_, _ harness.Delivery) string { return "" })
	if len(audit.Violations) > 0 || m.ledger.Delivered() != m.sent {
		m.t.Errorf("%d of %d messages were delivered: %v", m.ledger.Delivered(), m.sent, audit.Violations)
	}
}

func TestBackupsWithObjectStorage(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	bucket := s3server.Start(t)
	t.Run("Commands", func(t *testing.T) { t.Parallel(); testObjectCommands(t, bucket) })
	t.Run("RestoreObjects", func(t *testing.T) { t.Parallel(); testRestoreObjects(t, bucket) })
	t.Run("LostStore", func(t *testing.T) { t.Parallel(); testRepairLostStore(t, bucket) })
	t.Run("RestoreServer", func(t *testing.T) { t.Parallel(); testRestoreServerToObjects(t, bucket) })
}

// testObjectCommands follows doc/howto/object-storage.md on a running server.
func testObjectCommands(t *testing.T, bucket *s3server.Server) {
	m := newRemoteMail(t, bucket, "commands", nil)
	expectOutput := func(want string, args ...string) {
		t.Helper()
		if got := strings.Join(strings.Fields(m.CLI(args...)), " "); !strings.Contains(got, want) {
			t.Fatalf("%v printed %q, want %q", args, got, want)
		}
	}
	expectOutput("off; set objects.bucket", "objects", "status")
	expectFailure(t, m.Try("objects", "enable"), "no object store is configured")

	if err := m.store.Put(t.Context(), "used/file", []byte("data")); err != nil {
		t.Fatal(err)
	}
	for want, mistake := range map[string]harness.Settings{
		"the secret key is wrong":  {"objects.secret_key": "wrong"},
		"does not exist":           {"objects.bucket": "missing"},
		"already holds other data": {"objects.prefix": "commands/used"},
	} {
		m.Reload(bucket.ObjectSettings("commands").With(mistake))
		expectOutput(want, "objects", "status")
		expectFailure(t, m.Try("objects", "enable"), want)
	}
	if err := m.store.Delete(t.Context(), "used/file"); err != nil {
		t.Fatal(err)
	}
	m.Reload(bucket.ObjectSettings("commands"))
	expectOutput("reaches the store", "objects", "status")
	expectOutput("object storage is enabled", "objects", "enable")

	kept := m.upload()
	expectOutput("objects: 1 with", "objects", "status")
	expectOutput("the store holds", "objects", "compact")
	if got := m.objects(); !slices.Equal(got, []string{kept}) {
		t.Fatalf("after the compaction the store holds %q, want %s", got, kept)
	}
	expectFailure(t, m.Try("objects", "disable"), "bsmtpd objects drain")
	expectOutput("all mail is on the nodes", "objects", "drain")
	expectOutput("drained", "objects", "status")
	expectOutput("object storage is disabled", "objects", "disable")
	expectOutput("reaches the store", "objects", "status") // so the prefix is empty
	m.deliverFrom(m.Server)
	m.Stop()
}

func testRestoreObjects(t *testing.T, bucket *s3server.Server) {
	m, repo := startRemoteMail(t, bucket, "repair"), filepath.Join(t.TempDir(), "repo")
	missing, corrupt := m.upload(), m.upload()
	create(t, m.Server, "--repo", repo)
	m.CLI("objects", "verify")

	data, err := objstore.ReadAll(t.Context(), m.store, corrupt, 1<<20)
	if err == nil {
		data[len(data)/2] ^= 1
		err = errors.Join(m.store.Put(t.Context(), corrupt, data), m.store.Delete(t.Context(), missing))
	}
	if err != nil {
		t.Fatal(err)
	}
	expectFailure(t, m.Try("objects", "verify", "--quick"), "damage in 1 of 2 objects affects 1 message")
	var report wire.ObjectsVerified
	if err := json.Unmarshal([]byte(m.Try("objects", "verify", "-o", "json").Stdout), &report); err != nil || len(report.Damaged) != 2 {
		t.Fatalf("report %+v, %v", report, err)
	}
	queue := m.CLI("queue", "list", "-o", "json")
	for i, want := range []string{missing + " the object is missing", corrupt + " the object is corrupt"} {
		if o := report.Damaged[i]; fmt.Sprint(o.Object, " ", o.Reason) != want || len(o.Messages) != 1 || !strings.Contains(queue, o.Messages[0].ID) {
			t.Errorf("got %+v, want %s and a message in %s", o, want, queue)
		}
	}
	m.Stop()
	if r := m.Try("spool", "verify", "--config", m.Config); r.Err() == nil || !strings.Contains(r.Stdout, report.Damaged[1].Messages[0].ID) {
		t.Errorf("the offline check does not name the message:\n%s", r.Output())
	}
	m.CLI("spool", "verify", "--config", m.Config, "--skip-objects")

	m.Start()
	m.CLI("objects", "restore", "--repo", repo)
	m.CLI("objects", "verify")
	m.deliverFrom(m.Server)
	m.Stop()
}

func testRepairLostStore(t *testing.T, bucket *s3server.Server) {
	m, repo := startRemoteMail(t, bucket, "lost"), filepath.Join(t.TempDir(), "repo")
	saved := m.upload()
	create(t, m.Server, "--repo", repo)
	for _, name := range []string{saved, m.upload(), "bsmtpd-objects.json"} {
		if err := m.store.Delete(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	expectFailure(t, m.Try("objects", "verify"), "bsmtpd objects repair")
	expectFailure(t, m.Try("backup", "create", "--repo", repo), "is missing 1 chunk")
	expectFailure(t, m.Try("objects", "repair", "--remove-lost"), "--repo EMPTY_DIRECTORY")
	for _, step := range []struct {
		flags           []string
		listed, removed int
	}{{nil, 2, 0}, {[]string{"--repo", repo}, 1, 0}, {[]string{"--repo", t.TempDir(), "--remove-lost"}, 1, 1}} {
		var r wire.ObjectsRestored
		result := m.Try(append([]string{"objects", "repair", "-o", "json"}, step.flags...)...)
		if err := errors.Join(result.Err(), json.Unmarshal([]byte(result.Stdout), &r)); err != nil || r.Remaining.Messages != step.listed || r.Removed != step.removed {
			t.Fatalf("%v: %+v, %v", step.flags, r, err)
		}
		if status := m.Try("status").Output(); strings.Contains(status, "object store:") != (step.removed == 0) {
			t.Errorf("after %v:\n%s", step.flags, status)
		}
	}
	m.CLI("objects", "verify")
	m.CLI("backup", "verify", "--repo", repo, create(t, m.Server, "--repo", repo).ID)
	m.Stop()
}

func testRestoreServerToObjects(t *testing.T, bucket *s3server.Server) {
	m, repo := startRemoteMail(t, bucket, "old"), filepath.Join(t.TempDir(), "repo")
	object := m.upload()
	create(t, m.Server, "--repo", repo)
	m.Stop()

	s := newServer(t, bucket.ObjectSettings("old"))
	restore := []string{"backup", "restore", "--repo", repo, "--config", s.Config, "--objects"}
	expectFailure(t, s.Try(restore...), "belongs to cluster")
	s.Set(bucket.ObjectSettings("new"))
	s.CLI(restore...)
	s.Start()
	if status, err := s.API.Objects(t.Context()); err != nil || status.Mode != wire.ObjectsOn || status.RemoteChunks != 1 {
		t.Errorf("the restored server has %+v, %v", status, err)
	}
	m.deliverFrom(s)
	s.CLI("objects", "drain")
	s.CLI("objects", "disable")
	s.Stop()
	if left := m.objects(); !slices.Equal(left, []string{object}) {
		t.Errorf("the old prefix holds %q, want %s", left, object)
	}
}
