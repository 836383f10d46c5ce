package mailfile

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	netmail "net/mail"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/mail/mbox"
	"bsmtpd/spool/folders"
)

// File name suffixes that are not part of a folder name.
const (
	mboxSuffix     = ".mbox" // a file that has the same name as the directory of its subfolders
	childrenSuffix = ".sbd"  // Thunderbird's directory of subfolders
	summarySuffix  = ".msf"  // Thunderbird's index
	lockSuffix     = ".lock"
)

func mboxSuffixes() []string { return []string{mboxSuffix, childrenSuffix, summarySuffix, lockSuffix} }

// internalSubject is the subject of the pseudo message that holds the UID counters of an empty folder.
const internalSubject = "DON'T DELETE THIS MESSAGE -- FOLDER INTERNAL DATA"

// A file that is locked or changes during a scan may end in half a message, so the scan is repeated.
const (
	maxMboxScans   = 5
	mboxRetryDelay = 200 * time.Millisecond
)

var errMboxBusy = errors.New("the file is locked or keeps changing; stop delivery to it, or remove a stale " + lockSuffix + " file")

// mboxSet is a Source that consists of an inbox file, a directory of folder files, or both.
type mboxSet struct {
	inboxDir  *os.Root // nil if there is no separate inbox
	inboxName string
	dir       *os.Root // nil if there is no directory
	opts      Options
}

// OpenMbox opens a user's mbox files. paths names at most one file, which is the inbox, and one directory of
// folders.
func OpenMbox(paths []string, opts Options) (Source, error) {
	if opts.UIDLFormat.needsFileName() {
		return nil, errors.New("the UIDL format uses %f or %g, which need a Maildir")
	}
	s := &mboxSet{opts: opts}
	for _, p := range paths {
		if err := s.add(p); err != nil {
			s.Close()
			return nil, fmt.Errorf("cannot open %s: %w", p, withoutPath(err))
		}
	}
	return s, nil
}

func (s *mboxSet) add(p string) error {
	root, name, err := openExisting(p)
	switch {
	case err != nil:
	case name == "." && s.dir == nil:
		s.dir = root
		if cur, _ := root.Stat("cur"); cur != nil && cur.IsDir() {
			err = errors.New("this is a Maildir; use --maildir")
		}
	case name != "." && s.inboxDir == nil:
		s.inboxDir, s.inboxName = root, name
	default:
		root.Close()
		err = errors.New("a mailbox has one inbox file and one directory of folders; import others separately, with --merge and --folder")
	}
	return err
}

func (s *mboxSet) Close() (err error) {
	for _, root := range []*os.Root{s.inboxDir, s.dir} {
		if root != nil {
			err = errors.Join(err, root.Close())
		}
	}
	return err
}

func (s *mboxSet) Scan(ctx context.Context, onMessage func()) (*Listing, error) {
	progress := scanProgress{ctx, onMessage}
	l := &Listing{}
	if s.inboxDir != nil {
		l.Path = filepath.Join(s.inboxDir.Name(), s.inboxName)
		if err := s.scanFile(l, s.inboxDir, s.inboxName, folders.InboxName, progress); err != nil {
			return nil, fmt.Errorf("%s: %w", l.Path, err)
		}
	}
	if s.dir != nil {
		s.scanDir(l, ".", nil, progress)
		if l.Path = cmp.Or(l.Path, s.dir.Name()); len(l.Folders) == 0 && len(l.Problems) == 0 {
			return nil, fmt.Errorf("%s contains no mbox files", l.Path)
		}
		l.subscribe(s.dir, "."+subscriptionsFile, "/", l.Folders)
	}
	if i := slices.IndexFunc(l.Folders, func(f *Folder) bool { return f.Name == folders.InboxName }); i > 0 {
		inbox := l.Folders[i]
		l.Folders = slices.Insert(slices.Delete(l.Folders, i, i+1), 0, inbox)
	}
	l.dropMoved(ctx)
	return l, ctx.Err()
}

