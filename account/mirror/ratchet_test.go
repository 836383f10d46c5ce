package mirror

import (
	"bytes"
	"fmt"
	"sync"
	"testing"
	"time"

	"filippo.io/age"
)

func TestKeyAgreementsAreLimitedInTimeAndNumber(t *testing.T) {
	secret := testSecret(1)
	key, identity := newKeyPair(t, &secret)
	otherKey, _ := newKeyPair(t, &secret)
	var set ratchetSet
	agreements, values := map[[32]byte]bool{}, map[[32]byte]bool{}
	use := func(public string, at time.Duration, wantAgreements int) ratchet {
		t.Helper()
		r, err := set.use(public, time.Time{}.Add(at))
		must(t, err)
		if agreements[r.encapsulated] = true; len(agreements) != wantAgreements || values[r.value] {
			t.Fatalf("%d key agreements, want %d; key reused: %v", len(agreements), wantAgreements, values[r.value])
		}
		values[r.value] = true
		return r
	}
	var last ratchet
	for range maxRatchetSteps {
		last = use(key.Public, 0, 1)
	}
	use(key.Public, 0, 2)
	use(key.Public, ratchetLifetime-1, 2)
	use(key.Public, ratchetLifetime, 3)
	use(otherKey.Public, ratchetLifetime, 4)

	sealed, err := sealCompact(last, &secret, []byte("hi"), nil, 0)
	must(t, err)
	if got, err := openCompact(identity, &secret, bytes.NewReader(sealed)); err != nil || !bytes.HasPrefix(got, []byte("hi")) {
		t.Errorf("the last step gives %.9q, %v", got, err)
	}
}

func TestANodeKeepsNoKeyOfItsCopies(t *testing.T) {
	secret := testSecret(1)
	key, _ := newKeyPair(t, &secret)
	var set ratchetSet
	var wg sync.WaitGroup
	used := make([]ratchet, 20)
	for i := range used {
		wg.Go(func() {
			var err error
			if used[i], err = set.use(key.Public, time.Time{}); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	for r := set.byPublic[key.Public]; r.step <= maxRatchetSteps; r = r.next() {
		for i := range used {
			if used[i].value == r.value {
				t.Fatalf("step %d decrypts copy %d", r.step, i)
			}
		}
	}
}

func TestRatchetsAreLimited(t *testing.T) {
	var set ratchetSet
	for i := range maxRatchets + 10 {
		if set.put(fmt.Sprint(i), ratchet{}); len(set.byPublic) > maxRatchets {
			t.Fatalf("%d ratchets", len(set.byPublic))
		}
	}
}

func FuzzPublicKey(f *testing.F) {
	key, _ := newKeyPair(f, new(testSecret(1)))
	for _, s := range []string{"", "age1", key.Public, key.Public[:len(key.Public)-1]} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		raw, err := decodeAgeKey(s)
		//lint:ignore SA1019 the released key format is X25519
		if _, invalid := age.ParseX25519Recipient(s); invalid == nil && (err != nil || len(raw) != x25519KeyBytes) {
			t.Fatalf("a valid key has %d bytes, %v", len(raw), err)
		} else if _, err := startRatchet(s, time.Time{}); invalid != nil && err == nil {
			t.Fatal("an invalid key is used")
		}
	})
}
