package atrest

import (
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// The layout of an encrypted file is:
//
//	24 bytes  fileMagic
//	4 bytes   data key ID, big-endian
//	32 bytes  salt, which gives the file its own key
//	4 bytes   CRC-32 of the preceding bytes
//	rest      payload, in AES-256-CTR with the payload offset as the counter
//
// This provides confidentiality but not integrity, so readers need their own checksums to detect corruption. An
// offset must never be overwritten with different data.
const (
	fileMagic   = "\x89bsmtpd encrypted file 1"
	headerBytes = len(fileMagic) + 4 + saltBytes + 4
	filePurpose = "file"
)

// fileFormat describes the encryption of a file. The zero value means plaintext.
type fileFormat struct {
	keyID     uint32       // data key ID
	headerLen int64        // in bytes
	block     cipher.Block // nil for plaintext
}

// newFormat returns the format and header for a new file.
func (k *Keys) newFormat() (f fileFormat, header []byte, err error) {
	keyID := k.Current()
	if keyID == 0 {
		return f, nil, nil
	}
	salt := make([]byte, saltBytes)
	k.FillRandom(salt)
	header = append(binary.BigEndian.AppendUint32([]byte(fileMagic), keyID), salt...)
	header = binary.BigEndian.AppendUint32(header, crc32.ChecksumIEEE(header))
	f, err = k.parseHeader(header)
	return f, header, err
}

// parseHeader returns the format of a file that starts with header. headerLen is valid even if there is an error.
func (k *Keys) parseHeader(header []byte) (fileFormat, error) {
	matching := 0
	for i := range min(len(header), len(fileMagic)) {
		if header[i] == fileMagic[i] {
			matching++
		}
	}
	f := fileFormat{headerLen: int64(len(header))}
	switch {
	case matching < len(fileMagic)/2: // a few flipped bits must not make an encrypted file pass as plaintext
		return fileFormat{}, nil
	case len(header) < headerBytes: // torn by a crash, so there is no payload
		return f, nil
	case crc32.ChecksumIEEE(header[:headerBytes-4]) != binary.BigEndian.Uint32(header[headerBytes-4:]):
		return f, errors.New("header checksum mismatch")
	}
	rest := header[len(fileMagic):]
	f.keyID = binary.BigEndian.Uint32(rest)
	key, err := k.Derive(f.keyID, filePurpose, rest[4:4+saltBytes])
	if err == nil {
		f.block = newBlock(key)
	}
	return f, err
}

// readFormat reads the header of a file, if it has one.
func (k *Keys) readFormat(f io.ReaderAt, name string) (fileFormat, error) {
	if len(k.set.Load().keys) == 0 {
		return fileFormat{}, nil
	}
	header := make([]byte, headerBytes)
	n, err := f.ReadAt(header, 0)
	if err != nil && err != io.EOF {
		return fileFormat{}, err
	}
	format, err := k.parseHeader(header[:n])
	if err != nil {
		return format, &headerError{name, err}
	}
	return format, nil
}

// headerError reports an unusable file header. Both Pebble and mail.KindOf recognize it as corruption.
type headerError struct {
	name  string
	cause error
}

func (e *headerError) Error() string {
	return fmt.Sprintf("%s cannot be decrypted: %s", e.name, e.cause)
}
func (e *headerError) Unwrap() error { return pebble.ErrCorruption }
func (e *headerError) Damaged()      {}

// crypt encrypts or decrypts the data at payload offset off.
func (f fileFormat) crypt(dst, src []byte, off int64) {
	var counter, discard [aes.BlockSize]byte
	binary.BigEndian.PutUint64(counter[8:], uint64(off/aes.BlockSize))
	stream := cipher.NewCTR(f.block, counter[:])
	stream.XORKeyStream(discard[:off%aes.BlockSize], discard[:off%aes.BlockSize])
	stream.XORKeyStream(dst, src)
}

// diskFile is an open underlying file. Its methods take payload offsets.
type diskFile struct {
	fileFormat
	disk vfs.File
	refs int // guarded by file.mu; the last release closes the file
}

// ReadAt implements io.ReaderAt.
func (d *diskFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := d.disk.ReadAt(p, off+d.headerLen)
	if d.block != nil {
		d.crypt(p[:n], p[:n], off)
	}
	return n, err
}

func (d *diskFile) stat() (vfs.FileInfo, error) {
	info, err := d.disk.Stat()
	if err != nil || d.headerLen == 0 {
		return info, err
	}
	return payloadInfo{info, d.headerLen}, nil
}

// payloadInfo is a FileInfo whose size excludes the encryption header.
type payloadInfo struct {
	vfs.FileInfo
	headerLen int64
}

// Size implements fs.FileInfo.
func (i payloadInfo) Size() int64 { return max(0, i.FileInfo.Size()-i.headerLen) }

// chunkBytes is the maximum size that is encrypted and written at once.
const chunkBytes = 256 << 10

// file is the handle that FS returns. Rewrite can replace its underlying file while it is open.
type file struct {
	path     *pathState
	writable bool

	mu      sync.Mutex // guards current and its refs; never held during disk I/O
	current *diskFile

	offset int64 // of the next Read or Write

	// For writable files, guarded by pathState.sem:
	allocated  int64        // preallocated payload size
	beforeSync func() error // if not nil, must succeed before the next sync
	syncErr    error        // from syncForRewrite; not yet returned to the writer
	buf        []byte
}

var _ vfs.File = (*file)(nil)

func (f *file) acquire() *diskFile {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current.refs++
	return f.current
}

func (f *file) release(d *diskFile) error {
	f.mu.Lock()
	d.refs--
	last := d.refs == 0
	f.mu.Unlock()
	if last {
		return d.disk.Close()
	}
	return nil
}

// swap replaces the underlying file with a rewritten copy. The caller must hold the path lock.
func (f *file) swap(next *diskFile) {
	next.refs = 1
	f.mu.Lock()
	old := f.current
	f.current = next
	f.mu.Unlock()
	f.release(old) // the old file is obsolete, so its close error is ignored
}

// Close implements io.Closer.
func (f *file) Close() error {
	f.path.sem <- struct{}{}
	wasOpen := f.path.removeHandle(f)
	<-f.path.sem
	if !wasOpen {
		return errors.New(f.path.name + " is already closed")
	}
	f.path.unref()
	return f.release(f.current)
}

// ReadAt implements io.ReaderAt.
func (f *file) ReadAt(p []byte, off int64) (int, error) {
	d := f.acquire()
	defer f.release(d)
	return d.ReadAt(p, off)
}

// Read implements io.Reader.
func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.offset)
	if f.offset += int64(n); n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

