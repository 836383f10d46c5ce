package mirror

import (
	"bytes"
	"context"
	"errors"
	"io"
	"reflect"
	"testing"
	"testing/iotest"

	"filippo.io/age"
	"pgregory.net/rapid"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const password = "a password of jansen"

func testSecret(id catalog.KeyID) keySecret {
	return keySecret{ID: id, Hour: 100, Salt: [32]byte{1}, Chain: [32]byte{byte(id)}}
}

func newKeyPair(t testing.TB, secret *keySecret) (catalog.Key, *age.X25519Identity) {
	key, err := generateKey(password, secret, minWorkFactor)
	if err != nil {
		t.Fatal(err)
	}
	identity, err := unwrapKey(&key, password, secret)
	if err != nil {
		t.Fatal(err)
	}
	return key, identity
}

// sealFunc encrypts a copy in one of the formats.
type sealFunc func(key *catalog.Key, secret *keySecret, meta *catalog.Metadata, data io.Reader) ([]byte, error)

func eachFormat(t *testing.T, test func(*testing.T, sealFunc)) {
	t.Run("age", func(t *testing.T) { test(t, sealAge) })
	t.Run("compact", func(t *testing.T) { test(t, new(Service).sealAttached) })
}

func (s *Service) sealAttached(key *catalog.Key, secret *keySecret, meta *catalog.Metadata, data io.Reader) ([]byte, error) {
	_, sealed, err := s.writeCopy(context.Background(), key.Public, secret, meta, data, &attachSpace{1, spool.ChunkBytes})
	return sealed, err
}

func sealAge(key *catalog.Key, secret *keySecret, meta *catalog.Metadata, data io.Reader) ([]byte, error) {
	r, err := seal(key.Public, secret, meta, data)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func unsealBytes(identity *age.X25519Identity, secret *keySecret, b []byte) (catalog.Metadata, []byte, error) {
	meta, r, err := unseal(identity, secret, bytes.NewReader(b))
	if err != nil {
		return meta, nil, err
	}
	data, err := io.ReadAll(r)
	return meta, data, err
}

func TestACopyIsItsMessageOrAnError(t *testing.T) { eachFormat(t, testCopyIsMessageOrError) }

func testCopyIsMessageOrError(t *testing.T, sealBytes sealFunc) {
	secret := testSecret(1)
	key, identity := newKeyPair(t, &secret)
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.OneOf(rapid.IntRange(0, 3000), rapid.IntRange(65_400, 65_600), rapid.IntRange(131_000, 131_200)).Draw(t, "size")
		data := bytes.Repeat([]byte("secret "), size/7+1)[:size]
		meta := catalog.Metadata{Envelope: mail.Envelope{From: "secret@else.example", To: []mail.Recipient{{Address: "secret@jansen.example"}}}, PrependHeaders: "X: secret\r\n", Size: int64(size)}
		b, err := sealBytes(&key, &secret, &meta, bytes.NewReader(data))
		if err != nil || bytes.Contains(b, []byte("secret")) {
			t.Fatalf("%v, or it can be read", err)
		}
		if h, got, err := unsealBytes(identity, &secret, b); err != nil || !bytes.Equal(got, data) || !reflect.DeepEqual(h, meta) {
			t.Fatalf("%d bytes of %d, %+v, %v", len(got), size, h, err)
		}
		offset := rapid.IntRange(0, len(b)-1).Draw(t, "at")
		if rapid.Bool().Draw(t, "cut") {
			b = b[:offset]
		} else {
			b[offset] ^= 1
		}
		if _, got, err := unsealBytes(identity, &secret, b); err == nil && !bytes.Equal(got, data) { // damage to the padding may go unnoticed
			t.Fatalf("damage at %d gave %d bytes of %d as if they were all", offset, len(got), size)
		}
	})
}

func TestPasswordKeyAndHourAreAllNeeded(t *testing.T) { eachFormat(t, testAllSecretsAreNeeded) }

func testAllSecretsAreNeeded(t *testing.T, sealBytes sealFunc) {
	secret, other := testSecret(1), testSecret(2)
	key, identity := newKeyPair(t, &secret)
	_, otherIdentity := newKeyPair(t, &other)
	advanced := secret.advanceTo(105)
	b, err := sealBytes(&key, &advanced, &catalog.Metadata{Size: 2}, bytes.NewReader([]byte("hi")))
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := unsealBytes(identity, new(secret.advanceTo(103).advanceTo(105)), b); err != nil {
		t.Errorf("a node that has stepped on since cannot open it: %v", err)
	}
	if _, _, err := unsealBytes(identity, new(secret.advanceTo(106)), b); err == nil {
		t.Error("it opens when its hour is destroyed")
	}
	if _, _, err := unsealBytes(otherIdentity, &advanced, b); err == nil {
		t.Error("it opens with what a node has, and another's password")
	}
	if _, err := age.Decrypt(bytes.NewReader(b), identity); err == nil {
		t.Error("it opens with the private key alone")
	}
	if _, err := unwrapKey(&key, password+"x", &secret); !errors.Is(err, errWrongPassword) {
		t.Errorf("a wrong password: %v", err)
	}
	if _, err := unwrapKey(&key, password, &keySecret{}); !errors.Is(err, errWrongPassword) {
		t.Errorf("a backup is enough to verify a password: %v", err)
	}
}

func TestSealFailsOnTruncatedMessage(t *testing.T) { eachFormat(t, testTruncatedMessage) }

func testTruncatedMessage(t *testing.T, sealBytes sealFunc) {
	secret := testSecret(1)
	key, _ := newKeyPair(t, &secret)
	for _, data := range []io.Reader{bytes.NewReader(make([]byte, 99)), iotest.ErrReader(io.ErrUnexpectedEOF)} {
		if _, err := sealBytes(&key, &secret, &catalog.Metadata{Size: 100}, data); !errors.Is(err, errTruncated) {
			t.Errorf("%T: %v", data, err)
		}
	}
}

func TestSizesFallIntoFewClasses(t *testing.T) {
	classes := map[int64]bool{}
	for size := int64(1); size < 50<<20; size += 1 + size/500 {
		c := paddedSize(size)
		if classes[c] = true; c < size || c > max(minPaddedSize, size+size/8) {
			t.Fatalf("%d bytes are filled up to %d", size, c)
		}
	}
	if len(classes) > 120 {
		t.Errorf("%d classes", len(classes))
	}
}

func TestAPasswordIsTheSameHoweverItIsTyped(t *testing.T) {
	if a, b := normalizePassword("caf\u00e9 au lait 12"), normalizePassword(" cafe\u0301 au lait 12\r\n"); a != b {
		t.Errorf("%q and %q", a, b)
	}
}
