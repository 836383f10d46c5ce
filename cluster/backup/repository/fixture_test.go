package repository_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/crashfs"
)

const (
	testQueue     = spool.QueueName("account/jansen")
	testPackBytes = 16 << 10
)

// memStore is a store in memory that can be copied, and whose operations can be intercepted.
type memStore struct {
	before func(op, name string) error // may fail an operation
	after  func(op, name string) error // may fail a Put or Delete that has taken effect

	read, written atomic.Int64
	*contents
}

// contents are the objects of one or more memStores.
type contents struct {
	mu      sync.Mutex // guards objects
	objects map[string]memObject
}

type memObject struct {
	data     []byte
	modified time.Time
}

func newStore() *memStore { return &memStore{contents: &contents{objects: map[string]memObject{}}} }

func (s *memStore) clone() *memStore {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &memStore{contents: &contents{objects: maps.Clone(s.objects)}}
}

func (s *memStore) do(ctx context.Context, op, name string, action func()) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := objstore.CheckName(name); name != "" && err != nil {
		return err
	}
	if s.before != nil {
		if err := s.before(op, name); err != nil {
			return err
		}
	}
	s.mu.Lock()
	action()
	s.mu.Unlock()
	if s.after != nil && (op == "put" || op == "delete") {
		return s.after(op, name)
	}
	return nil
}

func (s *memStore) String() string { return "memory" }

func (s *memStore) Put(ctx context.Context, name string, data []byte) error {
	s.written.Add(int64(len(data)))
	return s.do(ctx, "put", name, func() { s.objects[name] = memObject{bytes.Clone(data), time.Now()} })
}

func (s *memStore) Delete(ctx context.Context, name string) error {
	return s.do(ctx, "delete", name, func() { delete(s.objects, name) })
}

func (s *memStore) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	var o memObject
	found := false
	if err := s.do(ctx, "get", name, func() { o, found = s.objects[name] }); err != nil {
		return nil, err
	}
	if !found {
		return nil, objstore.NewError(s, "read", name, objstore.ErrNotFound, nil)
	}
	data := o.data[min(offset, int64(len(o.data))):]
	if length != objstore.ToEnd {
		data = data[:min(length, int64(len(data)))]
	}
	s.read.Add(int64(len(data)))
	return io.NopCloser(bytes.NewReader(data)), nil
}

func (s *memStore) List(ctx context.Context, dir string, fn func(objstore.Object) error) error {
	var found []objstore.Object
	err := s.do(ctx, "list", dir, func() {
		for name, o := range s.objects {
			if dir == "" || strings.HasPrefix(name, dir+"/") {
				found = append(found, objstore.Object{Name: name, Size: int64(len(o.data)), Modified: o.modified})
			}
		}
	})
	for i := 0; err == nil && i < len(found); i++ {
		err = fn(found[i])
	}
	return err
}

// names returns the sorted names of the objects with a prefix.
func (s *memStore) names(prefix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.clone().objects)), func(n string) bool { return !strings.HasPrefix(n, prefix) })
}

// edit changes a copy of an object's data, and stores it.
func (s *memStore) edit(name string, change func([]byte) []byte) {
	s.objects[name] = memObject{change(bytes.Clone(s.objects[name].data)), time.Now()}
}

func flipMiddle(b []byte) []byte {
	b[len(b)/2] ^= 1
	return b
}

// age makes all objects an hour older, which expires the locks.
func (s *memStore) age() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, o := range s.objects {
		s.objects[name] = memObject{o.data, o.modified.Add(-time.Hour)}
	}
}

var errInjected = &objstore.Error{Kind: objstore.ErrUnreachable, Op: "use", Location: "memory"}

// faultMode is a way for a store to fail.
type faultMode struct {
	name      string
	lateError bool // the operation takes effect first
	crash     bool // all later operations fail too
}

func faultModes() []faultMode {
	return []faultMode{{"error", false, false}, {"lost reply", true, false}, {"crash", false, true}}
}

// failAt makes operation n fail. The result removes the fault, and reports whether it has occurred.
func (s *memStore) failAt(n int, mode faultMode) (heal func() bool) {
	var count atomic.Int64
	hook := func(_, _ string) error {
		if i := int(count.Add(1)) - 1; i == n || mode.crash && i > n {
			return errInjected
		}
		return nil
	}
	if mode.lateError {
		s.after = hook
	} else {
		s.before = hook
	}
	return func() bool {
		s.before, s.after = nil, nil
		return int(count.Load()) > n
	}
}

// mailSet holds the body of each message in testQueue.
type mailSet map[mail.ID]string

