package atrest

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"

	"filippo.io/age"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/crashfs"
)

func newRNG(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 1)) }

func newKeyring(seeds ...uint64) (keyring Keyring) {
	for _, seed := range seeds {
		key, _ := NewKey(host.RandReader(newRNG(seed)))
		keyring.Keys, keyring.Source = append(keyring.Keys, key), "the file"
	}
	return keyring
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestAKeyIsTheSameHoweverItWasSaved(t *testing.T) {
	secret := []byte("\xfb\xff\xfe a key of thirty-two bytes...")
	hexKey, b64 := fmt.Sprintf("%x", secret), base64.StdEncoding.EncodeToString(secret)
	var wide string
	for _, r := range hexKey + "\r\n" {
		wide += string(r) + "\x00"
	}
	for _, text := range []string{hexKey, hexKey + "\n", "\ufeff" + hexKey + "\r\n", "\xff\xfe" + wide, strings.ToUpper(hexKey), "0x" + hexKey, b64 + "\n",
		base64.RawURLEncoding.EncodeToString(secret), `"` + b64 + `"`, "# of May\n\n  " + hexKey + " # the new one\n" + strings.Repeat("ab", 32)} {
		if keys, err := Parse([]byte(text)); err != nil || keys[0] != keyFromBytes(secret) {
			t.Errorf("%q: %v, %v", text, keys, err)
		}
	}
	// If the key derivation changed, existing directories and backups could no longer be opened.
	if name := keyFromBytes(secret).Name(); name != "7fc6a705" {
		t.Errorf("its name is %s", name)
	}
	for text, want := range map[string]string{
		"": "no key", "# none\n": "no key", "secret": "has 4 bytes", hexKey[:44]: "has 22 bytes", hexKey[:63]: "has 31 bytes", b64[:40]: "has 30 bytes",
		hexKey + "\ncorrect horse battery staple": "line 2 is neither", string(secret): "line 1 is neither",
	} {
		if _, err := Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), hexKey[:8]) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	_, line := NewKey(host.RandReader(newRNG(1)))
	f.Add([]byte(line))
	f.Fuzz(func(t *testing.T, text []byte) {
		if keys, err := Parse(text); (err == nil) != (len(keys) > 0) || len(text) < 43*len(keys) {
			t.Errorf("%d keys, %v", len(keys), err)
		}
	})
}

func noop() error { return nil }

// newEncryptedDir returns a directory whose data key 1 is wrapped with newKeyring(1), and a key derived from that
// data key.
func newEncryptedDir(t *testing.T) (disk *crashfs.FS, fileKey [keyBytes]byte) {
	disk = crashfs.New()
	s, err := Unlock(disk, "/", newKeyring(1), newRNG(9))
	must(t, err)
	_, err = s.Apply(newKeyring(1), false, noop)
	must(t, err)
	fileKey, err = s.Keys.Derive(1, "test", nil)
	must(t, err)
	return disk, fileKey
}

func checkUnlock(disk vfs.FS, keyring Keyring, want [keyBytes]byte) error {
	s, err := Unlock(disk, "/", keyring, newRNG(9))
	if err != nil {
		return err
	}
	if got, err := s.Keys.Derive(1, "test", nil); err != nil || got != want {
		return fmt.Errorf("data key 1 is another: %v", err)
	}
	return nil
}

// After a failed rotation the operator may discard the new key, so the old one must still work.
func TestFailedRotationKeepsOldKeyValid(t *testing.T) {
	for failAt := 1; ; failAt++ {
		disk, want := newEncryptedDir(t)
		step := 0
		s, err := Unlock(errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				if step++; step == failAt {
					return errorfs.ErrInjected
				}
			}
			return nil
		})), "/", newKeyring(1), newRNG(8))
		must(t, err)
		if _, err := s.Apply(newKeyring(2, 1), false, noop); err == nil {
			if failAt < 8 || checkUnlock(disk, newKeyring(1), want) == nil {
				t.Errorf("after %d steps the old key still opens it", failAt)
			}
			must(t, checkUnlock(disk.CrashClone(vfs.CrashCloneCfg{}), newKeyring(2), want))
			return
		}
		if err := checkUnlock(disk.CrashClone(vfs.CrashCloneCfg{}), newKeyring(1), want); err != nil || s.Keys.Current() != 1 {
			t.Errorf("step %d: data key %d, %v", failAt, s.Keys.Current(), err)
		}
	}
}

