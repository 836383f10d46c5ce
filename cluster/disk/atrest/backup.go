package atrest

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"errors"
	"io"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"bsmtpd/mail"
)

// An encrypted backup is an age file (age-encryption.org/v1) whose file key is wrapped with the operator's key.
// Successful decryption therefore proves that the backup is complete and was created by a holder of that key. The
// contents are compressed with zstd first, because encrypted data does not compress.
const (
	ageMagic      = "age-encryption.org/"
	stanzaType    = "bsmtpd-key" // the stanza's arguments are the key name and the salt
	backupPurpose = "backup"
	maxWindow     = 8 << 20 // zstd window size
)

// Seal returns a writer that compresses and encrypts a backup to w. The backup is complete only after Close.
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

// sealWriter is a zstd writer that also closes the age writer beneath it.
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

// recipient wraps the age file key with the operator's key.
type recipient struct {
	key  Key
	salt []byte
}

// Wrap implements age.Recipient.
func (r recipient) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	return []*age.Stanza{{Type: stanzaType, Args: []string{r.key.Name(), hex.EncodeToString(r.salt)}, Body: r.key.seal(backupPurpose, r.salt, fileKey)}}, nil
}

// identity unwraps the age file key with any key of a keyring.
type identity struct{ keyring Keyring }

// Unwrap implements age.Identity.
func (id identity) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	s := stanzas[0] // age passes at least one stanza
	if s.Type != stanzaType || len(s.Args) != 2 {
		return nil, mail.Fail(mail.Denied, "the file was encrypted with age, not by bsmtpd; decrypt it first (age -d FILE | bsmtpd cluster restore -)")
	}
	salt, _ := hex.DecodeString(s.Args[1]) // an invalid salt just makes decryption fail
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

// Unseal returns a reader for the plaintext of a backup, which may or may not be encrypted. An error of kind Denied
// means that the keyring lacks the backup's key. An error of kind Broken, from Unseal or from the reader, means
// that the backup was modified or truncated.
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
	// With a concurrency of 1 the decoder starts no goroutines, so it need not be closed.
	decompressor, err := zstd.NewReader(classifyingReader{decryptor, src}, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
	return classifyingReader{decompressor, src}, err
}

// sourceReader records I/O errors of the underlying reader, so that they are not reported as a corrupt backup.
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
	return mail.Failf(mail.Broken, "the encrypted backup is modified or truncated: %s", err)
}

// classifyingReader converts decryption and decompression errors to kind Broken, unless an I/O error caused them.
type classifyingReader struct {
	r   io.Reader
	src *sourceReader
}

// Read implements io.Reader.
func (c classifyingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	return n, c.src.classifyError(err)
}