// server is a node on a disk in memory, with the mail that it should have.
type server struct {
	t       *testing.T
	disk    *crashfs.FS
	node    *cluster.Node
	keyring atrest.Keyring
	rng     *rand.Rand
	mail    mailSet
	objects *testObjects
}

// hostSeed gives each random number generator its own seed.
var hostSeed atomic.Uint64

func newRand(string) *rand.Rand { return rand.New(rand.NewPCG(hostSeed.Add(1), 0)) }

func hostOf(disk vfs.FS) host.Host { return host.Host{FS: host.MemFS(disk), Rand: newRand} }

func testKeyring(seeds ...uint64) (g atrest.Keyring) {
	for _, seed := range seeds {
		key, _ := atrest.NewKey(host.RandReader(rand.New(rand.NewPCG(seed, 0))))
		g.Keys, g.Source = append(g.Keys, key), "the file"
	}
	return g
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, kind mail.Kind, text string) {
	t.Helper()
	if err == nil || mail.KindOf(err) != kind || !strings.Contains(err.Error(), text) {
		t.Fatalf("error %v of kind %v, want %q of kind %v", err, mail.KindOf(err), text, kind)
	}
}

func wantWarning(t *testing.T, warnings []string, text string) {
	t.Helper()
	if !strings.Contains(strings.Join(warnings, "\n"), text) {
		t.Fatalf("warnings %q, want %q", warnings, text)
	}
}

func newServer(t *testing.T, keyring atrest.Keyring) *server {
	s := startServer(t, crashfs.New(), keyring, mailSet{})
	results, err := command.Propose(t.Context(), s.node, directory.PutAccounts{By: "test", Items: []directory.PutAccount{
		{Account: directory.Account{Login: testQueue.Login(), Quota: 1 << 40}}}})
	must(t, err)
	must(t, results[0].Err())
	return s
}

func startServer(t *testing.T, disk *crashfs.FS, keyring atrest.Keyring, messages mailSet) *server {
	t.Helper()
	return startServerWith(t, disk, keyring, messages, newObjects())
}

func startServerWith(t *testing.T, disk *crashfs.FS, keyring atrest.Keyring, messages mailSet, objects *testObjects) *server {
	t.Helper()
	node, err := cluster.Open(hostOf(disk), cluster.Options{Dir: "/data", Node: "n1", SegmentBytes: 256 << 10, LogBytes: 256 << 10, Keyring: keyring,
		CacheBytes:  1 << 20,
		ObjectStore: objects.Store, CheckObjectStore: objects.Check,
		Settings: machine.DefaultSettings(), Registry: metric.New(), Log: slog.New(slog.DiscardHandler), OnFatal: func(error) {}})
	must(t, err)
	t.Cleanup(func() { node.Close() })
	must(t, node.WaitReady(t.Context()))
	return &server{t: t, disk: disk, node: node, keyring: keyring, rng: newRand(""), mail: maps.Clone(messages), objects: objects}
}

// randomBody returns incompressible data after a recognizable start.
func (s *server) randomBody(size int) string {
	data := make([]byte, size)
	host.RandReader(s.rng).Read(data)
	copy(data, "Subject: confidential\r\n\r\n")
	return string(data)
}

// add queues count messages, and returns their IDs.
func (s *server) add(count, size int) (ids []mail.ID) {
	s.t.Helper()
	for range count {
		data := s.randomBody(size)
		out, err := s.node.Enqueue(s.t.Context(), spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(size),
			Targets: []spool.Target{{Queue: testQueue, To: []mail.Recipient{{Address: "info@jansen.example"}}}}}, strings.NewReader(data))
		must(s.t, err)
		s.mail[out.ID], ids = data, append(ids, out.ID)
	}
	return ids
}

// purge deletes messages and their bodies.
func (s *server) purge(ids ...mail.ID) {
	s.t.Helper()
	for _, id := range ids {
		for _, action := range []spool.Action{spool.ActRemove, spool.ActPurge} {
			_, err := s.node.Act(s.t.Context(), spool.Act{Action: action, Items: []spool.Item{{Queue: testQueue, ID: id}}, By: "test"})
			must(s.t, err)
		}
		delete(s.mail, id)
	}
}

func createFrom(ctx context.Context, store objstore.Store, src repository.Source) (repository.CreateResult, error) {
	return repository.Create(ctx, store, src, repository.CreateOptions{Rand: newRand("")}.WithPackBytes(testPackBytes))
}

// source returns the node's source without pacing.
func (s *server) source() repository.Source {
	src := s.node.BackupSource()
	src.Applied = nil
	return src
}

