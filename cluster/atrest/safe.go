package atrest

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The data keys stand twice in the data directory, for without them all mail is lost. No file is encrypted
// with a data key before both have it, and none is dropped from them while a file needs it. So after a
// crash between the two writes either will do.
const (
	SafeName = "data-keys"
	CopyName = "data-keys.copy"

	safeMagic   = "bsmtpd data keys 1\n" // then CBOR of wrapped, and the SHA-256 of both
	safePurpose = "data keys"
	maxSafe     = 1 << 20
	maxDataKeys = 1000 // of exchanges that have not come to their end
	saltBytes   = 32
)

type wrapped struct {
	Serial uint64 `cbor:"1,keyasint"` // the later of two is the greater
	Key    string `cbor:"2,keyasint"` // Key.Name
	Salt   []byte `cbor:"3,keyasint"`
	Sealed []byte `cbor:"4,keyasint"` // CBOR of contents
}

type contents struct {
	Current uint32                    `cbor:"1,keyasint"`
	Last    uint32                    `cbor:"2,keyasint"`
	Keys    map[uint32][keyBytes]byte `cbor:"3,keyasint"`
}

// Safe keeps the data keys of a directory on its disk, wrapped by the operator's key. It is for one goroutine
// at a time; its Keys are for all.
type Safe struct {
	Keys *Keys

	fs     vfs.FS
	dir    string
	key    *Key   // that wraps them; nil: there are none
	serial uint64 // the greatest that may be on the disk
	saved  []byte // what both files are to hold; nil: they are not to be there
	doubt  bool   // a write has failed

	maybe []string // names of other keys that it may have left on the disk
}

// Unlock reads the data keys of a directory, if it has any, and changes nothing. Errors of kind Denied say
// that their key is not given.
func Unlock(files vfs.FS, dir string, given Given, chance *rand.Rand) (*Safe, error) {
	s := &Safe{Keys: New(chance), fs: files, dir: dir}
	type sound struct {
		wrapped
		file []byte
	}
	var found []sound
	var faults error
	for _, name := range []string{SafeName, CopyName} {
		file, w, err := readSafe(files, path.Join(dir, name))
		if err == nil {
			found = append(found, sound{w, file})
		} else if !errors.Is(err, fs.ErrNotExist) {
			faults = errors.Join(faults, err)
		}
	}
	if len(found) == 0 {
		return s, faults
	}
	slices.SortFunc(found, func(a, b sound) int { return cmp.Compare(b.Serial, a.Serial) })
	s.serial = found[0].Serial
	for _, f := range found {
		for _, key := range given.Keys {
			text, err := key.open(safePurpose, f.Salt, f.Sealed)
			if err != nil {
				continue
			}
			var c contents
			if err := kv.Decode(text, &c); err != nil {
				return nil, mail.Fail(mail.Denied, fmt.Sprintf("the data keys of %s were written by a newer build: %s", dir, err))
			}
			s.key, s.saved = &key, f.file
			s.Keys.ring.Store(&ring{current: c.Current, last: c.Last, keys: c.Keys})
			return s, nil
		}
	}
	return nil, given.lacks("nothing was changed: data directory "+dir, found[0].Key)
}

func readSafe(files vfs.FS, name string) (file []byte, w wrapped, err error) {
	if file, err = host.ReadFile(files, name, maxSafe); err != nil {
		return nil, w, err
	}
	text, sum := file[:max(0, len(file)-sha256.Size)], file[max(0, len(file)-sha256.Size):]
	want := sha256.Sum256(text)
	text, ours := bytes.CutPrefix(text, []byte(safeMagic))
	if !ours || !bytes.Equal(sum, want[:]) || kv.Decode(text, &w) != nil {
		return nil, w, mail.Fail(mail.Broken, name+" is damaged")
	}
	return file, w, nil
}

// Key is the one that wraps the data keys; false: there are none.
func (s *Safe) Key() (Key, bool) {
	if s.key == nil {
		return Key{}, false
	}
	return *s.key, true
}