// scanDir scans the files in and below dir, whose name has the given levels.
func (s *mboxSet) scanDir(l *Listing, dir string, levels []string, progress scanProgress) {
	entries, err := readDir(s.dir, dir)
	if err != nil {
		l.problemf("%s: %v", filepath.Join(s.dir.Name(), dir), withoutPath(err))
	}
	for _, e := range entries {
		name := path.Join(dir, e.name)
		location := filepath.Join(s.dir.Name(), name)
		switch {
		case location == l.Path: // the inbox
		case e.name == ".imap" || e.name == "."+subscriptionsFile || path.Ext(name) == summarySuffix:
		case e.kind&fs.ModeSymlink != 0:
			l.skipLink(s.dir, name)
		case e.kind.IsDir():
			s.scanDir(l, name, append(slices.Clip(levels), strings.TrimSuffix(e.name, childrenSuffix)), progress)
		case path.Ext(name) == lockSuffix && !s.startsWithFrom(name):
		default:
			folder := decodeLevels(append(slices.Clip(levels), strings.TrimSuffix(e.name, mboxSuffix)))
			if err := s.scanFile(l, s.dir, name, folder, progress); errors.Is(err, mbox.ErrNotMbox) {
				l.warnf("%s: skipped: %v", location, err)
			} else if err != nil {
				l.problemf("%s: %v", location, err)
			}
		}
	}
}

// startsWithFrom distinguishes a folder whose name ends in lockSuffix from a lock file.
func (s *mboxSet) startsWithFrom(name string) bool {
	file, _, err := openUnlinked(s.dir, name)
	if err != nil {
		return false
	}
	defer file.Close()
	head := make([]byte, len("From "))
	n, _ := file.ReadAt(head, 0)
	return string(head[:n]) == "From "
}

// scanFile adds the folder in an mbox file to l.
func (s *mboxSet) scanFile(l *Listing, root *os.Root, name, folder string, progress scanProgress) error {
	for range maxMboxScans {
		var part Listing
		f := &Folder{Name: folder, Subscribed: true}
		err := s.tryScanFile(&part, f, root, name, progress)
		if err == nil {
			l.Folders, l.Problems, l.Warnings = append(l.Folders, f), append(l.Problems, part.Problems...), append(l.Warnings, part.Warnings...)
			l.warnMissingUIDs(f, filepath.Join(root.Name(), name))
			l.setUIDLs(f, s.opts, nil)
		}
		if err != errMboxBusy {
			return withoutPath(err)
		}
		time.Sleep(mboxRetryDelay)
	}
	return errMboxBusy
}

// warnMissingUIDs reports the messages of an mbox file that have no UID. They are the last ones.
func (l *Listing) warnMissingUIDs(f *Folder, location string) {
	switch i := slices.IndexFunc(f.Messages, func(m *Message) bool { return m.UID == 0 }); {
	case i < 0:
	case f.UIDValidity == 0:
		l.warnf("%s: the file has no X-IMAPbase header, so UIDs and the UIDLs derived from them cannot be kept, and clients will download all messages again; if Dovecot serves it, %s",
			location, assignUIDsAdvice)
	default:
		l.warnf("%s: X-UID is missing or invalid, so clients that have this or a later message will download it again; %s", f.Messages[i].Location, assignUIDsAdvice)
	}
}

func (s *mboxSet) tryScanFile(l *Listing, f *Folder, root *os.Root, name string, progress scanProgress) error {
	file, before, err := openUnlinked(root, name)
	if err != nil {
		return err
	}
	defer file.Close()
	head := make([]byte, magicBytes)
	if n, _ := file.ReadAt(head, 0); compression(head[:n]) != "" {
		return fmt.Errorf("the file is in %s format; decompress a copy of it first", compression(head[:n]))
	}
	if lock, err := root.Lstat(name + lockSuffix); err == nil && lock.Size() < maxLineBytes {
		return errMboxBusy
	}
	location := func(i int) string { return fmt.Sprintf("%s, message %d", filepath.Join(root.Name(), name), i+1) }
	spans, err := splitMbox(io.NewSectionReader(file, 0, before.Size()), func(i int, line []byte, split bool) {
		if split {
			l.warnf("%s: the line %.80q is taken for the start of the message, but may be text; if so, prefix it with \">\" before the first import", location(i), line)
		} else {
			l.warnf("%s: the line %.80q is taken for text; if it starts a message, replace it with \"From - Thu Jan  1 00:00:00 2026\" before the first import", location(i), line)
		}
	})
	for i := 0; err == nil && i < len(spans) && progress.ctx.Err() == nil; i++ {
		span := spans[i]
		m := &Message{Location: location(i), Date: before.ModTime(), StartsRun: span.Standard && i+1 < len(spans) && !spans[i+1].Standard}
		m.Name, m.open = span.FromLine(file), func() (*messageReader, error) { return openMboxMessage(root, name, span) }
		l.scanMboxMessage(f, m, i == 0)
		progress.onMessage()
	}
	if after, serr := root.Stat(name); serr != nil || after.Size() != before.Size() || !after.ModTime().Equal(before.ModTime()) {
		return errMboxBusy
	}
	return err
}

