// Package objstore stores named objects that are written whole and read by range. [Store] is the interface, and [Dir]
// implements it on a file system.
//
// Sub-packages:
//
//	remote     a Store that a client serves to the server over the HTTP API
//	s3         a Store in an S3-compatible bucket
//	storetest  the conformance test for all implementations
package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Limits of every Store.
const (
	MaxObjectSize = 128 << 20
	MaxNameLength = 200
	MaxNameDepth  = 6 // segments in a name
)

// Store holds objects by name; see [CheckName]. A name must not be used for both an object and a directory. The methods
// are safe for concurrent use. Their errors are *Error, or the error of the context.
type Store interface {
	// Put creates or replaces an object. The object is durable when Put returns nil. After an error or a crash it
	// has either the old or the new content. Put neither modifies data nor uses it after returning.
	Put(ctx context.Context, name string, data []byte) error

	// Get returns length bytes of an object from offset, or all bytes from offset if length is ToEnd. A range that
	// extends past the end of the object is shortened, possibly to nothing. The caller must close the reader.
	Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)

	// List calls fn for each object below dir, at any depth and in no particular order. The empty dir stands for the
	// whole store; only that listing includes foreign entries. An error from fn ends the listing and is returned as is.
	// fn may use the store; objects that are added or deleted during the listing may or may not be listed.
	List(ctx context.Context, dir string, fn func(Object) error) error

	// Delete removes an object durably. A missing object is not an error.
	Delete(ctx context.Context, name string) error

	// String returns the location of the store, for messages. It contains no secret.
	String() string
}

// ToEnd is the length with which Store.Get reads to the end of the object.
const ToEnd = -1

// Object describes a stored object.
type Object struct {
	Name     string
	Size     int64
	Modified time.Time // by the store's clock

	// Foreign marks a file or directory with an invalid name, which another program created. It shows that the
	// location is not empty. Its Name is only for messages.
	Foreign bool
}

// Describe returns the Object for an entry that a listing of dir has found, and whether to list it. It is for
// implementations of Store.
func Describe(dir, name string, size int64, modified time.Time) (o Object, listed bool) {
	if validName(name) {
		return Object{Name: name, Size: size, Modified: modified}, dir == "" || strings.HasPrefix(name, dir+"/")
	}
	if dir != "" {
		return o, false
	}
	for segment := range strings.SplitSeq(name, "/") {
		if segment == "" || segment[0] == '.' || slices.Contains(systemNames, segment) {
			return o, false // an S3 folder marker, a hidden or temporary file, or part of an empty volume
		}
	}
	return Object{Name: Printable(name, MaxNameLength), Foreign: true}, true
}

// systemNames are directories that file systems and file servers create automatically.
var systemNames = []string{"lost+found", "System Volume Information", "$RECYCLE.BIN", "#recycle", "#snapshot", "@eaDir", "@Recycle"}

// Printable makes text from a store safe for logs and terminals, and shortens it to at most limit bytes.
func Printable(text string, limit int) string {
	return mail.ReplaceUnprintable(strings.ToValidUTF8(text[:min(len(text), limit)], "?"), ' ')
}

// The kinds of Error, for errors.Is.
var (
	ErrNotFound    = errors.New("no such object")
	ErrFull        = errors.New("the store is full")
	ErrDenied      = errors.New("access denied")
	ErrUnreachable = errors.New("the store is unreachable")
	ErrInvalid     = errors.New("invalid request or configuration") // including a missing bucket
)

// Error is a failed operation of a Store.
type Error struct {
	Kind     error  // one of the variables above, or nil for any other failure
	Op       string // "read", "write", "list", "delete" or "open"
	Location string // of the object or the store
	Err      error  // the cause; nil if Kind says it all
}

// NewError returns the *Error of an operation on the object or directory name in s.
func NewError(s fmt.Stringer, op, name string, kind, cause error) error {
	location := s.String()
	if name != "" {
		location = strings.TrimSuffix(location, "/") + "/" + name
	}
	return &Error{Kind: kind, Op: op, Location: location, Err: cause}
}

// Error implements error.
func (e *Error) Error() string {
	cause := e.Err
	if cause == nil {
		cause = e.Kind
	}
	return fmt.Sprintf("cannot %s %s: %v", e.Op, e.Location, cause)
}

