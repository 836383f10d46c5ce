package membership

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// fixture is an in-memory state store with helpers for the membership operations of operators and nodes.
type fixture struct {
	t      testing.TB
	store  *kv.Store
	now    mail.Time
	random *rand.ChaCha8
	ca     *pki.Authority
	issued int // number of certificates issued
}

func newFixture(t testing.TB) *fixture {
	t.Helper()
	s, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	f := &fixture{t: t, store: s, now: mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC)), random: rand.NewChaCha8([32]byte{1})}
	if f.ca, err = pki.NewAuthority(f.random, "c1", f.now.Std()); err != nil {
		t.Fatal(err)
	}
	return f
}

// newClusterFixture returns a fixture whose cluster has the single member n1.
func newClusterFixture(t testing.TB) *fixture {
	f := newFixture(t)
	if err := f.initCluster("n1"); err != nil {
		t.Fatal(err)
	}
	return f
}

// do advances the clock by one second and applies one command.
func (f *fixture) do(fn func(tx kv.Tx) error) error {
	f.t.Helper()
	f.now = f.now.Add(time.Second)
	tx := f.store.Begin()
	overlay := kv.NewOverlay(tx)
	err := fn(overlay)
	if err == nil {
		err = overlay.Apply()
	}
	if cerr := tx.Commit(); cerr != nil {
		f.t.Fatal(cerr)
	}
	return err
}

func (f *fixture) reader() Reader { return Reader{R: f.store} }

func key(name string) []byte { sum := sha256.Sum256([]byte(name)); return sum[:] }

func (f *fixture) nextSerial() string { f.issued++; return fmt.Sprintf("%032x", f.issued) }

func (f *fixture) initCluster(node string) error {
	pem, err := f.ca.MarshalPEM()
	if err != nil {
		f.t.Fatal(err)
	}
	cmd := InitCluster{Cluster: "c1", Authority: pem, FirstMember: Member{Node: node, Address: node + ":25", Serial: f.nextSerial(), Key: key(node), NotAfter: f.now.Add(pki.NodeCertLifetime)}}
	if err := cmd.Check(); err != nil {
		f.t.Fatal(err)
	}
	return f.do(func(tx kv.Tx) error { return cmd.Apply(tx, f.now) })
}

func (f *fixture) newToken(uses int, lifetime time.Duration) pki.TokenRecord {
	f.t.Helper()
	_, rec, err := pki.NewToken(f.random, "c1", pki.FingerprintOf(f.ca.Cert), uses, f.now.Add(lifetime).Std())
	if err == nil {
		err = f.do(func(tx kv.Tx) error { return PutToken{Token: rec, By: "op"}.Apply(tx, f.now) })
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return rec
}

// admitCmd returns the Admit command for a node. It is based on the given token record, which may be outdated.
func (f *fixture) admitCmd(node, keyName string, token pki.TokenRecord) Admit {
	token.Used = append(slices.Clone(token.Used), pki.TokenUse{Node: node, Key: key(keyName), At: f.now})
	return Admit{Node: node, Address: node + ".example:26", Protocol: 2, Version: "1.0", Key: key(keyName), Serial: f.nextSerial(), NotAfter: f.now.Add(pki.NodeCertLifetime), Token: token}
}

func (f *fixture) admit(a Admit) (AdmitResult, error) {
	var out AdmitResult
	err := f.do(func(tx kv.Tx) (err error) { out, err = a.Apply(tx, f.now); return })
	return out, err
}

func (f *fixture) join(node string) Member {
	f.t.Helper()
	a, err := f.admit(f.admitCmd(node, node, f.newToken(1, time.Hour)))
	if err != nil {
		f.t.Fatal(err)
	}
	return a.Member
}

func (f *fixture) put(p PutMember) error {
	return f.do(func(tx kv.Tx) error { _, err := p.Apply(tx, f.now); return err })
}

func (f *fixture) remove(node string) (RemoveResult, error) {
	var out RemoveResult
	err := f.do(func(tx kv.Tx) (err error) { out, err = RemoveMember{Node: node, By: "op"}.Apply(tx, f.now); return })
	return out, err
}

func (f *fixture) names() string {
	f.t.Helper()
	all, err := f.reader().Members()
	if err != nil {
		f.t.Fatal(err)
	}
	var out []string
	for _, m := range all {
		out = append(out, m.Node)
	}
	return strings.Join(out, " ")
}

// isTrusted checks a certificate against the revocations in the same way as cluster/members/link.
func (f *fixture) isTrusted(node, serial string) bool {
	f.t.Helper()
	names, serials, err := f.reader().Revoked()
	if err != nil {
		f.t.Fatal(err)
	}
	return !pki.RevokedSet(names, serials)(pki.Peer{Node: node, Serial: serial})
}

func (f *fixture) wantError(err error, kind mail.Kind, want string) {
	f.t.Helper()
	if mail.KindOf(err) != kind || !strings.Contains(fmt.Sprint(err), want) {
		f.t.Errorf("got %v (%v); want kind %v and %q", err, mail.KindOf(err), kind, want)
	}
}
