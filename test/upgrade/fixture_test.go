package upgrade

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/test/harness"
	"bsmtpd/test/s3server"
	"bsmtpd/test/tempdir"
)

var update = flag.Bool("update", false, "build the older releases, and let them rewrite the fixtures that the tests load")

// fixture describes data that a release has written.
type fixture struct {
	release   build
	nodes     int  // 0 is a standalone server, which has no member record
	killed    bool // the last messages exist only in the log
	truncated bool // the log no longer has the first messages; encrypted, that takes half a megabyte in testdata
	encrypted bool
	objects   bool // the first messages are in an object store
	backups   bool // with a backup file and, if the release has them, a repository
}

// The fixtures of release 1.1.0 that the previous release runs without finalizing its upgrade.
var (
	unfinalizedCluster = fixture{release: buildProtocol24, nodes: 3, killed: true, truncated: true, backups: true}
	unfinalizedNode    = fixture{release: buildProtocol24, nodes: 1, truncated: true}
)

// fixtures covers, for each release, every condition that it supports.
var fixtures = []fixture{
	{release: buildFormat2}, // it cannot be told to truncate its log; cluster/testdata has such a directory
	{release: buildFormat2, killed: true},
	{release: buildProtocol1, backups: true},
	{release: buildProtocol1, nodes: 3, killed: true, truncated: true, backups: true},
	{release: buildFormat4, killed: true},
	{release: buildFormat4, nodes: 3, truncated: true, backups: true},
	{release: buildProtocol13, killed: true, truncated: true, encrypted: true},
	{release: buildProtocol13, nodes: 1, encrypted: true, backups: true},
	{release: buildProtocol13, nodes: 3, truncated: true, backups: true},
	{release: buildProtocol22, encrypted: true, objects: true, backups: true},
	{release: buildProtocol22, nodes: 3, killed: true, truncated: true, backups: true},
	{release: buildProtocol23, killed: true, truncated: true, objects: true},
	{release: buildProtocol23, nodes: 3, encrypted: true, backups: true},
	{release: buildProtocol24, encrypted: true, objects: true, backups: true},
	unfinalizedCluster,
	unfinalizedNode,
	{release: buildPrevious, killed: true, truncated: true, backups: true},
	{release: buildPrevious, nodes: 3, killed: true, encrypted: true, objects: true},
}

func (f fixture) name() string {
	size := map[int]string{0: "standalone", 1: "one-node", 3: "three-nodes"}[f.nodes]
	end := "stopped"
	if f.killed {
		end = "killed"
	}
	return fmt.Sprintf("%s-%s-%s", f.release, size, end)
}

// hasFeatures reports whether the release has the filter, the relay, passwords and mailbox access.
func (f fixture) hasFeatures() bool      { return f.release.isAtLeast(buildProtocol13) }
func (f fixture) hasRepository() bool    { return f.backups && f.release.isAtLeast(buildProtocol22) }
func (f fixture) hasSplitCustomer() bool { return f.release.isAtLeast(buildProtocol23) }

// peerPort returns the port at which a cluster of three nodes communicates. The members find each other only at the
// addresses in their data, so it is fixed, and below the ports of harness.FreeAddr.
func (f fixture) peerPort() int { return 19_000 + slices.Index(releases, f.release) }

// The files of a fixture, besides a data directory for each node.
const (
	keyFile       = "key"
	backupFile    = "backup"
	repositoryDir = "repository"
	objectsDir    = "objects"
)

const (
	day          = 24 * time.Hour
	maxRetention = 10 * 365 * day // the limit of the settings for quarantine and history
)

// lifetimes has the kinds of customer data that expire. Nothing else in a fixture does: its queues are suspended, and a
// node replaces its expired certificate.
var lifetimes = map[string]time.Duration{"reputation": 2 * day, "taught": 60 * day, "quarantined": maxRetention, "history": maxRetention}

// fixtureSettings apply to the release and to the build that opens its data.
var fixtureSettings = harness.Settings{
	"node.raft.retention_bytes": "256KiB", "node.raft.snapshot_bytes": "1MiB", "node.provider_domains": []string{"provider.example"},
	"filter.quarantine_retention": maxRetention.String(), "history.retention": maxRetention.String(), "bounce.delay_warning_time": "0s",
}

// contents is the record of what a release has accepted.
type contents struct {
	Written      time.Time
	Peers        []string        `json:",omitempty"` // the fixed address of each node
	Messages     []storedMessage // by their number in the ledger
	BackedUp     int             // number of messages that precede the backups
	CustomerData []string        // see storedData.dump
}

