package attachment

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// file is a file under inspection: an attachment, or a file nested in one.
type file struct {
	names    []string // names under which it may be saved, most likely first
	mime     string   // declared media type; set only for attachments
	parent   *file    // enclosing file; nil for an attachment of the message itself
	depth    int
	typ      *fileType
	head     []byte
	size     int64 // declared size; untrusted
	r        io.Reader
	buffered int64
}

// headSize is the number of leading bytes used to detect the type of a file.
const headSize = 4 << 10

// readHead fills f.head. If it succeeds, f.r still yields the whole content from the start.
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

// name returns the most likely name of f, or "" if it has none.
func (f *file) name() string {
	if len(f.names) == 0 {
		return ""
	}
	return f.names[0]
}

// path returns the display names of the enclosing files, outermost first, followed by that of f.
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

// inDocument reports whether f is nested in a document at any depth.
func (f *file) inDocument() bool {
	for f = f.parent; f != nil; f = f.parent {
		if f.typ != nil && f.typ.document {
			return true
		}
	}
	return false
}

// errEncrypted is returned by a parser for a file that requires a password. Any error other than this one and the
// error types below means that the file is damaged.
var errEncrypted = errors.New("it is encrypted")

// unreadableError explains why a file that is neither encrypted nor damaged cannot be inspected.
type unreadableError string

func (e unreadableError) Error() string { return string(e) }

// fileLimitError is an unreadableError caused by a limit on one file. Other files are still inspected.
type fileLimitError string

func (e fileLimitError) Error() string { return string(e) }
func (e fileLimitError) Unwrap() error { return unreadableError(e) }

// readAtMost reads all of r. If there are more than limit bytes, it returns the first limit bytes and a
// fileLimitError.
func readAtMost(r io.Reader, limit int64) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, limit+1))
	if int64(len(data)) > limit {
		return data[:limit], fileLimitError("part of it is too large")
	}
	return data, err
}

// limitError reports that a limit on the whole message was exceeded. A caller that receives one from an Inspector
// method must return it immediately.
type limitError string

func (e limitError) Error() string { return string(e) }

// inspectContent runs the parser for the type of f. It returns nil or a limitError; other errors become findings.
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

// reportError turns an error from reading f into a finding. It returns the error if it is a limitError, and nil
// otherwise.
func (ins *Inspector) reportError(f *file, err error) error {
	var limitErr limitError
	var unreadable unreadableError
	var fileLimit fileLimitError
	switch {
	case err == nil, ins.isExpectedTruncation(err):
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

// inspectWithRecover runs the parser for f and converts a panic into an error, because libraries may panic on
// unexpected input.
func (ins *Inspector) inspectWithRecover(f *file) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	if err := ins.inspectHiddenImage(f); err != nil {
		return err
	}
	if f.isFileAndMessage() {
		return ins.inspectFileAndMessage(f)
	}
	return f.typ.inspect(ins, f)
}

// inspectAs inspects data, the content of f, with another parser, and reports that parser's errors. It returns nil or
// a limitError.
func (ins *Inspector) inspectAs(f *file, data []byte, inspect func(*Inspector, *file) error) error {
	view := *f
	view.r, view.buffered = ins.newMemReader(data), 0
	defer ins.release(&view)
	return ins.reportError(&view, inspect(ins, &view))
}

// inspectNested classifies and inspects a file contained in f. size is its declared size, or negative if unknown.
// The error is nil or a limitError, which the caller must return immediately.
func (ins *Inspector) inspectNested(f *file, name string, size int64, r io.Reader) error {
	var a Attachment
	if name != "" {
		a.Names = []string{name}
	}
	return ins.inspectNestedAttachment(f, a, size, r)
}

// inspectNestedAttachment is like inspectNested, for a file that may have several names and a media type.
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

// memReader reads content that is already in memory. It lets readAll return the content without copying it.
type memReader struct {
	meteredReader
	content []byte
}

func (ins *Inspector) newMemReader(content []byte) *memReader {
	return &memReader{meteredReader{ins, bytes.NewReader(content)}, content}
}

const errTruncated = unreadableError("it is truncated")

// meteredReader counts decompressed bytes toward Limits.Bytes, and checks the limits before each read.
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
		err = errTruncated // otherwise readHead and peek would mistake it for the end of a short file
	}
	if m.ins.isExpectedTruncation(err) {
		err = io.EOF // inspect what there is
	}
	return n, err
}

// checkLimits returns a limitError if the size or time limit is exceeded. Long-running code that does not read from
// a meteredReader must call it periodically.
func (ins *Inspector) checkLimits() error {
	switch {
	case ins.bytes > ins.limits.Bytes:
		return ins.sizeLimitError()
	case ins.limits.CPUTime != nil && ins.limits.CPUTime() > ins.limits.Time:
		return limitError(fmt.Sprintf("inspection takes more than %s", ins.limits.Time.Round(time.Second/10)))
	}
	return nil
}

// maxPrealloc limits the buffer that is preallocated from the declared size of a nested file.
const maxPrealloc = 4 << 20

// readAll returns the whole content of f, which counts toward Limits.Memory until release is called. A parser
// either calls readAll or reads f.r once.
//
// A top-level attachment is checked against the limit separately, which leaves the whole budget to its nested
// files. The sender had to transmit every byte of it, and a nested file, such as a zipped presentation, can be just
// as large.
func (ins *Inspector) readAll(f *file) ([]byte, error) {
	if m, ok := f.r.(*memReader); ok {
		ins.bytes += int64(len(m.content))
		return m.content, ins.checkLimits()
	}
	capacity := max(f.size, headSize) + 1
	if f.parent != nil { // the size of a nested file is untrusted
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

// release returns the memory that readAll charged for f to the budget.
func (ins *Inspector) release(f *file) {
	if f.parent != nil {
		ins.buffered -= f.buffered
	}
}

// discard reads r to its end and counts the bytes toward the limits. Use it to skip decompressed data that precedes
// another member or may be endless. Data that a library skips internally is not counted.
func (ins *Inspector) discard(r io.Reader) error {
	_, err := io.Copy(io.Discard, &meteredReader{ins, r})
	return err
}
