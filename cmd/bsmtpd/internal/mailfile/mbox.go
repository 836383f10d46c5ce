package mailfile

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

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
	entries, err := fs.ReadDir(s.dir.FS(), dir)
	if err != nil {
		l.problemf("%s: %v", filepath.Join(s.dir.Name(), dir), withoutPath(err))
	}
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		location := filepath.Join(s.dir.Name(), name)
		switch {
		case location == l.Path: // the inbox
		case e.Name() == ".imap" || e.Name() == "."+subscriptionsFile || path.Ext(name) == summarySuffix:
		case e.Type()&fs.ModeSymlink != 0:
			l.skipLink(s.dir, name)
		case e.IsDir():
			s.scanDir(l, name, append(slices.Clip(levels), strings.TrimSuffix(e.Name(), childrenSuffix)), progress)
		case path.Ext(name) == lockSuffix && !s.startsWithFrom(name):
		default:
			folder := decodeLevels(append(slices.Clip(levels), strings.TrimSuffix(e.Name(), mboxSuffix)))
			if err := s.scanFile(l, s.dir, name, folder, progress); errors.Is(err, errNotMbox) {
				l.warnf("%s: skipped: %v", location, err)
			} else if err != nil {
				l.problemf("%s: %v", location, err)
			}
		}
	}
}

// startsWithFrom distinguishes a folder whose name ends in lockSuffix from a lock file.
func (s *mboxSet) startsWithFrom(name string) bool {
	head, _ := readRange(s.dir, name, 0, int64(len("From ")))
	return string(head) == "From "
}

// scanFile adds the folder in an mbox file to l.
func (s *mboxSet) scanFile(l *Listing, root *os.Root, name, folder string, progress scanProgress) error {
	for range maxMboxScans {
		var part Listing
		f := &Folder{Name: folder, Subscribed: true}
		err := s.tryScanFile(&part, f, root, name, progress)
		if err == nil {
			l.Folders, l.Problems, l.Warnings = append(l.Folders, f), append(l.Problems, part.Problems...), append(l.Warnings, part.Warnings...)
		}
		if err != errMboxBusy {
			return withoutPath(err)
		}
		time.Sleep(mboxRetryDelay)
	}
	return errMboxBusy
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
	if lock, err := root.Lstat(name + lockSuffix); err == nil && lock.Size() < lineBufferBytes {
		return errMboxBusy
	}
	spans, err := splitMbox(file, before.Size())
	for i := 0; err == nil && i < len(spans) && progress.ctx.Err() == nil; i++ {
		m := &Message{Location: fmt.Sprintf("%s, message %d", filepath.Join(root.Name(), name), i+1), Date: before.ModTime()}
		s.scanMessage(l, f, m, i == 0, spans[i], func() ([]byte, error) { return readRange(root, name, spans[i].start, spans[i].end) })
		progress.onMessage()
	}
	if after, serr := root.Stat(name); serr != nil || after.Size() != before.Size() || !after.ModTime().Equal(before.ModTime()) {
		return errMboxBusy
	}
	return err
}

// readRange returns the bytes of a file from start to end, or fewer if the file is shorter.
func readRange(root *os.Root, name string, start, end int64) ([]byte, error) {
	if end-start > folders.MaxImportBytes {
		return nil, errTooLarge
	}
	file, _, err := openUnlinked(root, name)
	if err != nil {
		return nil, withoutPath(err)
	}
	defer file.Close()
	raw := make([]byte, end-start)
	n, err := file.ReadAt(raw, start)
	if err == io.EOF {
		err = nil
	}
	return raw[:n], withoutPath(err)
}

// scanMessage completes m and adds it to f, unless it is empty, unreadable or the pseudo message.
func (s *mboxSet) scanMessage(l *Listing, f *Folder, m *Message, first bool, span mboxSpan, readRaw func() ([]byte, error)) {
	decode := func() ([]byte, map[string]string, error) {
		raw, err := readRaw()
		if err != nil {
			return nil, nil, err
		}
		return decodeMboxMessage(raw)
	}
	data, state, err := decode()
	if err != nil {
		l.problemf("%s: %v", m.Location, err)
		return
	}
	if base := strings.Fields(cmp.Or(state["x-imapbase"], state["x-imap"])); first && len(base) >= 2 && parseUint32(base[0]) != 0 {
		f.UIDValidity, f.UIDNext = parseUint32(base[0]), min(parseUint32(base[1]), uint32(folders.MaxUID)-1)+1
	}
	if state["x-imap"] != "" && first && bytes.Contains(data, []byte("Subject: "+internalSubject)) {
		return
	}
	if len(data) == 0 {
		l.warnf("%s: skipped an empty message", m.Location)
		return
	}
	m.Name, m.content = span.fromLine, describe(data)
	m.xuidl, m.load = state["x-uidl"], func() ([]byte, error) {
		data, _, err := decode()
		return data, err
	}
	if date, ok := fromLineDate(span.fromLine); ok {
		m.Date = date
	}
	// A sender can forge X-UID. Like Dovecot, accept only a UID that has been assigned and continues the sequence.
	if uid, n := parseUint32(state["x-uid"]), len(f.Messages); uid < f.UIDNext && (n == 0 || f.Messages[n-1].UID != 0 && uid > f.Messages[n-1].UID) {
		m.UID = uid
	}
	l.setUIDL(f, m, s.opts, "", "")
	l.setMboxFlags(m, state)
	f.Messages = append(f.Messages, m)
}

// statusFlags holds the letters of the system flags, in the order of the bits of folders.Flags. The first is in
// the Status header, and the others are in X-Status.
const statusFlags = "RAFDT"

func (l *Listing) setMboxFlags(m *Message, state map[string]string) {
	for i, header := range []string{"status", "x-status", "x-status", "x-status", "x-status"} {
		if strings.IndexByte(state[header], statusFlags[i]) >= 0 {
			m.Flags.Flags |= 1 << i
		}
	}
	if bits, err := strconv.ParseUint(state["x-mozilla-status"], 16, 16); err == nil {
		m.Flags.Flags |= folders.Flags(bits) & (folders.Seen | folders.Answered | folders.Flagged | folders.Deleted) // the same bits
	}
	for keyword := range strings.FieldsSeq(strings.ReplaceAll(state["x-keywords"], ",", " ") + " " + state["x-mozilla-keys"]) {
		l.addKeyword(m, keyword)
	}
}
