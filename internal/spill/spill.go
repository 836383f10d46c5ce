// Package spill holds input that must be read more than once, such as an imported file, in a bounded amount of memory.
package spill

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
)

// MemoryBytes is how much of its content a Buffer keeps in memory. Smaller input does not need the disk.
const MemoryBytes = 8 << 20

// Buffer is an io.Writer whose content can be read any number of times. Content beyond MemoryBytes goes to a
// temporary file. It may include passwords, so the file is encrypted with a key that is never stored. The file is
// unlinked as soon as it is open, so a crash leaves no content behind.
type Buffer struct {
	Host host.Host
	Dir  string // for the temporary file; it is created if necessary

	// CheckSpace returns an error if the disk is too full for a write. It may be nil.
	CheckSpace func() error

	head     []byte
	file     vfs.File // nil until head is full
	fileSize int64
	key      cipher.Block
	writer   io.Writer // encrypts to file
}

// Error is a failure to store the content of a Buffer.
type Error struct{ Err error }

// Error implements error.
func (e *Error) Error() string { return "cannot write a temporary file: " + e.Err.Error() }

// Unwrap returns the underlying error.
func (e *Error) Unwrap() error { return e.Err }

// Write appends p to the content. Errors are of type *Error.
func (b *Buffer) Write(p []byte) (int, error) {
	n := min(len(p), MemoryBytes-len(b.head))
	if b.head = append(b.head, p[:n]...); n == len(p) {
		return n, nil
	}
	if err := b.writeFile(p[n:]); err != nil {
		return n, &Error{err}
	}
	return len(p), nil
}

func (b *Buffer) writeFile(p []byte) (err error) {
	if b.CheckSpace != nil {
		err = b.CheckSpace()
	}
	if err == nil && b.file == nil {
		err = b.createFile()
	}
	if err != nil {
		return err
	}
	n, err := b.writer.Write(p)
	b.fileSize += int64(n)
	return err
}

func (b *Buffer) createFile() (err error) {
	random, fsys := b.Host.Rand("spill"), b.Host.FS
	var key [32]byte
	host.RandReader(random).Read(key[:])
	b.key, _ = aes.NewCipher(key[:]) // fails only for an invalid key size
	if err := fsys.MkdirAll(b.Dir, 0o700); err != nil {
		return err
	}
	name := fsys.PathJoin(b.Dir, fmt.Sprintf("bsmtpd-input-%016x", random.Uint64()))
	file, err := fsys.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	b.file, b.writer = file, cipher.StreamWriter{S: b.keyStream(), W: file}
	return fsys.Remove(name)
}

// keyStream returns the cipher for the start of the file. The IV can be zero because each file has its own key.
func (b *Buffer) keyStream() cipher.Stream { return cipher.NewCTR(b.key, make([]byte, aes.BlockSize)) }

// Open returns a new reader positioned at the start of the content.
func (b *Buffer) Open() io.Reader {
	if b.file == nil {
		return bytes.NewReader(b.head)
	}
	return io.MultiReader(bytes.NewReader(b.head), cipher.StreamReader{S: b.keyStream(), R: io.NewSectionReader(b.file, 0, b.fileSize)})
}

// Close frees the temporary file, if there is one.
func (b *Buffer) Close() error {
	if b.file == nil {
		return nil
	}
	return b.file.Close()
}
