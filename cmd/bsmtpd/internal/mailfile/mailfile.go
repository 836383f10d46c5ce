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
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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

// scanProgress holds the arguments of Source.Scan.
type scanProgress struct {
	ctx       context.Context
	onMessage func()
}

// Options control how a Source derives UIDLs.
type Options struct {
	UIDLFormat UIDLFormat
	ReuseXUIDL bool // prefer a message's X-UIDL header, like Dovecot's pop3_reuse_xuidl
}

// Listing is the content of a Source at one time.
type Listing struct {
	Path    string    // absolute
	GUID    string    // Dovecot's GUID of the inbox, if known
	Folders []*Folder // INBOX first

	Problems []string // each describes mail that cannot be read
	Warnings []string // each describes something that is changed or ignored without losing mail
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
	content
	load func() ([]byte, error)
}

// content describes the data that Message.Read returns.
type content struct {
	Size   int64
	SHA256 [sha256.Size]byte
	xuidl  string
}

// The errors of Message.Read that mean that the Source has changed since it was scanned.
var (
	ErrGone    = errors.New("the message has been moved or deleted")
	ErrChanged = errors.New("the file has been rewritten")
)

// Read returns the message as bsmtpd serves it: with CRLF line endings, and with 0x80 in place of NUL.
func (m *Message) Read() ([]byte, error) {
	data, err := m.load()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrGone
	}
	if err == nil && sha256.Sum256(data) != m.SHA256 {
		return nil, ErrChanged
	}
	return data, err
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
			_, err := m.Read()
			return err == ErrGone || err == ErrChanged
		})
	}
}

func (l *Listing) problemf(format string, args ...any) {
	l.Problems = append(l.Problems, fmt.Sprintf(format, args...))
}

func (l *Listing) warnf(format string, args ...any) {
	l.Warnings = append(l.Warnings, fmt.Sprintf(format, args...))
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
		m.Flags.Keywords = append(m.Flags.Keywords, keyword)
	}
}

// setUIDL sets the UIDL of an inbox message as Dovecot does. saved is the one from dovecot-uidlist, if any.
func (l *Listing) setUIDL(f *Folder, m *Message, opts Options, saved, guid string) {
	switch {
	case f.Name != folders.InboxName: // POP3 serves only the inbox
		return
	case saved != "":
		m.UIDL = saved
	case opts.ReuseXUIDL && m.xuidl != "":
		m.UIDL = m.xuidl
	default:
		m.UIDL = opts.UIDLFormat.expand(f.UIDValidity, m, guid)
	}
	if m.UIDL != "" && !folders.IsUIDL(m.UIDL) {
		l.warnf("%s: the UIDL %.80q is invalid, so POP3 clients will download this message again", m.Location, m.UIDL)
		m.UIDL = ""
	}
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
