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
)

func chance(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 1)) }

func given(seeds ...uint64) (g Given) {
	for _, seed := range seeds {
		key, _ := NewKey(host.RandReader(chance(seed)))
		g.Keys, g.From = append(g.Keys, key), "the file"
	}
	return g
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestAKeyIsTheSameHoweverItWasSaved(t *testing.T) {
	secret := []byte("\xfb\xff\xfe a key of thirty-two bytes...")
	digits, letters := fmt.Sprintf("%x", secret), base64.StdEncoding.EncodeToString(secret)
	var wide string
	for _, r := range digits + "\r\n" {
		wide += string(r) + "\x00"
	}
	for _, text := range []string{digits, digits + "\n", "\ufeff" + digits + "\r\n", "\xff\xfe" + wide, strings.ToUpper(digits), "0x" + digits, letters + "\n",
		base64.RawURLEncoding.EncodeToString(secret), `"` + letters + `"`, "# of May\n\n  " + digits + " # the new one\n" + strings.Repeat("ab", 32)} {
		if keys, err := Parse([]byte(text)); err != nil || keys[0] != keyOf(secret) {
			t.Errorf("%q: %v, %v", text, keys, err)
		}
	}
	// Were it another, no directory and no backup could be opened any more.
	if name := keyOf(secret).Name(); name != "7fc6a705" {
		t.Errorf("its name is %s", name)
	}
	for text, want := range map[string]string{
		"": "no key", "# none\n": "no key", "secret": "has 4 bytes", digits[:44]: "has 22 bytes", digits[:63]: "has 31 bytes", letters[:40]: "has 30 bytes",
		digits + "\ncorrect horse battery staple": "line 2 is neither", string(secret): "line 1 is neither",
	} {
		if _, err := Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), digits[:8]) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	_, line := NewKey(host.RandReader(chance(1)))
	f.Add([]byte(line))
	f.Fuzz(func(t *testing.T, text []byte) {
		if keys, err := Parse(text); (err == nil) != (len(keys) > 0) || len(text) < 43*len(keys) {
			t.Errorf("%d keys, %v", len(keys), err)
		}
	})
}

func nothing() error { return nil }

// locked is a directory whose data key 1 is wrapped by key 1.
func locked(t *testing.T) (disk *vfs.MemFS, file [keyBytes]byte) {
	disk = vfs.NewCrashableMem()
	s, err := Unlock(disk, "/", given(1), chance(9))
	must(t, err)
	_, err = s.Follow(given(1), false, nothing)
	must(t, err)
	file, err = s.Keys.Derive(1, "test", nil)
	must(t, err)
	return disk, file
}

func opens(disk vfs.FS, g Given, want [keyBytes]byte) error {
	s, err := Unlock(disk, "/", g, chance(9))
	if err != nil {
		return err
	}
	if got, err := s.Keys.Derive(1, "test", nil); err != nil || got != want {
		return fmt.Errorf("data key 1 is another: %v", err)
	}
	return nil
}

// The operator hears that an exchange has failed, and takes the new key away again.
func TestAnExchangeThatFailsLeavesTheOldKeyGood(t *testing.T) {
	for failAt := 1; ; failAt++ {
		disk, want := locked(t)
		step := 0
		s, err := Unlock(errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				if step++; step == failAt {
					return errorfs.ErrInjected
				}
			}
			return nil
		})), "/", given(1), chance(8))
		must(t, err)
		if _, err := s.Follow(given(2, 1), false, nothing); err == nil {
			if failAt < 8 || opens(disk, given(1), want) == nil {
				t.Errorf("after %d steps the old key still opens it", failAt)
			}
			must(t, opens(disk.CrashClone(vfs.CrashCloneCfg{}), given(2), want))
			return
		}
		if err := opens(disk.CrashClone(vfs.CrashCloneCfg{}), given(1), want); err != nil || s.Keys.Current() != 1 {
			t.Errorf("step %d: data key %d, %v", failAt, s.Keys.Current(), err)
		}
	}
}

