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

// form says how a file stands on the disk. The zero value: in clear.
type form struct {
	number uint32       // of its data key
	skip   int64        // bytes of its header
	block  cipher.Block // nil: it is in clear
}

// newForm is that of a file that is begun now, with its header.
func (k *Keys) newForm() (f form, header []byte, err error) {
	number := k.Current()
	if number == 0 {
		return f, nil, nil
	}
	salt := make([]byte, saltBytes)
	k.Random(salt)
	header = append(binary.BigEndian.AppendUint32([]byte(fileMagic), number), salt...)
	header = binary.BigEndian.AppendUint32(header, crc32.ChecksumIEEE(header))
	f, err = k.formOf(header)
	return f, header, err
}

// formOf is that of a file that begins so. With an error it still tells how long the header is.
func (k *Keys) formOf(header []byte) (form, error) {
	same := 0
	for i := range min(len(header), len(fileMagic)) {
		if header[i] == fileMagic[i] {
			same++
		}
	}
	f := form{skip: int64(len(header))}
	switch {
	case same < len(fileMagic)/2: // some wrong bits must not make it a file in clear
		return form{}, nil
	case len(header) < headerBytes: // a crash has torn it, and nothing follows
		return f, nil
	case crc32.ChecksumIEEE(header[:headerBytes-4]) != binary.BigEndian.Uint32(header[headerBytes-4:]):
		return f, errors.New("header checksum mismatch")
	}
	rest := header[len(fileMagic):]
	f.number = binary.BigEndian.Uint32(rest)
	key, err := k.Derive(f.number, filePurpose, rest[4:4+saltBytes])
	if err == nil {
		f.block = newBlock(key)
	}
	return f, err
}

// readForm reads the header of a file, if it has one.
func (k *Keys) readForm(f io.ReaderAt, name string) (form, error) {
	if len(k.ring.Load().keys) == 0 {
		return form{}, nil
	}
	header := make([]byte, headerBytes)
	n, err := f.ReadAt(header, 0)
	if err != nil && err != io.EOF {
		return form{}, err
	}
	found, err := k.formOf(header[:n])
	if err != nil {
		return found, &damage{name, err}
	}
	return found, nil
}

// damage is a header that cannot be used. pebble and mail.KindOf both know it for that.
type damage struct {
	name string
	why  error
}

func (d *damage) Error() string { return fmt.Sprintf("%s cannot be decrypted: %s", d.name, d.why) }
func (d *damage) Unwrap() error { return pebble.ErrCorruption }
func (d *damage) Damaged()      {}

// crypt encrypts or decrypts what stands at a place.
func (f form) crypt(to, from []byte, at int64) {
	var counter, before [aes.BlockSize]byte
	binary.BigEndian.PutUint64(counter[8:], uint64(at/aes.BlockSize))
	stream := cipher.NewCTR(f.block, counter[:])
	stream.XORKeyStream(before[:at%aes.BlockSize], before[:at%aes.BlockSize])
	stream.XORKeyStream(to, from)
}

// stored is an open file on the disk. Places are those of what it holds.
type stored struct {
	form
	disk  vfs.File
	users int // guarded by file.mu; the last one closes it
}

// ReadAt implements io.ReaderAt.
func (s *stored) ReadAt(p []byte, at int64) (int, error) {
	n, err := s.disk.ReadAt(p, at+s.skip)
	if s.block != nil {
		s.crypt(p[:n], p[:n], at)
	}
	return n, err
}

func (s *stored) stat() (vfs.FileInfo, error) {
	info, err := s.disk.Stat()
	if err != nil || s.skip == 0 {
		return info, err
	}
	return shorter{info, s.skip}, nil
}

type shorter struct {
	vfs.FileInfo
	by int64
}

// Size implements fs.FileInfo.
func (s shorter) Size() int64 { return max(0, s.FileInfo.Size()-s.by) }

// pieceBytes are encrypted and written at once.
const pieceBytes = 256 << 10

// file is a file as its user sees it. What stands behind it is exchanged when it is rewritten.
type file struct {
	place  *place
	writes bool

	mu  sync.Mutex // guards now and its users; never held while the disk is waited for
	now *stored

	at int64 // of the next Read or Write

	// Of one that is written, guarded by place.turn:
	room  int64        // is set aside
	owed  func() error // must succeed before a sync counts; nil: nothing
	lost  error        // of a sync that its writer has not heard of
	piece []byte
}

