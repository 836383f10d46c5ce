package atrest

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"bsmtpd/mail"
)

// An encrypted backup is a file of age (age-encryption.org/v1), whose key is wrapped by the operator's. So who
// can read it knows that it is whole, and that somebody with that key has made it. What it holds is compressed
// by zstd, for nobody could do that afterwards.
const (
	ageMagic      = "age-encryption.org/"
	stanzaType    = "bsmtpd-key" // its arguments are the name of the key, and salt
	backupPurpose = "backup"
	maxWindow     = 8 << 20 // of zstd
)

// Seal gives a writer whose bytes go to w as an encrypted backup. It is whole after Close.
func (k *Keys) Seal(w io.Writer, key Key) (io.WriteCloser, error) {
	to := recipient{key, make([]byte, saltBytes)}
	k.Random(to.salt)
	sealed, err := age.Encrypt(w, to)
	if err != nil {
		return nil, err
	}
	packed, err := zstd.NewWriter(sealed, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(maxWindow), zstd.WithAllLitEntropyCompression(true))
	return sealing{packed, sealed}, err
}

type sealing struct {
	io.WriteCloser
	sealed io.Closer
}

// Close implements io.Closer.
func (s sealing) Close() error {
	if err := s.WriteCloser.Close(); err != nil {
		return err
	}
	return s.sealed.Close()
}

type recipient struct {
	key  Key
	salt []byte
}

// Wrap implements age.Recipient.
func (r recipient) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	return []*age.Stanza{{Type: stanzaType, Args: []string{r.key.Name(), hex.EncodeToString(r.salt)}, Body: r.key.seal(backupPurpose, r.salt, fileKey)}}, nil
}

// identity opens what a recipient has wrapped.
type identity struct{ given Given }

// Unwrap implements age.Identity.
func (id identity) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	s := stanzas[0] // age gives one at least
	if s.Type != stanzaType || len(s.Args) != 2 {
		return nil, mail.Fail(mail.Denied, "the file was encrypted with age, not by bsmtpd; decrypt it first (age -d FILE | bsmtpd cluster restore -)")
	}
	salt, _ := hex.DecodeString(s.Args[1]) // a wrong one opens nothing
	for _, key := range id.given.Keys {
		if fileKey, err := key.open(backupPurpose, salt, s.Body); err == nil {
			return fileKey, nil
		}
	}
	if id.given.Has(s.Args[0]) {
		return nil, errors.New("cannot decrypt the file key")
	}
	return nil, id.given.lacks("the backup", s.Args[0])
}

// Unseal gives what a backup holds, whether it is encrypted or not. Errors of kind Denied say that its key is not
// given; those of kind Broken, also of the reader, that it was changed or cut off.
func Unseal(backup io.Reader, given Given) (io.Reader, error) {
	from := &source{r: backup}
	in := bufio.NewReader(from)
	if begin, _ := in.Peek(len(ageMagic)); !bytes.Equal(begin, []byte(ageMagic)) {
		return in, from.failed
	}
	opened, err := age.Decrypt(in, identity{given})
	if mail.KindOf(err) == mail.Denied {
		return nil, err
	}
	if err != nil {
		return nil, from.blame(err)
	}
	// With one goroutine it starts none, and need not be closed.
	unpacked, err := zstd.NewReader(blaming{opened, from}, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
	return blaming{unpacked, from}, err
}

// source remembers that a backup could not be read, which says nothing about what it holds.
type source struct {
	r      io.Reader
	failed error
}

// Read implements io.Reader.
func (s *source) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if err != nil && err != io.EOF {
		s.failed = err
	}
	return n, err
}

func (s *source) blame(err error) error {
	switch {
	case err == nil, err == io.EOF, mail.KindOf(err) == mail.Broken:
		return err
	case s.failed != nil:
		return s.failed
	}
	return mail.Fail(mail.Broken, fmt.Sprintf("the encrypted backup is modified or truncated: %s", err))
}

type blaming struct {
	r    io.Reader
	from *source
}

// Read implements io.Reader.
func (b blaming) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	return n, b.from.blame(err)
}
