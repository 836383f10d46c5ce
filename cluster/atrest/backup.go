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
	rcpt := recipient{key, make([]byte, saltBytes)}
	k.FillRandom(rcpt.salt)
	encryptor, err := age.Encrypt(w, rcpt)
	if err != nil {
		return nil, err
	}
	compressor, err := zstd.NewWriter(encryptor, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(maxWindow), zstd.WithAllLitEntropyCompression(true))
	return sealWriter{compressor, encryptor}, err
}

type sealWriter struct {
	io.WriteCloser
	encryptor io.Closer
}

// Close implements io.Closer.
func (s sealWriter) Close() error {
	if err := s.WriteCloser.Close(); err != nil {
		return err
	}
	return s.encryptor.Close()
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
type identity struct{ keyring Keyring }

// Unwrap implements age.Identity.
func (id identity) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	s := stanzas[0] // age gives one at least
	if s.Type != stanzaType || len(s.Args) != 2 {
		return nil, mail.Fail(mail.Denied, "the file was encrypted with age, not by bsmtpd; decrypt it first (age -d FILE | bsmtpd cluster restore -)")
	}
	salt, _ := hex.DecodeString(s.Args[1]) // a wrong one opens nothing
	for _, key := range id.keyring.Keys {
		if fileKey, err := key.open(backupPurpose, salt, s.Body); err == nil {
			return fileKey, nil
		}
	}
	if id.keyring.Has(s.Args[0]) {
		return nil, errors.New("cannot decrypt the file key")
	}
	return nil, id.keyring.missingKeyError("the backup", s.Args[0])
}

// Unseal gives what a backup holds, whether it is encrypted or not. Errors of kind Denied say that its key is not
// given; those of kind Broken, also of the reader, that it was changed or cut off.
func Unseal(backup io.Reader, keyring Keyring) (io.Reader, error) {
	src := &sourceReader{r: backup}
	in := bufio.NewReader(src)
	if prefix, _ := in.Peek(len(ageMagic)); !bytes.Equal(prefix, []byte(ageMagic)) {
		return in, src.readErr
	}
	decryptor, err := age.Decrypt(in, identity{keyring})
	if mail.KindOf(err) == mail.Denied {
		return nil, err
	}
	if err != nil {
		return nil, src.classifyError(err)
	}
	// With one goroutine it starts none, and need not be closed.
	decompressor, err := zstd.NewReader(classifyingReader{decryptor, src}, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
	return classifyingReader{decompressor, src}, err
}

// sourceReader remembers that a backup could not be read, which says nothing about what it holds.
type sourceReader struct {
	r       io.Reader
	readErr error
}

// Read implements io.Reader.
func (s *sourceReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if err != nil && err != io.EOF {
		s.readErr = err
	}
	return n, err
}

func (s *sourceReader) classifyError(err error) error {
	switch {
	case err == nil, err == io.EOF, mail.KindOf(err) == mail.Broken:
		return err
	case s.readErr != nil:
		return s.readErr
	}
	return mail.Fail(mail.Broken, fmt.Sprintf("the encrypted backup is modified or truncated: %s", err))
}

type classifyingReader struct {
	r   io.Reader
	src *sourceReader
}

// Read implements io.Reader.
func (c classifyingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	return n, c.src.classifyError(err)
}
