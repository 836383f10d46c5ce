package kv

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// DamageError reports on-disk corruption: a block with a bad checksum, a missing file, or a body that cannot be
// read from the Raft log. The caller can continue with other records, but must not treat an unreadable record as
// absent.
type DamageError struct {
	File string // empty if the file is unknown
	Part string // the damaged part of the node's data, if it is not a database file
	Key  []byte // the record's key, if only its value in a blob file is unreadable
	Err  error

	// Entry is the index of the log entry, if a body chunk cannot be read from the Raft log.
	Entry uint64

	// Retry repeats the read of a Part, without any cache.
	Retry func() error
}

var _ error = (*DamageError)(nil)

// Error describes the damage, naming the file or part if it is known.
func (d *DamageError) Error() string {
	if d.Part != "" {
		return fmt.Sprintf("%s is damaged: %s", d.Part, d.Err)
	}
	if d.File == "" {
		return fmt.Sprintf("a state store file is damaged: %s", d.Err)
	}
	return fmt.Sprintf("state store file %s is damaged: %s", d.File, d.Err)
}

// Unwrap returns the underlying error.
func (d *DamageError) Unwrap() error { return d.Err }

// Damaged marks the error as mail.Broken: see mail.KindOf.
func (d *DamageError) Damaged() {}

// IsDamage reports whether a read failed because of a damaged file.
func IsDamage(err error) bool {
	if err == nil { // avoids an allocation
		return false
	}
	var d *DamageError
	return errors.As(err, &d)
}

// wrapDamage converts a pebble corruption error to a *DamageError. It returns other errors unchanged.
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

// wrapValueDamage is like wrapDamage for an error in reading a value, and also sets DamageError.Key.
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

// reportDamage calls Options.OnDamage for damage in blob values, which pebble's event listener does not report.
func (s *Store) reportDamage(err error) {
	if err == nil {
		return
	}
	var d *DamageError
	if s.onDamage != nil && errors.As(err, &d) && (d.File == "" || d.Key != nil) {
		s.onDamage(d)
	}
}

// recoverBlobPanic converts pebble's panic over a missing or entirely unreadable blob file to a *DamageError.
// Pebble 2.1.7 cannot report this case, because fileCacheHandle.findOrCreateBlob does not identify the file. The
// call must be deferred.
func recoverBlobPanic(err *error) {
	p := recover()
	if p == nil {
		return
	}
	if isBlobPanic(p) {
		*err = &DamageError{Err: errors.New("a blob file is missing or cannot be opened")}
		return
	}
	panic(p)
}

// recoverLeakPanic converts pebble's panic on Close over leaked references to an error. A panic caught by
// recoverBlobPanic leaks such references. The call must be deferred.
func recoverLeakPanic(err *error) {
	p := recover()
	if p == nil {
		return
	}
	if isLeakPanic(p) {
		*err = errors.New("the state store was closed after a blob file could not be opened")
		return
	}
	panic(p)
}

// checkBlobFiles checks that all blob files exist and have the expected size. Pebble does this only for its other
// files.
func checkBlobFiles(db *pebble.DB, fs vfs.FS, dir string) error {
	return checkFilesExist(func() map[string]uint64 { return blobFiles(db) }, fs, dir)
}

// blobFiles returns the names and sizes in bytes of the blob files that the database currently uses.
func blobFiles(db *pebble.DB) map[string]uint64 {
	out := map[string]uint64{}
	version, release := pinVersion(db, db.DebugCurrentVersion)
	defer release()
	for f := range version.BlobFiles.All() {
		out[fmt.Sprintf("%s.blob", f.Physical.FileNum)] = f.Physical.Size
	}
	return out
}

// checkFilesExist checks that the listed files exist and have the listed sizes. A compaction may delete a file
// between the listing and the check, so a file counts as missing only if it is still listed afterward.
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

// CheckFiles verifies the checksums of all keys in all tables, and of the value of each record.
func (s *Store) CheckFiles() error {
	err := s.checkLevels()
	if !IsDamage(err) {
		return err
	}
	// Pebble has also read the blob values of overwritten and deleted records. Nothing depends on those, and they
	// remain until their table is compacted.
	if gaps, gapErr := s.Gaps(); gapErr != nil || len(gaps) > 0 {
		return err
	}
	return Each(s, Range{firstKey, endKey}, func(_, _ []byte) error { return nil })
}

func (s *Store) checkLevels() (err error) {
	defer recoverBlobPanic(&err)
	return wrapDamage(engineOf(s).db.CheckLevels(nil))
}

// newEventListener returns a listener that passes corruption to o.OnDamage and logs other background errors. By
// default pebble exits the process at the first bad block, even if it affects only one message.
func newEventListener(o Options) *pebble.EventListener {
	l := &pebble.EventListener{DataCorruption: func(info pebble.DataCorruptionInfo) {
		if o.OnDamage != nil {
			o.OnDamage(&DamageError{File: info.Path, Err: info.Details})
		}
	}}
	if o.Logger != nil {
		l.BackgroundError = func(err error) {
			if !pebble.IsCorruptionError(err) { // DataCorruption has already reported corruption
				o.Logger.Errorf("background error: %s", err)
			}
		}
	}
	return l
}
