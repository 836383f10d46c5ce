package attachment

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// file is one that is looked at: an attachment, or what lies in one.
type file struct {
	names    []string // under which it may be saved, the likeliest first
	mime     string   // media type, of an attachment
	parent   *file    // nil: the message
	depth    int
	typ      *fileType
	head     []byte
	size     int64 // what others say; never trusted
	r        io.Reader
	buffered int64
}

// headSize is how much of a file says what it is.
const headSize = 4 << 10

// readHead reads the beginning of a file. Afterwards f.r gives all of it, with the error that ended it.
func (f *file) readHead() (err error) {
	if m, ok := f.r.(*memReader); ok {
		n := min(len(m.content), headSize)
		f.head = m.content[:n:n]
		return nil
	}
	f.head = make([]byte, headSize)
	n, err := io.ReadFull(f.r, f.head)
	f.head = f.head[:n]
	switch err {
	case nil:
		f.r = io.MultiReader(bytes.NewReader(f.head), f.r)
	case io.EOF, io.ErrUnexpectedEOF:
		f.r, err = bytes.NewReader(f.head), nil
	}
	return err
}

// name is the likeliest one; empty: it has none.
func (f *file) name() string {
	if len(f.names) == 0 {
		return ""
	}
	return f.names[0]
}

// path names the file and those that it lies in.
func (f *file) path() (out []string) {
	for ; f != nil; f = f.parent {
		name := displayName(f.name())
		if name == "" {
			name = "an unnamed file"
		}
		out = append(out, name)
	}
	slices.Reverse(out)
	return out
}

// inDocument reports whether the file lies in a document, however deep.
func (f *file) inDocument() bool {
	for f = f.parent; f != nil; f = f.parent {
		if f.typ != nil && f.typ.document {
			return true
		}
	}
	return false
}

// What those who open files say of them. Any other error means that the file is damaged.
var errEncrypted = errors.New("it is encrypted")

// unreadableError is why nobody can look into a file that is neither encrypted nor damaged.
type unreadableError string

func (e unreadableError) Error() string { return string(e) }

// fileLimitError is a closed whose cause is a limit on one file. Other files are still inspected.
type fileLimitError string

func (e fileLimitError) Error() string { return string(e) }
func (e fileLimitError) Unwrap() error { return unreadableError(e) }

// readAtMost reads all of r. If there are more than most bytes, it returns the first ones and an exceeded.
func readAtMost(r io.Reader, limit int64) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, limit+1))
	if int64(len(data)) > limit {
		return data[:limit], fileLimitError("part of it is too large")
	}
	return data, err
}

// limitError is a limit of the whole look. Whoever gets it from a method of Look passes it on at once.
type limitError string

func (e limitError) Error() string { return string(e) }

// inspectContent looks into a file. Its error is a limit; whatever else is wrong has been noted.
func (ins *Inspector) inspectContent(f *file) error {
	if ins.limitErr != nil {
		ins.reportLimit(f, "was not opened because "+ins.limitErr.Error())
		return ins.limitErr
	}
	if f.typ == nil || f.typ.inspect == nil {
		return nil
	}
	err := ins.inspectWithRecover(f)
	ins.release(f)
	return ins.reportError(f, err)
}

// reportError notes why a file could not be read. What it returns is a limit.
func (ins *Inspector) reportError(f *file, err error) error {
	var limitErr limitError
	var unreadable unreadableError
	var fileLimit fileLimitError
	switch {
	case err == nil:
	case errors.As(err, &limitErr):
		if ins.limitErr == nil {
			ins.limitErr = limitErr
			ins.reportLimit(f, "cannot be inspected: "+limitErr.Error())
		}
		return limitErr
	case errors.As(err, &fileLimit):
		ins.reportLimit(f, "cannot be inspected: "+fileLimit.Error())
	case errors.Is(err, errEncrypted):
		ins.report(f, Encrypted, "is encrypted")
	case errors.As(err, &unreadable):
		ins.report(f, Unreadable, "cannot be inspected: "+unreadable.Error())
	case f.typ != nil:
		ins.report(f, Unreadable, "cannot be inspected: this "+f.typ.name+" is damaged")
	default:
		ins.report(f, Unreadable, "cannot be read: it is damaged")
	}
	return nil
}

// inspectWithRecover bears what libraries do with files that nobody has tried on them.
func (ins *Inspector) inspectWithRecover(f *file) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	return f.typ.inspect(ins, f)
}

