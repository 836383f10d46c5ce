package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"bsmtpd/account/directory"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/measure"
	"bsmtpd/test/tier"
)

// testIdentity is the private key of the copies in testdata, which have testSecret(1).
const testIdentity = "AGE-SECRET-KEY-12FQHSPJ46GCMKLUHS8GF6AW0NPXW9F4P04GF3UN72QUJ5K75YGSQUA9HNK"

func mustParseIdentity(t testing.TB) *age.X25519Identity {
	identity, err := age.ParseX25519Identity(testIdentity)
	if err != nil {
		t.Fatal(err)
	}
	return identity
}

// FuzzUnseal also checks, with its seeds, that stored copies of both formats stay readable.
func FuzzUnseal(f *testing.F) {
	identity, secret := mustParseIdentity(f), testSecret(1)
	for _, name := range []string{"testdata/copy.age", "testdata/copy.compact"} {
		sealed, err := os.ReadFile(name)
		if err == nil {
			_, _, err = unsealBytes(identity, &secret, sealed)
		}
		if err != nil {
			f.Fatalf("%s: %v", name, err)
		}
		for _, size := range []int{0, len(compactMagic), compactOverhead, len(sealed)} {
			f.Add(sealed[:size])
		}
	}
	f.Fuzz(func(t *testing.T, sealed []byte) {
		if _, data, err := unsealBytes(identity, &secret, sealed); err == nil && string(data) != "hi" {
			t.Fatalf("decrypted to %q", data)
		}
	})
}

// mirroredCluster is a Cluster in which each recipient domain has a mirror. It counts the staged copies.
type mirroredCluster struct {
	Cluster
	kv.Reader
	record []byte // of every mirror
	staged spool.BodyID
}

func (c *mirroredCluster) Get(key []byte) ([]byte, error) {
	if bytes.HasPrefix(key, []byte("mirm/")) {
		return c.record, nil
	}
	return nil, nil
}

func (c *mirroredCluster) HasMirrors() bool            { return true }
func (c *mirroredCluster) Now() mail.Time              { return catalog.Hour(100).Start() }
func (c *mirroredCluster) Mirrors() catalog.Reader     { return catalog.Reader{R: c} }
func (c *mirroredCluster) Directory() directory.Reader { return directory.Reader{R: c} }

func (c *mirroredCluster) StageMirrorCopy(_ context.Context, r io.Reader, _ int64) (spool.BodyID, error) {
	b, err := io.ReadAll(r)
	if err == nil && !bytes.HasPrefix(b, []byte("age-encryption.org/v1\n")) {
		err = errors.New("a staged copy is not in the age format")
	}
	c.staged++
	return c.staged, err
}

// newCopier returns a function that makes the copies of a message for some domains.
func newCopier(t testing.TB, c *mirroredCluster, size int64, domains int) func() []catalog.StagedCopy {
	c.record = kv.Encode(catalog.Mirror{Retention: 30 * 24 * time.Hour, Key: catalog.Key{ID: 1, Public: mustParseIdentity(t).Recipient().String()}})
	s := New(Config{MaxBytes: 1 << 30}, Deps{Host: host.System(), Dir: t.TempDir(), Cluster: c, Log: slog.Default(), Metrics: metric.New()})
	if err := s.storeSecrets([]keySecret{testSecret(1)}); err != nil {
		t.Fatal(err)
	}
	target := spool.Target{Queue: spool.AccountQueue("jansen")}
	for i := range domains {
		target.To = append(target.To, mail.Recipient{Address: mail.Address(fmt.Sprintf("info@d%d.example", i))})
	}
	cmd, data := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Size: size, Targets: []spool.Target{target}}}, bytes.NewReader(make([]byte, size))
	return func() []catalog.StagedCopy { return s.StageCopies(context.Background(), cmd, data) }
}

func TestCopiesAreAttachedIfTheyFit(t *testing.T) {
	for name, c := range map[string]struct {
		size              int64
		domains, attached int
	}{
		"small":        {size: 4096, domains: 1, attached: 1},
		"many domains": {size: 100, domains: catalog.MaxAttached + 2, attached: catalog.MaxAttached},
		"medium":       {size: spool.ChunkBytes / 3, domains: 3, attached: 1},
		"large":        {size: spool.ChunkBytes + 1, domains: 1},
	} {
		cluster := &mirroredCluster{}
		copies, attached := newCopier(t, cluster, c.size, c.domains)(), 0
		for _, staged := range copies {
			if staged.Data != nil {
				attached++
			}
		}
		failed := slices.ContainsFunc(copies, func(c catalog.StagedCopy) bool { return (c.Data == nil) == (c.Body == 0) })
		if failed || attached != c.attached || int(cluster.staged) != c.domains-c.attached {
			t.Errorf("%s: %d copies are attached and %d staged; one has failed: %v", name, attached, cluster.staged, failed)
		}
	}
}

func TestASmallCopyAllocatesLittle(t *testing.T) {
	tier.NoRace(t)
	const maxAllocs, maxBytes, calls = 60, 11 << 10, 25
	stage := newCopier(t, &mirroredCluster{}, 4096, 1)
	synctest.Test(t, func(t *testing.T) { // stops the clock, on which the number of key agreements depends
		cost := measure.Warm(t, 3, func() {
			for range calls {
				stage()
			}
		}).Per(calls)
		measure.AtMost(t, "allocations", cost.Allocations, maxAllocs)
		measure.AtMost(t, "bytes", cost.Bytes, maxBytes)
	})
}

func BenchmarkSeal(b *testing.B) {
	secret, data := testSecret(1), make([]byte, 4096)
	key, _ := newKeyPair(b, &secret)
	alone := func(key *catalog.Key, secret *keySecret, meta *catalog.Metadata, data io.Reader) ([]byte, error) {
		return new(Service).sealAttached(key, secret, meta, data)
	}
	for name, seal := range map[string]sealFunc{"age": sealAge, "compact": alone, "compact in a burst": new(Service).sealAttached} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if _, err := seal(&key, &secret, &catalog.Metadata{Size: 4096}, bytes.NewReader(data)); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