// Is reports whether target is the kind of e.
func (e *Error) Is(target error) bool { return target == e.Kind }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// CheckName returns an ErrInvalid error unless name is a valid object name: segments of lower-case letters, digits,
// ".", "_" and "-" that are separated by "/" and do not start with ".". Such a name needs no escaping, cannot leave
// the store's directory, and is unique on a case-insensitive file system.
func CheckName(name string) error {
	if !validName(name) {
		return &Error{Kind: ErrInvalid, Op: "use", Location: fmt.Sprintf("%.*q", MaxNameLength, name), Err: errors.New("invalid object name")}
	}
	return nil
}

func validName(name string) bool {
	if len(name) > MaxNameLength || strings.Count(name, "/") >= MaxNameDepth {
		return false
	}
	for segment := range strings.SplitSeq(name, "/") {
		if segment == "" || segment[0] == '.' || strings.Trim(segment, "abcdefghijklmnopqrstuvwxyz0123456789._-") != "" {
			return false
		}
	}
	return true
}

// CheckPut validates the arguments of Store.Put.
func CheckPut(name string, data []byte) error {
	if len(data) > MaxObjectSize {
		return &Error{Kind: ErrInvalid, Op: "write", Location: name, Err: fmt.Errorf("%d bytes exceed the limit of %d", len(data), MaxObjectSize)}
	}
	return CheckName(name)
}

// CheckGet validates the arguments of Store.Get.
func CheckGet(name string, offset, length int64) error {
	if offset < 0 || length < ToEnd || length > 0 && offset+length < 0 {
		return &Error{Kind: ErrInvalid, Op: "read", Location: name, Err: fmt.Errorf("invalid range of %d bytes at offset %d", length, offset)}
	}
	return CheckName(name)
}

// CheckList validates the argument of Store.List and returns it without a trailing slash.
func CheckList(dir string) (string, error) {
	if dir == "" {
		return "", nil
	}
	dir = strings.TrimSuffix(dir, "/")
	return dir, CheckName(dir)
}

// ReadAll returns a whole object. It returns an ErrInvalid error if the object is larger than limit bytes.
func ReadAll(ctx context.Context, s Store, name string, limit int64) ([]byte, error) {
	r, err := s.Get(ctx, name, 0, ToEnd)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	data, err := io.ReadAll(io.LimitReader(r, min(limit, MaxObjectSize)+1))
	if err != nil {
		return nil, err
	}
	if limit = min(limit, MaxObjectSize); int64(len(data)) > limit {
		return nil, NewError(s, "read", name, ErrInvalid, fmt.Errorf("the object is larger than %d bytes", limit))
	}
	return data, nil
}

// ReadAt fills p from an object, starting at offset. The error wraps io.ErrUnexpectedEOF only if the object is too
// short; an interrupted transfer is ErrUnreachable.
func ReadAt(ctx context.Context, s Store, name string, p []byte, offset int64) error {
	r, err := s.Get(ctx, name, offset, int64(len(p)))
	if err != nil {
		return err
	}
	defer r.Close()
	if _, err = io.ReadFull(r, p); err == io.EOF || err == io.ErrUnexpectedEOF {
		return NewError(s, "read", name, nil, fmt.Errorf("the object is shorter than %d bytes: %w", offset+int64(len(p)), io.ErrUnexpectedEOF))
	}
	return err
}

// MaxOverwrites is how often a writer should replace one object before it uses another name. A bucket may keep every
// version, and Exoscale allows only 1,000 per object.
const MaxOverwrites = 500

// IsRejected reports whether the store has refused a request, as it does if an object has too many versions. Services
// have no common error code for that.
func IsRejected(err error) bool { return errors.Is(err, ErrInvalid) || errors.Is(err, ErrDenied) }

// DeleteOldVersions deletes some noncurrent versions of an object, if the store has any and permits it. A wrapper of a
// Store must have a method DeleteOldVersions that calls this function.
func DeleteOldVersions(ctx context.Context, s Store, name string) {
	if s, ok := s.(interface{ DeleteOldVersions(context.Context, string) }); ok {
		s.DeleteOldVersions(ctx, name)
	}
}

// ReadOnly returns a view of s in which Put and Delete fail with ErrDenied.
func ReadOnly(s Store) Store { return readOnly{s} }

type readOnly struct{ Store }

var errReadOnly = errors.New("the store is open for reading only")

func (r readOnly) Put(_ context.Context, name string, _ []byte) error {
	return NewError(r, "write", name, ErrDenied, errReadOnly)
}

func (r readOnly) Delete(_ context.Context, name string) error {
	return NewError(r, "delete", name, ErrDenied, errReadOnly)
}