// storedMessage is a message of ledger.newMessage.
type storedMessage struct {
	Lines int
	To    string `json:",omitempty"` // empty if it was delivered
}

// storedData is a fixture in a temporary directory.
type storedData struct {
	fixture
	contents
	dir   string
	store *s3server.Server // nil without objects
}

func (d *storedData) path(name string) string { return filepath.Join(d.dir, name) }

// load unpacks the fixture from testdata. The previous release writes its data anew.
func (f fixture) load(t *testing.T) *storedData {
	t.Helper()
	d := &storedData{fixture: f, dir: tempdir.Short(t)}
	if f.objects {
		d.store = s3server.Start(t)
	}
	if f.nodes > 1 {
		reservePort(t, f.peerPort())
	}
	file := filepath.Join("testdata", f.name())
	if f.release == buildPrevious || *update {
		d.write(t)
		if f.release != buildPrevious {
			d.save(t, file)
		}
		return d
	}
	text, err := os.ReadFile(file + ".json")
	must(t, err)
	must(t, json.Unmarshal(text, &d.contents))
	unpack(t, file+".tar.zst", d.dir)
	if f.objects {
		copyObjects(t, d.path(objectsDir), d.store.URL(objectsDir), d.store.Config())
	}
	return d
}

// reservePort waits until no other test, in any process, uses a fixed port. It keeps the port until the test ends.
func reservePort(t *testing.T, port int) {
	t.Helper()
	must(t, harness.PollFor(4*harness.Timeout, func() error {
		lock, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err == nil {
			t.Cleanup(func() { lock.Close() })
		}
		return err
	}))
}

// configure gives s the settings that the data needs.
func (d *storedData) configure(s *server, smarthost string) {
	s.enableFeatures(smarthost)
	s.Set(fixtureSettings)
	if d.encrypted {
		s.Set(harness.Settings{"node.encryption.key_file": d.path(keyFile)})
	}
	if d.objects {
		s.Set(d.store.ObjectSettings(objectsDir))
	}
}

// newCluster returns a node for each data directory, without starting it.
func (d *storedData) newCluster(t *testing.T, b build, smarthost string) (tc testCluster) {
	for i := range max(1, d.nodes) {
		s := newServer(t, i+1)
		s.useBuild(b)
		d.configure(s, smarthost)
		s.Set(harness.Settings{"node.data_dir": d.path(s.Name())})
		if d.nodes == 0 {
			s.Set(harness.Settings{"node.cluster.listen": nil})
		}
		if d.nodes > 1 {
			s.Set(harness.Settings{"node.cluster.listen": d.Peers[i]})
		}
		tc = append(tc, s)
	}
	return tc
}

// dump describes the data of devries, as far as the release has such data.
func (d *storedData) dump(t *testing.T, s *server) []string {
	t.Helper()
	if d.hasFeatures() {
		return s.dumpCustomerData(t)
	}
	return s.dumpAccount(t)
}

// mayHaveExpired reports whether a line of the dump describes data that is past its lifetime, or within a day of it.
func mayHaveExpired(line string, age time.Duration) bool {
	kind, _, _ := strings.Cut(line, ":")
	lifetime, expires := lifetimes[kind]
	return expires && age > lifetime-day
}

// unpack extracts the regular files and directories of an archive.
func unpack(t *testing.T, archive, dir string) {
	t.Helper()
	compressed, err := os.ReadFile(archive)
	must(t, err)
	z, err := zstd.NewReader(bytes.NewReader(compressed))
	must(t, err)
	defer z.Close()
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			return
		}
		must(t, err)
		if h.Typeflag == tar.TypeDir {
			must(t, os.MkdirAll(filepath.Join(dir, h.Name), 0o700))
			continue
		}
		data, err := io.ReadAll(r)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(dir, h.Name), data, 0o600))
	}
}

// copyObjects copies all objects between two locations, each of which is a directory or an S3 URL.
func copyObjects(t *testing.T, from, to string, cfg s3.Config) {
	t.Helper()
	source, err := s3.Open(host.System(), from, cfg, nil)
	must(t, err)
	target, err := s3.Open(host.System(), to, cfg, nil)
	must(t, err)
	must(t, source.List(t.Context(), "", func(o objstore.Object) error {
		data, err := objstore.ReadAll(t.Context(), source, o.Name, o.Size)
		if err != nil {
			return err
		}
		return target.Put(t.Context(), o.Name, data)
	}))
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
