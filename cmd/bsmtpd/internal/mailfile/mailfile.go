// Package mailfile reads and writes mailboxes in the Maildir and mbox formats, including the UIDs, UIDLs, keywords
// and subscriptions that Dovecot stores in them.
//
// A [Source] reads a mailbox that another server may still be using, and never changes it. A [Writer] creates a new
// one. Neither follows a symbolic link out of its directory, because the files belong to a user and the reader is
// often root.
package mailfile

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"bsmtpd/spool/folders"
)

// Source is a Maildir or a set of mbox files.
type Source interface {
	// Scan lists the folders and messages. It reads every message that it has not seen before, and calls progress
	// for each.
	Scan(ctx context.Context, progress func()) (*Listing, error)
	Close() error
}

// Limits on the memory of a scan.
const (
	maxFolderMessages  = 1_000_000
	maxLineBytes       = 4096 // a line of a control file
	maxSimilarWarnings = 10   // further warnings of one kind are only counted
)

var errTooManyMessages = fmt.Errorf("the folder exceeds the limit of %d messages; split it on the old server", maxFolderMessages)

// scanProgress holds the arguments of Source.Scan.
type scanProgress struct {
	ctx       context.Context
	onMessage func()
}

// Options control how a Source derives UIDLs.
type Options struct {
	UIDLFormat UIDLFormat
	ReuseXUIDL bool // prefer a message's X-UIDL header, like Dovecot's pop3_reuse_xuidl
	GuessXUIDL bool // ReuseXUIDL is only a default, so warn if it decides a UIDL
}

// Listing is the content of a Source at one time.
type Listing struct {
	Path    string    // absolute
	GUID    string    // Dovecot's GUID of the inbox, if known
	Folders []*Folder // INBOX first

	Problems []string // each describes mail that cannot be read
	Warnings []string // each describes something that is changed or ignored without losing mail

	similar map[string]*warningCount // by format string
}

type warningCount struct {
	n       int
	summary int // the index in Listing.Warnings of the one that counts the omitted warnings
}

// Folder is a folder of a Source or a Writer.
type Folder struct {
	Name                 string // with "/" between its levels
	UIDValidity, UIDNext uint32 // 0 if unknown
	Subscribed           bool
	Messages             []*Message // by UID; those without a UID come last
}

// Message describes a message of a Source or a Writer.
type Message struct {
	UID   uint32 // 0 if it has none
	UIDL  string // empty if it has none
	Date  time.Time
	Flags folders.FlagSet

	// A Source also sets these fields.
	Name     string // the unique part of its Maildir file name, or its From_ line
	Location string // for error messages

	// StartsRun reports that the From_ line of this message has the form of RFC 4155, or is the first, and that of the
	// next message does not. Earlier releases imported such a run of messages as one.
	StartsRun bool

	content
	open    func() (*messageReader, error)
	changed bool // Verify has failed
}

// content describes the data that Message.Open returns.
type content struct {
	Size   int64
	SHA256 [sha256.Size]byte
	xuidl  string
}

// The errors of Message.Verify that mean that the Source has changed since it was scanned.
var (
	ErrGone    = errors.New("the message has been moved or deleted")
	ErrChanged = errors.New("the file has been rewritten")
)

