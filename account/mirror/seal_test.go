package mirror

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"testing"
	"testing/iotest"

	"filippo.io/age"
	"pgregory.net/rapid"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/mail"
)

const password = "a password of jansen"

func somePart(id catalog.KeyID) part {
	return part{ID: id, Hour: 100, Salt: [32]byte{1}, Chain: [32]byte{byte(id)}}
}

func pair(t testing.TB, p *part) (catalog.Key, *age.X25519Identity) {
	key, err := wrapNew(password, p, minWork)
	if err != nil {
		t.Fatal(err)
	}
	private, err := unwrap(&key, password, p)
	if err != nil {
		t.Fatal(err)
	}
	return key, private
}

func sealed(key *catalog.Key, p *part, head *catalog.Head, text []byte) ([]byte, error) {
	r, err := seal(key.Public, p, head, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func opened(private *age.X25519Identity, p *part, b []byte) (catalog.Head, []byte, error) {
	head, r, err := unseal(private, p, bytes.NewReader(b))
	if err != nil {
		return head, nil, err
	}
	text, err := io.ReadAll(r)
	return head, text, err
}

func TestACopyIsItsMessageOrAnError(t *testing.T) {
	p := somePart(1)
	key, private := pair(t, &p)
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.OneOf(rapid.IntRange(0, 3000), rapid.IntRange(65_400, 65_600), rapid.IntRange(131_000, 131_200)).Draw(t, "size")
		text := bytes.Repeat([]byte("secret "), size/7+1)[:size]
		head := catalog.Head{Envelope: mail.Envelope{From: "secret@else.example", To: []mail.Recipient{{Address: "secret@jansen.example"}}}, Fields: "X: secret\r\n", Size: int64(size)}
		b, err := sealed(&key, &p, &head, text)
		if err != nil || bytes.Contains(b, []byte("secret")) {
			t.Fatalf("%v, or it can be read", err)
		}
		if h, got, err := opened(private, &p, b); err != nil || !bytes.Equal(got, text) || !reflect.DeepEqual(h, head) {
			t.Fatalf("%d bytes of %d, %+v, %v", len(got), size, h, err)
		}
		at := rapid.IntRange(0, len(b)-1).Draw(t, "at")
		if rapid.Bool().Draw(t, "cut") {
			b = b[:at]
		} else {
			b[at] ^= 1
		}
		if _, got, err := opened(private, &p, b); err == nil && !bytes.Equal(got, text) { // the padding may be hit
			t.Fatalf("damage at %d gave %d bytes of %d as if they were all", at, len(got), size)
		}
	})
}

func TestPasswordKeyAndHourAreAllNeeded(t *testing.T) {
	p, other := somePart(1), somePart(2)
	key, private := pair(t, &p)
	_, stranger := pair(t, &other)
	at := p.from(105)
	b, err := sealed(&key, &at, &catalog.Head{Size: 2}, []byte("hi"))
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := opened(private, new(p.from(103).from(105)), b); err != nil {
		t.Errorf("a node that has stepped on since cannot open it: %v", err)
	}
	if _, _, err := opened(private, new(p.from(106)), b); err == nil {
		t.Error("it opens when its hour is destroyed")
	}
	if _, _, err := opened(stranger, &at, b); err == nil {
		t.Error("it opens with what a node has, and another's password")
	}
	if _, err := age.Decrypt(bytes.NewReader(b), private); err == nil {
		t.Error("it opens with the private key alone")
	}
	if _, err := unwrap(&key, password+"x", &p); !errors.Is(err, errPassword) {
		t.Errorf("a wrong password: %v", err)
	}
	if _, err := unwrap(&key, password, &part{}); !errors.Is(err, errPassword) {
		t.Errorf("a backup tells whether a password is right: %v", err)
	}
}

func TestATextThatBreaksOffGivesNoCopy(t *testing.T) {
	p := somePart(1)
	key, _ := pair(t, &p)
	for _, text := range []io.Reader{bytes.NewReader(make([]byte, 99)), iotest.ErrReader(io.ErrUnexpectedEOF)} {
		r, err := seal(key.Public, &p, &catalog.Head{Size: 100}, text)
		if err == nil {
			_, err = io.ReadAll(r)
		}
		if !errors.Is(err, errShort) {
			t.Errorf("%T: %v", text, err)
		}
	}
}

func TestSizesFallIntoFewClasses(t *testing.T) {
	classes := map[int64]bool{}
	for size := int64(1); size < 50<<20; size += 1 + size/500 {
		c := class(size)
		if classes[c] = true; c < size || c > max(leastClass, size+size/8) {
			t.Fatalf("%d bytes are filled up to %d", size, c)
		}
	}
	if len(classes) > 120 {
		t.Errorf("%d classes", len(classes))
	}
}

func TestAPasswordIsTheSameHoweverItIsTyped(t *testing.T) {
	if a, b := typed("caf\u00e9 au lait 12"), typed(" cafe\u0301 au lait 12\r\n"); a != b {
		t.Errorf("%q and %q", a, b)
	}
}
