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

// An encrypted file:
//
//	24 bytes  fileMagic
//	4 bytes   the number of its data key, big-endian
//	32 bytes  salt: with it the file has a key of its own
//	4 bytes   CRC-32 of all that
//	then      what it holds, by AES-256 in counter mode; the counter is the place
//
// That keeps secrets, and proves nothing: whoever reads has checksums of his own against damage. Nobody
// may write other bytes to a place that was written before.
const (
	fileMagic   = "\x89bsmtpd encrypted file 1"
	headerBytes = len(fileMagic) + 4 + saltBytes + 4
	filePurpose = "file"
)

// fileFormat says how a file stands on the disk. The zero value: in clear.
type fileFormat struct {
	keyID     uint32       // of its data key
	headerLen int64        // bytes of its header
	block     cipher.Block // nil: it is in clear
}

// newFormat is that of a file that is begun now, with its header.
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

// parseHeader is that of a file that begins so. With an error it still tells how long the header is.
func (k *Keys) parseHeader(header []byte) (fileFormat, error) {
	matching := 0
	for i := range min(len(header), len(fileMagic)) {
		if header[i] == fileMagic[i] {
			matching++
		}
	}
	f := fileFormat{headerLen: int64(len(header))}
	switch {
	case matching < len(fileMagic)/2: // some wrong bits must not make it a file in clear
		return fileFormat{}, nil
	case len(header) < headerBytes: // a crash has torn it, and nothing follows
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

// headerError is a header that cannot be used. pebble and mail.KindOf both know it for that.
type headerError struct {
	name  string
	cause error
}

func (e *headerError) Error() string {
	return fmt.Sprintf("%s cannot be decrypted: %s", e.name, e.cause)
}
func (e *headerError) Unwrap() error { return pebble.ErrCorruption }
func (e *headerError) Damaged()      {}

// crypt encrypts or decrypts what stands at a place.
func (f fileFormat) crypt(dst, src []byte, off int64) {
	var counter, discard [aes.BlockSize]byte
	binary.BigEndian.PutUint64(counter[8:], uint64(off/aes.BlockSize))
	stream := cipher.NewCTR(f.block, counter[:])
	stream.XORKeyStream(discard[:off%aes.BlockSize], discard[:off%aes.BlockSize])
	stream.XORKeyStream(dst, src)
}

// diskFile is an open file on the disk. Places are those of what it holds.
type diskFile struct {
	fileFormat
	disk vfs.File
	refs int // guarded by file.mu; the last one closes it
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

type payloadInfo struct {
	vfs.FileInfo
	headerLen int64
}

// Size implements fs.FileInfo.
func (i payloadInfo) Size() int64 { return max(0, i.FileInfo.Size()-i.headerLen) }

// chunkBytes are encrypted and written at once.
const chunkBytes = 256 << 10

// file is a file as its user sees it. What stands behind it is exchanged when it is rewritten.
type file struct {
	path     *pathState
	writable bool

	mu      sync.Mutex // guards now and its users; never held while the disk is waited for
	current *diskFile

	offset int64 // of the next Read or Write

	// Of one that is written, guarded by place.turn:
	allocated  int64        // is set aside
	beforeSync func() error // must succeed before a sync counts; nil: nothing
	syncErr    error        // of a sync that its writer has not heard of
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

// swap puts the same bytes in another form behind f. The caller has the turn.
func (f *file) swap(next *diskFile) {
	next.refs = 1
	f.mu.Lock()
	old := f.current
	f.current = next
	f.mu.Unlock()
	f.release(old) // nothing of it counts any more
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

// Write implements io.Writer. After a short one the rest can be written again.
func (f *file) Write(p []byte) (int, error) {
	defer f.path.lock()()
	n, err := f.write(p, f.offset, func(p []byte, _ int64) (int, error) { return f.current.disk.Write(p) })
	f.offset += int64(n)
	return n, err
}

// WriteAt implements io.WriterAt, for bytes that were written there before.
func (f *file) WriteAt(p []byte, off int64) (int, error) {
	defer f.path.lock()()
	return f.write(p, off, f.current.disk.WriteAt)
}

// write leaves p as it is: who waits for room writes it again.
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

// syncForRewrite syncs what was written, before it is copied. The system tells of a failed write only once, so the error is
// kept for the writer. The caller has the turn.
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

// Fd implements vfs.File. pebble only asks whether there is one.
func (f *file) Fd() uintptr {
	d := f.acquire()
	defer f.release(d)
	return d.disk.Fd()
}

// createFile makes a file in the form for new ones.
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