func TestEitherCopyOfTheDataKeysWillDo(t *testing.T) {
	for _, name := range []string{KeyStoreName, KeyStoreCopyName} {
		for _, corrupt := range []func(vfs.FS) error{
			func(disk vfs.FS) error { return disk.Remove("/" + name) },
			func(disk vfs.FS) error { return host.WriteFile(disk, "/"+name, []byte(keyStoreMagic)) },
		} {
			disk, want := newEncryptedDir(t)
			must(t, corrupt(disk))
			must(t, checkUnlock(disk, newKeyring(2, 1), want))
			s, _ := Unlock(disk, "/", newKeyring(1), newRNG(9))
			if needed, err := s.Repair(); !needed || err != nil || !s.IsIntact() {
				t.Errorf("%s is not written anew: %v", name, err)
			}
		}
	}
	disk, want := newEncryptedDir(t)
	for _, keyring := range []Keyring{{}, newKeyring(2), {DecryptOnly: true}} {
		if err := checkUnlock(disk, keyring, want); mail.KindOf(err) != mail.Denied || !strings.Contains(err.Error(), newKeyring(1).Keys[0].Name()) {
			t.Errorf("with %v: %v", keyring, err)
		}
	}
	must(t, errors.Join(host.WriteFile(disk, "/"+KeyStoreName, nil), disk.Remove("/"+KeyStoreCopyName)))
	if _, err := Unlock(disk, "/", newKeyring(1), newRNG(9)); mail.KindOf(err) != mail.Broken {
		t.Errorf("without either it would begin anew: %v", err)
	}
}

func sealBackup(t testing.TB, text []byte) []byte {
	var b bytes.Buffer
	w, err := New(newRNG(3)).Seal(&b, newKeyring(1).Keys[0])
	must(t, err)
	_, err = w.Write(text)
	must(t, errors.Join(err, w.Close()))
	return b.Bytes()
}

func unsealBackup(backup io.Reader, keyring Keyring) ([]byte, error) {
	r, err := Unseal(backup, keyring)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func TestABackupOpensOnlyWholeAndWithItsKey(t *testing.T) {
	text := make([]byte, 200<<10)
	host.RandReader(newRNG(4)).Read(text)
	text = append(text, strings.Repeat("Dear Jansen, ", 10_000)...)
	backup := sealBackup(t, text)
	if bytes.Contains(backup, []byte("Jansen")) || len(backup) > 210<<10 {
		t.Errorf("it is in clear, or not compressed: %d bytes", len(backup))
	}
	for _, b := range [][]byte{backup, text} { // a plaintext backup is passed through
		if got, err := unsealBackup(bytes.NewReader(b), newKeyring(2, 1)); err != nil || !bytes.Equal(got, text) {
			t.Errorf("%d bytes, %v", len(got), err)
		}
	}
	for _, keyring := range []Keyring{{}, newKeyring(2)} {
		if _, err := unsealBackup(bytes.NewReader(backup), keyring); mail.KindOf(err) != mail.Denied || !strings.Contains(err.Error(), newKeyring(1).Keys[0].Name()) {
			t.Errorf("with %v: %v", keyring, err)
		}
	}
	chunk := bytes.Index(backup, []byte("\n--- ")) + 49 + 16 + 64<<10 + 16 // end of the first age chunk
	for _, off := range []int{30, 70, 150, 200, chunk, len(backup) - 1} {
		changed := bytes.Clone(backup)
		changed[off] ^= 1
		for _, b := range [][]byte{backup[:off], changed, append(bytes.Clone(backup), 0)} {
			if _, err := unsealBackup(bytes.NewReader(b), newKeyring(1)); err == nil || off > 150 && mail.KindOf(err) != mail.Broken {
				t.Errorf("at %d, of %d bytes: %v", off, len(b), err)
			}
		}
	}
	readErr := errors.New("the line is down")
	if _, err := unsealBackup(io.MultiReader(bytes.NewReader(backup[:chunk+9]), iotest.ErrReader(readErr)), newKeyring(1)); err != readErr {
		t.Errorf("a backup that cannot be read is said to be damaged: %v", err)
	}
	var foreign bytes.Buffer
	//lint:ignore SA1019 the released key format is X25519
	id, _ := age.GenerateX25519Identity()
	w, _ := age.Encrypt(&foreign, id.Recipient())
	w.Close()
	if _, err := unsealBackup(&foreign, newKeyring(1)); err == nil || !strings.Contains(err.Error(), "age -d") {
		t.Errorf("manually encrypted by the operator: %v", err)
	}
}

func FuzzUnseal(f *testing.F) {
	f.Add(sealBackup(f, []byte("rows")))
	f.Add([]byte("age-encryption.org/v1\n--- " + strings.Repeat("A", 43) + "\n"))
	f.Fuzz(func(t *testing.T, backup []byte) {
		if got, err := unsealBackup(bytes.NewReader(backup), newKeyring(1)); err == nil && string(got) != "rows" && !bytes.Equal(got, backup) {
			t.Errorf("%q is believed", got)
		}
	})
}

func TestOnlyRotationReplacesAMissingKey(t *testing.T) {
	disk, want := newEncryptedDir(t)
	s, err := Unlock(disk, "/", newKeyring(1), newRNG(8))
	must(t, err)
	for _, keyring := range []Keyring{newKeyring(2), {Keys: newKeyring(2).Keys, DecryptOnly: true}} {
		if _, err := s.Apply(keyring, false, noop); mail.KindOf(err) != mail.Conflict {
			t.Errorf("reload with an unrelated key: %v", err)
		}
		must(t, checkUnlock(disk, newKeyring(1), want))
	}
	_, err = s.Apply(newKeyring(2), true, noop)
	must(t, errors.Join(err, checkUnlock(disk, newKeyring(2), want)))
}
