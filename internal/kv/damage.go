package kv

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// DamageError says that files do not hold what was written to them: a block whose
// checksum is wrong, a file that is gone, a body that cannot be read from the log. Whoever asked for the row
// can go on with others; what cannot be read must not be taken for "not there".
type DamageError struct {
	File string // empty: it is not known which
	Part string // of the node's data, where that is not a file of the database
	Key  []byte // of the record, if only its large value is unreadable
	Err  error

	// Retry repeats the read of a Part, without any cache.
	Retry func() error
}

var _ error = (*DamageError)(nil)

// Error names the file.
func (d *DamageError) Error() string {
	if d.Part != "" {
		return fmt.Sprintf("%s is damaged: %s", d.Part, d.Err)
	}
	if d.File == "" {
		return fmt.Sprintf("a state store file is damaged: %s", d.Err)
	}
	return fmt.Sprintf("state store file %s is damaged: %s", d.File, d.Err)
}

// Unwrap gives the cause.
func (d *DamageError) Unwrap() error { return d.Err }

// Damaged marks the error as mail.Broken: see mail.KindOf.
func (d *DamageError) Damaged() {}

// IsDamage reports whether a read failed because of a damaged file.
func IsDamage(err error) bool {
	var d *DamageError
	return errors.As(err, &d)
}

// wrapDamage makes Damage of pebble's errors about damaged files and leaves others
// alone.
func wrapDamage(err error) error {
	if err == nil || IsDamage(err) || !pebble.IsCorruptionError(err) {
		return err
	}
	d := &DamageError{Err: err}
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		d.File, d.Err = info.Path, info.Details
	}
	return d
}

// wrapValueDamage converts an error in reading a value to a Damage that names the key, if it is damage.
func wrapValueDamage(key []byte, err error) error {
	if err == nil {
		return nil
	}
	err = wrapDamage(err)
	if d, ok := errors.AsType[*DamageError](err); ok {
		d.Key = bytes.Clone(key)
	}
	return err
}

// reportDamage tells of damage that pebble itself does not tell of: in a large value.
func (s *Store) reportDamage(err error) {
	var d *DamageError
	if s.onDamage != nil && errors.As(err, &d) && (d.File == "" || d.Key != nil) {
		s.onDamage(d)
	}
}

// recoverBlobPanic turns a panic of pebble's about a file of large values that is missing
// or unreadable as a whole into an error: pebble 2.1.7 has no words for that case
// (fileCacheHandle.findOrCreateBlob reports it without saying of which file). Call
// it deferred.
func recoverBlobPanic(err *error) {
	p := recover()
	if p == nil {
		return
	}
	if text, ok := p.(string); ok && strings.HasPrefix(text, "unknown metadata type") {
		*err = &DamageError{Err: errors.New("a blob file is missing or cannot be opened")}
		return
	}
	panic(p)
}

// recoverLeakPanic turns pebble's complaint about what caught left open into an error. Call
// it deferred.
func recoverLeakPanic(err *error) {
	p := recover()
	if p == nil {
		return
	}
	if text, ok := p.(string); ok && strings.HasPrefix(text, "element has outstanding references") {
		*err = errors.New("the state store was closed after a blob file could not be opened")
		return
	}
	panic(p)
}

// checkBlobFiles looks whether the files of large values are there with their sizes, as
// pebble by itself does for its other files.
func checkBlobFiles(db *pebble.DB, fs vfs.FS, dir string) error {
	return checkFilesExist(func() map[string]uint64 { return blobFiles(db) }, fs, dir)
}

// blobFiles are the files of large values that the database refers to now, and
// their sizes in bytes.
func blobFiles(db *pebble.DB) map[string]uint64 {
	out := map[string]uint64{}
	version, release := pinVersion(db, db.DebugCurrentVersion)
	defer release()
	for f := range version.BlobFiles.All() {
		out[fmt.Sprintf("%s.blob", f.Physical.FileNum)] = f.Physical.Size
	}
	return out
}

// checkFilesExist looks for files by name and size. An open database compacts: a file may
// be replaced and removed between being named and being looked for, so only one
// that is named again after it was missed is missing.
func checkFilesExist(listFiles func() map[string]uint64, fs vfs.FS, dir string) error {
	for file, size := range listFiles() {
		name := fs.PathJoin(dir, file)
		info, err := fs.Stat(name)
		if err == nil && uint64(info.Size()) != size {
			return &DamageError{File: name, Err: fmt.Errorf("it has %d bytes instead of %d", info.Size(), size)}
		}
		if err == nil {
			continue
		}
		if _, stillListed := listFiles()[file]; stillListed {
			return &DamageError{File: name, Err: err}
		}
	}
	return nil
}

// CheckFiles reads every block of rows in the database and compares its checksum.
// Large values are only read where somebody asks for them.
func (s *Store) CheckFiles() (err error) {
	defer recoverBlobPanic(&err)
	return wrapDamage(s.db.CheckLevels(nil))
}

// newEventListener tells of damaged files. By itself pebble would end the process at the
// first bad block, also one that only a reader of one message met.
func newEventListener(o Options) *pebble.EventListener {
	l := &pebble.EventListener{DataCorruption: func(info pebble.DataCorruptionInfo) {
		if o.OnDamage != nil {
			o.OnDamage(&DamageError{File: info.Path, Err: info.Details})
		}
	}}
	if o.Logger != nil {
		l.BackgroundError = func(err error) {
			if !pebble.IsCorruptionError(err) { // else it was told above
				o.Logger.Errorf("background error: %s", err)
			}
		}
	}
	return l
}