func (s *server) tryBackup(store objstore.Store) (repository.CreateResult, error) {
	return createFrom(s.t.Context(), store, s.source())
}

func (s *server) backup(store objstore.Store) repository.CreateResult {
	s.t.Helper()
	result, err := s.tryBackup(store)
	must(s.t, err)
	return result
}

// read returns the body of a message on the node.
func (s *server) read(id mail.ID) (string, error) {
	m, ok, err := s.node.Spool().Message(testQueue, id)
	if err != nil || !ok {
		return "", errors.Join(err, fmt.Errorf("message %s is missing", id))
	}
	r, err := s.node.Spool().OpenBody(m.Body)
	if err != nil {
		return "", err
	}
	data, err := io.ReadAll(r)
	return string(data), err
}

func open(t *testing.T, store objstore.Store, keyring atrest.Keyring) *repository.Repository {
	t.Helper()
	r, err := repository.Open(t.Context(), store, repository.Options{Keyring: keyring})
	must(t, err)
	return r
}

// readBackup returns the mail in a backup.
func readBackup(ctx context.Context, r *repository.Repository, name string) (mailSet, error) {
	b, err := r.OpenBackup(ctx, name)
	if err != nil {
		return nil, err
	}
	bodies, err := b.Locate(ctx, func(body.ID) bool { return true })
	if err != nil {
		return nil, err
	}
	found := mailSet{}
	return found, b.Records(ctx, func(key, value []byte) error {
		use, ok := spool.DecodeBodyUse(key, value)
		if !ok || use.Removed {
			return nil
		}
		in, size, err := bodies.Open(ctx, use.Body)
		if err != nil {
			return err
		}
		data, err := io.ReadAll(in)
		if found[use.ID] = string(data); err == nil && size != int64(len(data)) {
			err = fmt.Errorf("body %s has %d bytes instead of %d", use.Body, len(data), size)
		}
		return err
	})
}

func wantBackup(t *testing.T, r *repository.Repository, name string, want mailSet) {
	t.Helper()
	if got, err := readBackup(t.Context(), r, name); err != nil || !maps.Equal(got, want) {
		t.Fatalf("backup %s has %d messages, want %d with the same bodies; error %v", name, len(got), len(want), err)
	}
}

func verify(t *testing.T, r *repository.Repository) repository.VerifyResult {
	t.Helper()
	result, err := r.Verify(t.Context(), repository.VerifyOptions{})
	must(t, err)
	return result
}

func prune(t *testing.T, r *repository.Repository, o repository.PruneOptions) repository.PruneResult {
	t.Helper()
	result, err := r.Prune(t.Context(), o)
	must(t, err)
	return result
}

func keepLast(n int) repository.PruneOptions {
	return repository.PruneOptions{Keep: repository.Policy{Last: n}}
}

// wantNoGarbage checks that a repository is intact, and holds only what its backups need.
func wantNoGarbage(t *testing.T, store *memStore, keyring atrest.Keyring) {
	t.Helper()
	result := verify(t, open(t, store, keyring))
	if names := store.names(""); !result.OK() || len(names) != 1+len(result.Backups)+result.Packs {
		t.Fatalf("verify: %+v\nobjects: %q", result, names)
	}
}

func tryRestore(t *testing.T, r *repository.Repository, name string, o repository.RestoreOptions) (*crashfs.FS, repository.RestoreResult, error) {
	t.Helper()
	b, err := r.OpenBackup(t.Context(), name)
	must(t, err)
	disk := crashfs.New()
	o.Dir, o.Node, o.Now = "/data", "n1", mail.At(time.Now())
	result, err := b.Restore(t.Context(), hostOf(disk), o)
	return disk.CrashClone(vfs.CrashCloneCfg{}), result, err
}

// restore restores a backup, starts a node on the result, and checks its mail.
func restore(t *testing.T, store objstore.Store, keyring atrest.Keyring, name string, o repository.RestoreOptions, want mailSet) *server {
	t.Helper()
	disk, _, err := tryRestore(t, open(t, store, keyring), name, o)
	must(t, err)
	if report, err := datadir.Verify(hostOf(disk), "/data", "n1", keyring, nil); err != nil || !report.OK() {
		t.Fatalf("the restored directory: %+v, %v", report, err)
	}
	s := startServer(t, disk, keyring, want)
	for id, data := range want {
		if got, err := s.read(id); err != nil || got != data {
			t.Fatalf("message %s has %d bytes, want %d; error %v", id, len(got), len(data), err)
		}
	}
	return s
}
