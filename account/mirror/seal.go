package mirror

import (
	"bytes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/bits"

	"filippo.io/age"
	"golang.org/x/crypto/chacha20poly1305"

	"bsmtpd/account/mirror/catalog"
)

// A copy is a file of age (https://age-encryption.org/v1) of
//
//	4 bytes  the length of a catalog.Head, big-endian
//	         that head, the text, and zeros up to the next size class
//
// Its one stanza is age's for the X25519 key of the mirror, with a body that is encrypted once more, by the
// secret of the hour in which it ends.

const (
	stanzaType = "bsmtpd-hour"
	maxHead    = 4 << 20 // bytes: no command of the log has a larger envelope
	leastClass = 2 << 10
)

// class is the size to which a copy is filled up: there are eight from one power of two to the next.
func class(size int64) int64 {
	step := int64(1) << max(0, bits.Len64(uint64(size))-4)
	return max(leastClass, (size+step-1)/step*step)
}

var errPassword = errors.New("wrong password")

// phrase is what wraps a private key.
func phrase(password string, p *part) string { return hex.EncodeToString(p.Salt[:]) + password }

// wrapNew makes a pair of keys.
func wrapNew(password string, p *part, work int) (catalog.Key, error) {
	private, err := age.GenerateX25519Identity()
	if err != nil {
		return catalog.Key{}, err
	}
	by, err := age.NewScryptRecipient(phrase(password, p))
	if err != nil {
		return catalog.Key{}, err
	}
	by.SetWorkFactor(work)
	r, err := age.EncryptReader(bytes.NewReader([]byte(private.String())), by)
	if err != nil {
		return catalog.Key{}, err
	}
	wrapped, err := io.ReadAll(r)
	return catalog.Key{ID: p.ID, Public: private.Recipient().String(), Wrapped: wrapped}, err
}

// unwrap gives the private half, or errPassword.
func unwrap(key *catalog.Key, password string, p *part) (*age.X25519Identity, error) {
	by, err := age.NewScryptIdentity(phrase(password, p))
	if err != nil {
		return nil, err
	}
	by.SetMaxWorkFactor(maxWork)
	r, err := age.Decrypt(bytes.NewReader(key.Wrapped), by)
	if wrong := (*age.NoIdentityMatchError)(nil); errors.As(err, &wrong) {
		return nil, errPassword
	}
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	return age.ParseX25519Identity(string(text))
}

// hourly is a half of a mirror's key together with the secret of an hour.
type hourly struct {
	public  *age.X25519Recipient
	private *age.X25519Identity
	secret  [32]byte
}

// cipherOf is for one stanza. Its argument is a share that age has drawn for it, so the nonce can be zero.
func (h *hourly) cipherOf(s *age.Stanza) (cipher.AEAD, []byte, error) {
	if len(s.Args) != 1 {
		return nil, nil, age.ErrIncorrectIdentity
	}
	key, err := hkdf.Key(sha256.New, h.secret[:], []byte(s.Args[0]), stanzaType, chacha20poly1305.KeySize)
	if err != nil {
		return nil, nil, err
	}
	c, err := chacha20poly1305.New(key)
	return c, make([]byte, chacha20poly1305.NonceSize), err
}

// Wrap implements age.Recipient.
func (h *hourly) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	all, err := h.public.Wrap(fileKey)
	if err != nil {
		return nil, err
	}
	c, nonce, err := h.cipherOf(all[0])
	if err != nil {
		return nil, err
	}
	return []*age.Stanza{{Type: stanzaType, Args: all[0].Args, Body: c.Seal(nil, nonce, all[0].Body, nil)}}, nil
}

// Unwrap implements age.Identity.
func (h *hourly) Unwrap(all []*age.Stanza) ([]byte, error) {
	if len(all) != 1 || all[0].Type != stanzaType {
		return nil, age.ErrIncorrectIdentity
	}
	c, nonce, err := h.cipherOf(all[0])
	if err != nil {
		return nil, err
	}
	inner, err := c.Open(nil, nonce, all[0].Body, nil)
	if err != nil {
		return nil, age.ErrIncorrectIdentity
	}
	return h.private.Unwrap([]*age.Stanza{{Type: "X25519", Args: all[0].Args, Body: inner}})
}

// seal gives a copy for the hour of p, and encrypts while that is read. text has head.Size bytes.
func seal(public string, p *part, head *catalog.Head, text io.Reader) (io.Reader, error) {
	to, err := age.ParseX25519Recipient(public)
	if err != nil {
		return nil, err
	}
	encoded := head.Encode()
	front := append(binary.BigEndian.AppendUint32(nil, uint32(len(encoded))), encoded...)
	size := int64(len(front)) + head.Size
	all := io.MultiReader(bytes.NewReader(front), &exactly{text, head.Size}, io.LimitReader(zeros{}, class(size)-size))
	return age.EncryptReader(all, &hourly{public: to, secret: p.Chain})
}

// unseal opens a copy of the hour of p. No byte of the text is given before it is known to be as it was
// written, and one that is cut short ends with an error.
func unseal(private *age.X25519Identity, p *part, sealed io.Reader) (head catalog.Head, text io.Reader, err error) {
	r, err := age.Decrypt(sealed, &hourly{private: private, secret: p.Chain})
	if err != nil {
		return head, nil, err
	}
	var length uint32
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return head, nil, err
	}
	if length > maxHead {
		return head, nil, fmt.Errorf("envelope too large (%d bytes)", length)
	}
	encoded := make([]byte, length)
	if _, err := io.ReadFull(r, encoded); err != nil {
		return head, nil, err
	}
	if err := head.Decode(encoded); err != nil {
		return head, nil, err
	}
	return head, &exactly{r, head.Size}, nil
}

// exactly reads so many bytes, and fails where there are less.
type exactly struct {
	r    io.Reader
	left int64
}

// errShort is not io.ErrUnexpectedEOF, which age takes for the end.
var errShort = errors.New("message data is truncated")

func (e *exactly) Read(p []byte) (int, error) {
	if e.left <= 0 {
		return 0, io.EOF
	}
	n, err := e.r.Read(p[:min(int64(len(p)), e.left)])
	if e.left -= int64(n); e.left > 0 && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)) {
		err = errShort
	}
	return n, err
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}