var _ vfs.File = (*file)(nil)

func (f *file) take() *stored {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.now.users++
	return f.now
}

func (f *file) give(s *stored) error {
	f.mu.Lock()
	s.users--
	last := s.users == 0
	f.mu.Unlock()
	if last {
		return s.disk.Close()
	}
	return nil
}

// exchange puts the same bytes in another form behind f. The caller has the turn.
func (f *file) exchange(next *stored) {
	next.users = 1
	f.mu.Lock()
	old := f.now
	f.now = next
	f.mu.Unlock()
	f.give(old) // nothing of it counts any more
}

// Close implements io.Closer.
func (f *file) Close() error {
	f.place.turn <- struct{}{}
	open := f.place.forget(f)
	<-f.place.turn
	if !open {
		return errors.New(f.place.name + " is already closed")
	}
	f.place.leave()
	return f.give(f.now)
}

// ReadAt implements io.ReaderAt.
func (f *file) ReadAt(p []byte, at int64) (int, error) {
	s := f.take()
	defer f.give(s)
	return s.ReadAt(p, at)
}

// Read implements io.Reader.
func (f *file) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.at)
	if f.at += int64(n); n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

// Write implements io.Writer. After a short one the rest can be written again.
func (f *file) Write(p []byte) (int, error) {
	defer f.place.hold()()
	n, err := f.write(p, f.at, func(p []byte, _ int64) (int, error) { return f.now.disk.Write(p) })
	f.at += int64(n)
	return n, err
}

// WriteAt implements io.WriterAt, for bytes that were written there before.
func (f *file) WriteAt(p []byte, at int64) (int, error) {
	defer f.place.hold()()
	return f.write(p, at, f.now.disk.WriteAt)
}

// write leaves p as it is: who waits for room writes it again.
func (f *file) write(p []byte, at int64, to func([]byte, int64) (int, error)) (done int, err error) {
	s := f.now
	if s.block == nil {
		return to(p, at)
	}
	for done < len(p) && err == nil {
		n := min(len(p)-done, pieceBytes)
		if len(f.piece) < n {
			f.piece = make([]byte, min(2*n, pieceBytes))
		}
		s.crypt(f.piece[:n], p[done:done+n], at+int64(done))
		n, err = to(f.piece[:n], s.skip+at+int64(done))
		done += n
	}
	return done, err
}

// Preallocate implements vfs.File.
func (f *file) Preallocate(at, length int64) error {
	defer f.place.hold()()
	err := f.now.disk.Preallocate(f.now.skip+at, length)
	if err == nil {
		f.room = max(f.room, at+length)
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
		full, err = disk.SyncTo(f.now.skip + length)
		return err
	})
	return full, err
}

func (f *file) sync(sync func(vfs.File) error) error {
	defer f.place.hold()()
	if err := f.lost; err != nil {
		f.lost = nil
		return err
	}
	if f.owed != nil {
		if err := f.owed(); err != nil {
			return err
		}
		f.owed = nil
	}
	return sync(f.now.disk)
}

// settle syncs what was written, before it is copied. The system tells of a failed write only once, so the error is
// kept for the writer. The caller has the turn.
func (f *file) settle() error {
	if f.lost == nil {
		f.lost = f.now.disk.Sync()
	}
	return f.lost
}

// Stat implements vfs.File.
func (f *file) Stat() (vfs.FileInfo, error) {
	s := f.take()
	defer f.give(s)
	return s.stat()
}

// Prefetch implements vfs.File.
func (f *file) Prefetch(at, length int64) error {
	s := f.take()
	defer f.give(s)
	return s.disk.Prefetch(s.skip+at, length)
}

// Fd implements vfs.File. pebble only asks whether there is one.
func (f *file) Fd() uintptr {
	s := f.take()
	defer f.give(s)
	return s.disk.Fd()
}

// begin makes a file in the form for new ones.
func (k *Keys) begin(files vfs.FS, name string, c vfs.DiskWriteCategory) (*stored, error) {
	form, header, err := k.newForm()
	if err != nil {
		return nil, err
	}
	disk, err := files.Create(name, c)
	if err != nil {
		return nil, err
	}
	if header != nil {
		if _, err := disk.Write(header); err != nil {
			return nil, errors.Join(err, disk.Close(), files.Remove(name))
		}
	}
	return &stored{form: form, disk: disk, users: 1}, nil
}