// Follow does what the settings ask for, and reports whether that was anything. With another key, or anew, it
// begins a data key. With Given.Off new files are written in clear. Without a key nothing changes. announce is
// called when the keys are durable, before they are used. Only anew leaves a key that is not given any more. After
// an error all is as before, unless that says which keys to keep.
func (s *Safe) Follow(given Given, anew bool, announce func() error) (changed bool, err error) {
	now := s.Keys.ring.Load()
	if len(given.Keys) == 0 || given.Off && s.key == nil {
		return false, nil
	}
	next, key := now, given.Keys[0]
	same := s.key != nil && *s.key == key
	switch {
	case s.key != nil && !anew && !slices.Contains(given.Keys, *s.key): // a slip, which may be gone in a minute
		return false, mail.Fail(mail.Conflict, fmt.Sprintf(`%s no longer provides key %s, which is in use; restore it, or run "bsmtpd key rotate" to switch to key %s`, given.From, s.key.Name(), key.Name()))
	case given.Off && same && now.current == 0, !given.Off && same && now.current != 0 && !anew:
		return false, nil
	case given.Off:
		next = &ring{last: now.last, keys: now.keys}
	case len(now.keys) >= maxDataKeys:
		return false, mail.Fail(mail.Limit, fmt.Sprintf(`%d key rotations are unfinished; run "bsmtpd status" for the reason`, len(now.keys)))
	default:
		next = s.Keys.withNew(now)
	}
	return true, s.save(next, key, announce)
}

// Stale reports whether there are data keys beside the current one.
func (s *Safe) Stale() bool {
	r := s.Keys.ring.Load()
	return len(r.keys) > 1 || len(r.keys) == 1 && r.current == 0
}

// Drop forgets all data keys but the current one: no file may need them, also after a crash. Where there is
// no current one the directory is as if it had never been encrypted; announce is called before that.
func (s *Safe) Drop(announce func() error) error {
	now := s.Keys.ring.Load()
	if now.current != 0 {
		return s.save(&ring{current: now.current, last: now.last, keys: map[uint32][keyBytes]byte{now.current: now.keys[now.current]}}, *s.key, nil)
	}
	if err := announce(); err != nil {
		return err
	}
	if err := s.write(nil); err != nil {
		return err
	}
	s.key, s.saved = nil, nil
	s.Keys.ring.Store(&ring{last: now.last})
	return nil
}

func (s *Safe) save(r *ring, key Key, announce func() error) error {
	s.serial++
	w := wrapped{Serial: s.serial, Key: key.Name(), Salt: make([]byte, saltBytes)}
	s.Keys.Random(w.Salt)
	w.Sealed = key.seal(safePurpose, w.Salt, kv.Encode(contents{r.current, r.last, r.keys}))
	file := append([]byte(safeMagic), kv.Encode(w)...)
	sum := sha256.Sum256(file)
	file = append(file, sum[:]...)
	err := s.write(file)
	if err == nil && announce != nil {
		err = announce()
	}
	if err != nil {
		s.doubt = true
		if (s.key == nil || *s.key != key) && !slices.Contains(s.maybe, w.Key) {
			s.maybe = append(s.maybe, w.Key)
		}
		if _, undo := s.Mend(); undo != nil { // now: whoever hears of the error may take the new key away
			return fmt.Errorf("%w; the rollback also failed: %w", err, undo)
		}
		return err
	}
	s.key, s.saved, s.maybe = &key, file, nil
	s.Keys.ring.Store(r)
	return nil
}

// write lets both files hold that; nil: it removes them.
func (s *Safe) write(file []byte) error {
	s.doubt = true
	for _, name := range []string{SafeName, CopyName} {
		var err error
		if name = path.Join(s.dir, name); file != nil {
			err = host.WriteFile(s.fs, name, file)
		} else if err = s.fs.Remove(name); err == nil || errors.Is(err, fs.ErrNotExist) {
			err = host.SyncDir(s.fs, s.dir)
		}
		if err != nil {
			return fmt.Errorf("write the data keys: %w", err)
		}
	}
	s.doubt = false
	return nil
}

// Sound reports whether both files hold what they should.
func (s *Safe) Sound() bool {
	if s.doubt || s.saved == nil {
		return !s.doubt
	}
	for _, name := range []string{SafeName, CopyName} {
		if file, err := host.ReadFile(s.fs, path.Join(s.dir, name), maxSafe); err != nil || !bytes.Equal(file, s.saved) {
			return false
		}
	}
	return true
}

// Mend writes both files anew if one is gone, damaged or not of now, and reports whether one was.
func (s *Safe) Mend() (needed bool, err error) {
	if s.Sound() {
		return false, nil
	}
	switch err = s.write(s.saved); {
	case err == nil:
		s.maybe = nil
	case len(s.maybe) > 0 && s.key == nil:
		err = fmt.Errorf("%w; keep the key, because the next start may need %s", err, strings.Join(s.maybe, " or "))
	case len(s.maybe) > 0:
		err = fmt.Errorf("%w; keep both keys, because the next start may need %s or %s", err, s.key.Name(), strings.Join(s.maybe, " or "))
	}
	return true, err
}
