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
	names []string // under which it may be saved, the likeliest first
	mime  string   // media type, of an attachment
	in    *file    // nil: the message
	depth int
	kind  *kind
	head  []byte
	size  int64 // what others say; never trusted
	r     io.Reader
	held  int64
}

// headSize is how much of a file says what it is.
const headSize = 4 << 10

// peek reads the beginning of a file. Afterwards f.r gives all of it, with the error that ended it.
func (f *file) peek() (err error) {
	if m, is := f.r.(*memory); is {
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
	for ; f != nil; f = f.in {
		name := shownName(f.name())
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
	for f = f.in; f != nil; f = f.in {
		if f.kind != nil && f.kind.document {
			return true
		}
	}
	return false
}

// What those who open files say of them. Any other error means that the file is damaged.
var errEncrypted = errors.New("it is encrypted")

// closed is why nobody can look into a file that is neither encrypted nor damaged.
type closed string

func (c closed) Error() string { return string(c) }

// exceeded is a closed whose cause is a limit on one file. Other files are still inspected.
type exceeded string

func (e exceeded) Error() string { return string(e) }
func (e exceeded) Unwrap() error { return closed(e) }

// readAtMost reads all of r. If there are more than most bytes, it returns the first ones and an exceeded.
func readAtMost(r io.Reader, most int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, most+1))
	if int64(len(text)) > most {
		return text[:most], exceeded("part of it is too large")
	}
	return text, err
}

// limit is a limit of the whole look. Whoever gets it from a method of Look passes it on at once.
type limit string

func (l limit) Error() string { return string(l) }

// open looks into a file. Its error is a limit; whatever else is wrong has been noted.
func (l *Look) open(f *file) error {
	if l.over != nil {
		l.findsLimit(f, "was not opened because "+l.over.Error())
		return l.over
	}
	if f.kind == nil || f.kind.open == nil {
		return nil
	}
	err := l.tryOpen(f)
	l.leave(f)
	return l.fails(f, err)
}

// fails notes why a file could not be read. What it returns is a limit.
func (l *Look) fails(f *file, err error) error {
	var over limit
	var why closed
	var beyond exceeded
	switch {
	case err == nil:
	case errors.As(err, &over):
		if l.over == nil {
			l.over = over
			l.findsLimit(f, "cannot be inspected: "+over.Error())
		}
		return over
	case errors.As(err, &beyond):
		l.findsLimit(f, "cannot be inspected: "+beyond.Error())
	case errors.Is(err, errEncrypted):
		l.finds(f, Encrypted, "is encrypted")
	case errors.As(err, &why):
		l.finds(f, Closed, "cannot be inspected: "+why.Error())
	case f.kind != nil:
		l.finds(f, Closed, "cannot be inspected: this "+f.kind.name+" is damaged")
	default:
		l.finds(f, Closed, "cannot be read: it is damaged")
	}
	return nil
}

// tryOpen bears what libraries do with files that nobody has tried on them.
func (l *Look) tryOpen(f *file) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	return f.kind.open(l, f)
}

// inner looks at a file that lies in f, and into it. size is what f says of its length; below 0:
// nothing. Its error is a limit, and is passed on at once.
func (l *Look) inner(f *file, name string, size int64, r io.Reader) error {
	var a Attachment
	if name != "" {
		a.Names = []string{name}
	}
	return l.attached(f, a, size, r)
}

// attached is inner for a file of which f says more than a name.
func (l *Look) attached(f *file, a Attachment, size int64, r io.Reader) error {
	if l.over != nil {
		return l.over
	}
	in := &file{names: a.Names, mime: a.Type, in: f, depth: f.depth + 1, size: size}
	if l.files++; l.files > l.limits.Files {
		return limit(fmt.Sprintf("the message has more than %d files", l.limits.Files))
	}
	in.r = r
	if _, is := r.(*memory); !is {
		in.r = &counted{l, r}
	}
	if err := in.peek(); err != nil {
		l.judge(in)
		return l.fails(in, err)
	}
	in.kind = kindOf(in)
	l.judge(in)
	if in.depth > l.limits.Depth && in.kind != nil && in.kind.open != nil {
		return limit(fmt.Sprintf("files are nested more than %d levels deep", l.limits.Depth))
	}
	return l.open(in)
}

// memory is content that somebody holds already, so that whoever needs all of it need not copy it.
type memory struct {
	counted
	content []byte
}

func (l *Look) inMemory(content []byte) *memory {
	return &memory{counted{l, bytes.NewReader(content)}, content}
}

const errCut = closed("it is truncated")

// counted reads what is unpacked, up to the limits.
type counted struct {
	l *Look
	r io.Reader
}

func (c *counted) Read(b []byte) (int, error) {
	if err := c.l.room(); err != nil {
		return 0, err
	}
	n, err := c.r.Read(b)
	c.l.bytes += int64(n)
	if err == io.ErrUnexpectedEOF {
		err = errCut // else peek takes it for the end of a short file
	}
	return n, err
}

// room says whether the look may go on. What takes long without reading asks it now and then.
func (l *Look) room() error {
	switch {
	case l.bytes > l.limits.Bytes:
		return l.burst()
	case l.limits.Spent != nil && l.limits.Spent() > l.limits.Time:
		return limit(fmt.Sprintf("inspection takes more than %s", l.limits.Time.Round(time.Second/10)))
	}
	return nil
}

// firstRoom is what is made ready for a file of which others say that it is that long.
const firstRoom = 4 << 20

// all holds the whole content in memory until the file is left. Who opens a file takes this, or
// reads f.r once. An attachment itself leaves the room to what lies in it: its sender has sent each
// byte, and a presentation in a ZIP file is as large as that.
func (l *Look) all(f *file) ([]byte, error) {
	if m, is := f.r.(*memory); is {
		l.bytes += int64(len(m.content))
		return m.content, l.room()
	}
	room := max(f.size, headSize) + 1
	if f.in != nil { // a stranger says so
		room = min(room, firstRoom)
	}
	out := make([]byte, 0, room)
	for {
		if len(out) == cap(out) {
			out = slices.Grow(out, len(out))
		}
		n, err := f.r.Read(out[len(out):cap(out)])
		out = out[:len(out)+n]
		f.held += int64(n)
		if f.in != nil {
			l.held += int64(n)
		}
		if max(l.held, f.held) > l.limits.Held {
			return nil, limit(fmt.Sprintf("inspection requires more than %d MiB of memory", l.limits.Held>>20))
		}
		if err == io.EOF {
			return out, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

// leave gives back the room that all has taken.
func (l *Look) leave(f *file) {
	if f.in != nil {
		l.held -= f.held
	}
}

// skip reads what is left of a stream. Who unpacks what stands before something else, or may be
// without end, does it with this, for what libraries skip counts towards no limit.
func (l *Look) skip(r io.Reader) error {
	_, err := io.Copy(io.Discard, &counted{l, r})
	return err
}