// splitMbox is like mbox.Split, but returns all messages, up to the limit of a folder.
func splitMbox(file io.ReaderAt, ambiguous func(message int, line []byte, split bool)) (spans []mbox.Span, err error) {
	for span, err := range mbox.Split(file, ambiguous) {
		if err != nil {
			return nil, err
		}
		if len(spans) == maxFolderMessages {
			return nil, errTooManyMessages
		}
		spans = append(spans, span)
	}
	return spans, nil
}

func openMboxMessage(root *os.Root, name string, span mbox.Span) (*messageReader, error) {
	if span.End-span.Start > folders.MaxImportBytes {
		return nil, errTooLarge
	}
	file, _, err := openUnlinked(root, name)
	if err != nil {
		return nil, err
	}
	return &messageReader{span.Open(file, folders.MaxImportBytes), file}, nil
}

// scanMboxMessage completes m and adds it to f, unless it is empty, unreadable or the pseudo message.
func (l *Listing) scanMboxMessage(f *Folder, m *Message, first bool) {
	r, err := m.open()
	if err == nil {
		m.content, err = r.describe()
	}
	if err != nil {
		l.problemf("%s: %v", m.Location, withoutPath(err))
		return
	}
	if base := strings.Fields(cmp.Or(r.Field("x-imapbase"), r.Field("x-imap"))); first && len(base) >= 2 && parseUint32(base[0]) != 0 {
		f.UIDValidity, f.UIDNext = parseUint32(base[0]), min(parseUint32(base[1]), uint32(folders.MaxUID)-1)+1
	}
	if r.Field("x-imap") != "" && first && strings.HasPrefix(r.Field("subject"), internalSubject) {
		return
	}
	if m.Size == 0 {
		l.warnf("%s: skipped an empty message", m.Location)
		return
	}
	if date, ok := mbox.FromLineDate(m.Name); ok {
		m.Date = date
	} else if date, err := netmail.ParseDate(r.Field("date")); err == nil {
		m.Date = date
	}
	// A sender can forge X-UID. Like Dovecot, accept only a UID that continues the sequence, and has been assigned or
	// is the next.
	uid, n := parseUint32(r.Field("x-uid")), len(f.Messages)
	if uid > 0 && uid <= f.UIDNext && uid < uint32(folders.MaxUID) && (n == 0 || f.Messages[n-1].UID != 0 && uid > f.Messages[n-1].UID) {
		m.UID, f.UIDNext = uid, max(f.UIDNext, uid+1)
	}
	if keywords := r.Fields["x-keywords"]; len(keywords) == mbox.MaxLineBytes {
		r.Fields["x-keywords"] = keywords[:bytes.LastIndexAny(keywords, " ,")+1]
		l.warnf("%s: keywords after the first %d bytes of X-Keywords are not imported", m.Location, mbox.MaxLineBytes)
	}
	l.setMboxFlags(m, r.Field)
	f.Messages = append(f.Messages, m)
}

// statusFlags holds the letters of the system flags, in the order of the bits of folders.Flags. The first is in
// the Status header, and the others are in X-Status.
const statusFlags = "RAFDT"

func (l *Listing) setMboxFlags(m *Message, field func(name string) string) {
	for i, header := range []string{"status", "x-status", "x-status", "x-status", "x-status"} {
		if strings.IndexByte(field(header), statusFlags[i]) >= 0 {
			m.Flags.Flags |= 1 << i
		}
	}
	if bits, err := strconv.ParseUint(field("x-mozilla-status"), 16, 16); err == nil {
		m.Flags.Flags |= folders.Flags(bits) & (folders.Seen | folders.Answered | folders.Flagged | folders.Deleted) // the same bits
	}
	for keyword := range strings.FieldsSeq(strings.ReplaceAll(field("x-keywords"), ",", " ") + " " + field("x-mozilla-keys")) {
		l.addKeyword(m, keyword)
	}
}