func TestEitherCopyOfTheDataKeysWillDo(t *testing.T) {
	for _, name := range []string{SafeName, CopyName} {
		for _, harm := range []func(vfs.FS) error{
			func(disk vfs.FS) error { return disk.Remove("/" + name) },
			func(disk vfs.FS) error { return host.WriteFile(disk, "/"+name, []byte(safeMagic)) },
		} {
			disk, want := locked(t)
			must(t, harm(disk))
			must(t, opens(disk, given(2, 1), want))
			s, _ := Unlock(disk, "/", given(1), chance(9))
			if needed, err := s.Mend(); !needed || err != nil || !s.Sound() {
				t.Errorf("%s is not written anew: %v", name, err)
			}
		}
	}
	disk, want := locked(t)
	for _, g := range []Given{{}, given(2), {Off: true}} {
		if err := opens(disk, g, want); mail.KindOf(err) != mail.Denied || !strings.Contains(err.Error(), given(1).Keys[0].Name()) {
			t.Errorf("with %v: %v", g, err)
		}
	}
	must(t, errors.Join(host.WriteFile(disk, "/"+SafeName, nil), disk.Remove("/"+CopyName)))
	if _, err := Unlock(disk, "/", given(1), chance(9)); mail.KindOf(err) != mail.Broken {
		t.Errorf("without either it would begin anew: %v", err)
	}
}

func sealed(t testing.TB, text []byte) []byte {
	var b bytes.Buffer
	w, err := New(chance(3)).Seal(&b, given(1).Keys[0])
	must(t, err)
	_, err = w.Write(text)
	must(t, errors.Join(err, w.Close()))
	return b.Bytes()
}

func unsealed(backup io.Reader, g Given) ([]byte, error) {
	r, err := Unseal(backup, g)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func TestABackupOpensOnlyWholeAndWithItsKey(t *testing.T) {
	text := make([]byte, 200<<10)
	host.RandReader(chance(4)).Read(text)
	text = append(text, strings.Repeat("Dear Jansen, ", 10_000)...)
	backup := sealed(t, text)
	if bytes.Contains(backup, []byte("Jansen")) || len(backup) > 210<<10 {
		t.Errorf("it is in clear, or not compressed: %d bytes", len(backup))
	}
	for _, b := range [][]byte{backup, text} { // one of before is read as it is
		if got, err := unsealed(bytes.NewReader(b), given(2, 1)); err != nil || !bytes.Equal(got, text) {
			t.Errorf("%d bytes, %v", len(got), err)
		}
	}
	for _, g := range []Given{{}, given(2)} {
		if _, err := unsealed(bytes.NewReader(backup), g); mail.KindOf(err) != mail.Denied || !strings.Contains(err.Error(), given(1).Keys[0].Name()) {
			t.Errorf("with %v: %v", g, err)
		}
	}
	chunk := bytes.Index(backup, []byte("\n--- ")) + 49 + 16 + 64<<10 + 16 // where age's first one ends
	for _, at := range []int{30, 70, 150, 200, chunk, len(backup) - 1} {
		changed := bytes.Clone(backup)
		changed[at] ^= 1
		for _, b := range [][]byte{backup[:at], changed, append(bytes.Clone(backup), 0)} {
			if _, err := unsealed(bytes.NewReader(b), given(1)); err == nil || at > 150 && mail.KindOf(err) != mail.Broken {
				t.Errorf("at %d, of %d bytes: %v", at, len(b), err)
			}
		}
	}
	lost := errors.New("the line is down")
	if _, err := unsealed(io.MultiReader(bytes.NewReader(backup[:chunk+9]), iotest.ErrReader(lost)), given(1)); err != lost {
		t.Errorf("a backup that cannot be read is said to be damaged: %v", err)
	}
	var foreign bytes.Buffer
	id, _ := age.GenerateX25519Identity()
	w, _ := age.Encrypt(&foreign, id.Recipient())
	w.Close()
	if _, err := unsealed(&foreign, given(1)); err == nil || !strings.Contains(err.Error(), "age -d") {
		t.Errorf("one that the operator has encrypted himself: %v", err)
	}
}

func FuzzUnseal(f *testing.F) {
	f.Add(sealed(f, []byte("rows")))
	f.Add([]byte("age-encryption.org/v1\n--- " + strings.Repeat("A", 43) + "\n"))
	f.Fuzz(func(t *testing.T, backup []byte) {
		if got, err := unsealed(bytes.NewReader(backup), given(1)); err == nil && string(got) != "rows" && !bytes.Equal(got, backup) {
			t.Errorf("%q is believed", got)
		}
	})
}

func TestOnlyAnExchangeLeavesAKeyThatIsNotGiven(t *testing.T) {
	disk, want := locked(t)
	s, err := Unlock(disk, "/", given(1), chance(8))
	must(t, err)
	for _, g := range []Given{given(2), {Keys: given(2).Keys, Off: true}} {
		if _, err := s.Follow(g, false, nothing); mail.KindOf(err) != mail.Conflict {
			t.Errorf("a reload with a stray key: %v", err)
		}
		must(t, opens(disk, given(1), want))
	}
	_, err = s.Follow(given(2), true, nothing)
	must(t, errors.Join(err, opens(disk, given(2), want)))
}