// inspectNested looks at a file that lies in f, and into it. size is what f says of its length; below 0:
// nothing. Its error is a limit, and is passed on at once.
func (ins *Inspector) inspectNested(f *file, name string, size int64, r io.Reader) error {
	var a Attachment
	if name != "" {
		a.Names = []string{name}
	}
	return ins.inspectNestedAttachment(f, a, size, r)
}

// inspectNestedAttachment is inner for a file of which f says more than a name.
func (ins *Inspector) inspectNestedAttachment(f *file, a Attachment, size int64, r io.Reader) error {
	if ins.limitErr != nil {
		return ins.limitErr
	}
	child := &file{names: a.Names, mime: a.Type, parent: f, depth: f.depth + 1, size: size}
	if ins.files++; ins.files > ins.limits.Files {
		return limitError(fmt.Sprintf("the message has more than %d files", ins.limits.Files))
	}
	child.r = r
	if _, ok := r.(*memReader); !ok {
		child.r = &meteredReader{ins, r}
	}
	if err := child.readHead(); err != nil {
		ins.classify(child)
		return ins.reportError(child, err)
	}
	child.typ = detectType(child)
	ins.classify(child)
	if child.depth > ins.limits.Depth && child.typ != nil && child.typ.inspect != nil {
		return limitError(fmt.Sprintf("files are nested more than %d levels deep", ins.limits.Depth))
	}
	return ins.inspectContent(child)
}

// memReader is content that somebody holds already, so that whoever needs all of it need not copy it.
type memReader struct {
	meteredReader
	content []byte
}

func (ins *Inspector) newMemReader(content []byte) *memReader {
	return &memReader{meteredReader{ins, bytes.NewReader(content)}, content}
}

const errTruncated = unreadableError("it is truncated")

// meteredReader reads what is unpacked, up to the limits.
type meteredReader struct {
	ins *Inspector
	r   io.Reader
}

func (m *meteredReader) Read(b []byte) (int, error) {
	if err := m.ins.checkLimits(); err != nil {
		return 0, err
	}
	n, err := m.r.Read(b)
	m.ins.bytes += int64(n)
	if err == io.ErrUnexpectedEOF {
		err = errTruncated // else peek takes it for the end of a short file
	}
	return n, err
}

// checkLimits says whether the look may go on. What takes long without reading asks it now and then.
func (ins *Inspector) checkLimits() error {
	switch {
	case ins.bytes > ins.limits.Bytes:
		return ins.sizeLimitError()
	case ins.limits.CPUTime != nil && ins.limits.CPUTime() > ins.limits.Time:
		return limitError(fmt.Sprintf("inspection takes more than %s", ins.limits.Time.Round(time.Second/10)))
	}
	return nil
}

// maxPrealloc is what is made ready for a file of which others say that it is that long.
const maxPrealloc = 4 << 20

// readAll holds the whole content in memory until the file is left. Who opens a file takes this, or
// reads f.r once. An attachment itself leaves the room to what lies in it: its sender has sent each
// byte, and a presentation in a ZIP file is as large as that.
func (ins *Inspector) readAll(f *file) ([]byte, error) {
	if m, ok := f.r.(*memReader); ok {
		ins.bytes += int64(len(m.content))
		return m.content, ins.checkLimits()
	}
	capacity := max(f.size, headSize) + 1
	if f.parent != nil { // a stranger says so
		capacity = min(capacity, maxPrealloc)
	}
	out := make([]byte, 0, capacity)
	for {
		if len(out) == cap(out) {
			out = slices.Grow(out, len(out))
		}
		n, err := f.r.Read(out[len(out):cap(out)])
		out = out[:len(out)+n]
		f.buffered += int64(n)
		if f.parent != nil {
			ins.buffered += int64(n)
		}
		if max(ins.buffered, f.buffered) > ins.limits.Memory {
			return nil, limitError(fmt.Sprintf("inspection requires more than %d MiB of memory", ins.limits.Memory>>20))
		}
		if err == io.EOF {
			return out, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

// release gives back the room that all has taken.
func (ins *Inspector) release(f *file) {
	if f.parent != nil {
		ins.buffered -= f.buffered
	}
}

// discard reads what is left of a stream. Who unpacks what stands before something else, or may be
// without end, does it with this, for what libraries skip counts towards no limit.
func (ins *Inspector) discard(r io.Reader) error {
	_, err := io.Copy(io.Discard, &meteredReader{ins, r})
	return err
}
