package mirror

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/host"
)

func mustOpenStore(t *testing.T, dir string, damaged int) *secretStore {
	t.Helper()
	s, n, err := openSecretStore(host.System().FS, dir)
	if err != nil || n != damaged {
		t.Fatalf("%d damaged, %v", n, err)
	}
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestDestroyedSecretsAreOverwritten(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mirror")
	s := mustOpenStore(t, dir, 0)
	must(t, s.update(func(secrets map[catalog.KeyID]keySecret) { secrets[1], secrets[2] = testSecret(1), testSecret(2) }))
	before, err := os.Open(filepath.Join(dir, secretsFile))
	must(t, err)
	defer before.Close()
	must(t, s.update(func(secrets map[catalog.KeyID]keySecret) { delete(secrets, 1) }))
	if left, err := io.ReadAll(before); err != nil || !bytes.Equal(left, make([]byte, 2*secretBytes)) {
		t.Errorf("the old file has %x, %v", left, err)
	}

	// Simulate a crash before the temporary file was renamed.
	must(t, os.WriteFile(filepath.Join(dir, secretsTempFile), appendSecret(nil, new(testSecret(3))), 0o600))
	s = mustOpenStore(t, dir, 0)
	if names, _ := os.ReadDir(dir); len(names) != 1 || len(*s.byID.Load()) != 1 || (*s.byID.Load())[2] != testSecret(2) {
		t.Errorf("files %v, parts %v", names, *s.byID.Load())
	}
}

func TestAdvancedSecretsFollowTheStoredOnes(t *testing.T) {
	s := mustOpenStore(t, t.TempDir(), 0)
	must(t, s.update(func(secrets map[catalog.KeyID]keySecret) { secrets[1] = testSecret(1) }))
	for _, hour := range []catalog.Hour{820, 820, 821, 103, 99} {
		if got, ok := s.getAdvanced(1, hour); !ok || got != testSecret(1).advanceTo(hour) {
			t.Errorf("hour %d has the secret of hour %d, %v", hour, got.Hour, ok)
		}
	}
	must(t, s.update(func(secrets map[catalog.KeyID]keySecret) { delete(secrets, 1) }))
	if _, ok := s.getAdvanced(1, 820); ok || len(s.advanced) > 0 {
		t.Error("a destroyed secret is still in memory")
	}
}

func TestABadByteCostsOneKey(t *testing.T) {
	dir := t.TempDir()
	b := appendSecret(appendSecret(nil, new(testSecret(1))), new(testSecret(2)))
	b[50] ^= 4
	must(t, os.WriteFile(filepath.Join(dir, secretsFile), b, 0o600))
	if secrets := *mustOpenStore(t, dir, 1).byID.Load(); len(secrets) != 1 || secrets[2] != testSecret(2) {
		t.Errorf("%v", secrets)
	}
}

func FuzzDecodeSecrets(f *testing.F) {
	f.Add(append(appendSecret(nil, new(testSecret(1))), 1, 2, 3))
	f.Fuzz(func(t *testing.T, b []byte) {
		valid, damaged := decodeSecrets(b)
		if len(valid)+damaged != (len(b)+secretBytes-1)/secretBytes {
			t.Fatalf("%d and %d parts in %d bytes", len(valid), damaged, len(b))
		}
		for _, secret := range valid {
			if !bytes.Contains(b, appendSecret(nil, &secret)) {
				t.Fatalf("%v was not there", secret)
			}
		}
	})
}