// Open returns the message as bsmtpd serves it: with CRLF line endings, and with 0x80 in place of NUL. If the Source
// has changed, the data may not match m.SHA256.
func (m *Message) Open() (io.ReadCloser, error) {
	r, err := m.open()
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Verify reads the message, and returns an error unless it is still as it was scanned.
func (m *Message) Verify() error {
	var now content
	r, err := m.open()
	if err == nil {
		now, err = r.describe()
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = ErrGone
	case err == nil && now.SHA256 != m.SHA256:
		err = ErrChanged
	}
	m.changed = err != nil
	return withoutPath(err)
}

// dropMoved removes the first occurrence of a message that was listed twice because it was moved during the scan.
func (l *Listing) dropMoved(ctx context.Context) {
	lastFolder := map[[sha256.Size]byte]*Folder{}
	for _, f := range l.Folders {
		for _, m := range f.Messages {
			lastFolder[m.SHA256] = f
		}
	}
	for _, f := range l.Folders {
		f.Messages = slices.DeleteFunc(f.Messages, func(m *Message) bool {
			if lastFolder[m.SHA256] == f || ctx.Err() != nil {
				return false
			}
			err := m.Verify()
			return err == ErrGone || err == ErrChanged
		})
	}
}

func (l *Listing) problemf(format string, args ...any) {
	l.Problems = append(l.Problems, fmt.Sprintf(format, args...))
}

func (l *Listing) warnf(format string, args ...any) {
	if l.similar == nil {
		l.similar = map[string]*warningCount{}
	}
	if l.similar[format] == nil {
		l.similar[format] = &warningCount{}
	}
	count, text := l.similar[format], fmt.Sprintf(format, args...)
	if count.n++; count.n <= maxSimilarWarnings {
		count.summary, l.Warnings = len(l.Warnings), append(l.Warnings, text)
	} else {
		l.Warnings[count.summary] = fmt.Sprintf("%s (and %d more like this)", text, count.n-maxSimilarWarnings)
	}
}

// addKeyword adds a keyword to m, or warns if bsmtpd cannot store it.
func (l *Listing) addKeyword(m *Message, keyword string) {
	switch {
	case m.Flags.HasKeyword(keyword):
	case !folders.IsKeyword(keyword):
		l.warnf("%s: dropped the keyword %.40q, which is not a valid IMAP keyword", m.Location, keyword)
	case len(m.Flags.Keywords) == folders.MaxKeywords:
		l.warnf("%s: dropped the keyword %q; a message is limited to %d keywords", m.Location, keyword, folders.MaxKeywords)
	default:
		m.Flags.Keywords = append(m.Flags.Keywords, strings.Clone(keyword))
	}
}

// readDir returns the entries of a directory, sorted by name, or errTooManyMessages.
func readDir(root *os.Root, name string) (entries []dirEntry, err error) {
	sub, err := root.OpenRoot(name) // unlike Open, it does not block on a named pipe
	if err != nil {
		return nil, err
	}
	defer sub.Close()
	dir, err := sub.Open(".")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	for err == nil {
		var batch []fs.DirEntry
		batch, err = dir.ReadDir(1024)
		for _, e := range batch {
			entries = append(entries, dirEntry{name: e.Name(), kind: e.Type()})
		}
		if len(entries) > maxFolderMessages {
			return nil, errTooManyMessages
		}
	}
	if err == io.EOF {
		err = nil
	}
	slices.SortFunc(entries, func(a, b dirEntry) int { return strings.Compare(a.name, b.name) })
	return entries, err
}

// dirEntry is the part of an fs.DirEntry that a scan needs.
type dirEntry struct {
	name string
	kind fs.FileMode
}

// openRegular opens a regular file for reading. It does not block on a named pipe.
func openRegular(root *os.Root, name string) (*os.File, fs.FileInfo, error) {
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = errors.New("not a regular file")
	}
	if err != nil {
		f.Close()
		return nil, nil, err
	}
	return f, info, nil
}

// withoutPath returns the cause of a file system error, for a message that already names the file.
func withoutPath(err error) error {
	if pathErr := (*fs.PathError)(nil); errors.As(err, &pathErr) {
		return pathErr.Err
	}
	return err
}

// skipLink reports a symbolic link to a folder. A link within the mailbox is an alias of a folder that is read
// anyway.
func (l *Listing) skipLink(root *os.Root, name string) {
	if _, err := root.Stat(name); err == nil || errors.Is(err, fs.ErrNotExist) {
		l.warnf("%s: skipped a symbolic link", filepath.Join(root.Name(), name))
	} else {
		l.problemf("%s: the symbolic link is absolute or leads out of the mailbox; import its target separately, with --merge and --folder", filepath.Join(root.Name(), name))
	}
}