// Write implements io.Writer. After a short write, the caller may retry with the remaining bytes.
func (f *file) Write(p []byte) (int, error) {
	defer f.path.lock()()
	n, err := f.write(p, f.offset, func(p []byte, _ int64) (int, error) { return f.current.disk.Write(p) })
	f.offset += int64(n)
	return n, err
}

// WriteAt implements io.WriterAt. It may be used only to write the same bytes to the same offset again.
func (f *file) WriteAt(p []byte, off int64) (int, error) {
	defer f.path.lock()()
	return f.write(p, off, f.current.disk.WriteAt)
}

// write encrypts into a separate buffer, because a caller that waits for disk space retries with p.
func (f *file) write(p []byte, off int64, writeAt func([]byte, int64) (int, error)) (written int, err error) {
	d := f.current
	if d.block == nil {
		return writeAt(p, off)
	}
	for written < len(p) && err == nil {
		n := min(len(p)-written, chunkBytes)
		if len(f.buf) < n {
			f.buf = make([]byte, min(2*n, chunkBytes))
		}
		d.crypt(f.buf[:n], p[written:written+n], off+int64(written))
		n, err = writeAt(f.buf[:n], d.headerLen+off+int64(written))
		written += n
	}
	return written, err
}

// Preallocate implements vfs.File.
func (f *file) Preallocate(off, length int64) error {
	defer f.path.lock()()
	err := f.current.disk.Preallocate(f.current.headerLen+off, length)
	if err == nil {
		f.allocated = max(f.allocated, off+length)
	}
	return err
}

// Sync implements vfs.File.
func (f *file) Sync() error { return f.sync(vfs.File.Sync) }

// SyncData implements vfs.File.
func (f *file) SyncData() error { return f.sync(vfs.File.SyncData) }

// SyncTo implements vfs.File.
func (f *file) SyncTo(length int64) (full bool, err error) {
	err = f.sync(func(disk vfs.File) (err error) {
		full, err = disk.SyncTo(f.current.headerLen + length)
		return err
	})
	return full, err
}

func (f *file) sync(sync func(vfs.File) error) error {
	defer f.path.lock()()
	if err := f.syncErr; err != nil {
		f.syncErr = nil
		return err
	}
	if f.beforeSync != nil {
		if err := f.beforeSync(); err != nil {
			return err
		}
		f.beforeSync = nil
	}
	return sync(f.current.disk)
}

// syncForRewrite syncs the file before it is copied. The kernel reports a write error only once, so the error is
// saved for the writer's next sync. The caller must hold the path lock.
func (f *file) syncForRewrite() error {
	if f.syncErr == nil {
		f.syncErr = f.current.disk.Sync()
	}
	return f.syncErr
}

// Stat implements vfs.File.
func (f *file) Stat() (vfs.FileInfo, error) {
	d := f.acquire()
	defer f.release(d)
	return d.stat()
}

// Prefetch implements vfs.File.
func (f *file) Prefetch(off, length int64) error {
	d := f.acquire()
	defer f.release(d)
	return d.disk.Prefetch(d.headerLen+off, length)
}

// Fd implements vfs.File. Pebble only checks whether the descriptor is valid.
func (f *file) Fd() uintptr {
	d := f.acquire()
	defer f.release(d)
	return d.disk.Fd()
}

// createFile creates a file that uses the current data key, and writes its header.
func (k *Keys) createFile(fsys vfs.FS, name string, c vfs.DiskWriteCategory) (*diskFile, error) {
	format, header, err := k.newFormat()
	if err != nil {
		return nil, err
	}
	disk, err := fsys.Create(name, c)
	if err != nil {
		return nil, err
	}
	if header != nil {
		if _, err := disk.Write(header); err != nil {
			return nil, errors.Join(err, disk.Close(), fsys.Remove(name))
		}
	}
	return &diskFile{fileFormat: format, disk: disk, refs: 1}, nil
}
