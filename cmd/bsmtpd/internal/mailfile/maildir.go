package mailfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail/mbox"
	"bsmtpd/spool/folders"
)

// maildirFlags holds the letters of the system flags in a file name, in the order of the bits of folders.Flags.
const maildirFlags = "SRFTD"

// maxRelistings bounds how often a folder is listed again for one message that the old server keeps renaming.
const maxRelistings = 5

// maildir is a Source in the Maildir++ layout, or with nested directories (Dovecot's LAYOUT=fs).
type maildir struct {
	root  *os.Root
	opts  Options
	known map[string]*Message // by folder directory and unique name; message files never change
}

// OpenMaildir opens the Maildir at dir.
func OpenMaildir(dir string, opts Options) (Source, error) {
	root, name, err := openExisting(dir)
	if err == nil && name != "." {
		root.Close()
		err = errors.New("not a directory")
	}
	if err != nil {
		return nil, fmt.Errorf("cannot open the Maildir %s: %w", dir, withoutPath(err))
	}
	d := &maildir{root: root, opts: opts, known: map[string]*Message{}}
	if !d.isFolder(".") {
		defer root.Close()
		if d.isFolder("Maildir") {
			return nil, fmt.Errorf("%s is not a Maildir; did you mean %s?", dir, filepath.Join(dir, "Maildir"))
		}
		return nil, fmt.Errorf("%s is not a Maildir: it has no directory cur or new", dir)
	}
	return d, nil
}

func (d *maildir) Close() error { return d.root.Close() }

// isFolder reports whether dir may hold messages. Errors other than a missing directory are reported when it is
// listed.
func (d *maildir) isFolder(dir string) bool {
	return slices.ContainsFunc([]string{"cur", "new"}, func(sub string) bool {
		_, err := d.root.Lstat(path.Join(dir, sub))
		return !errors.Is(err, fs.ErrNotExist)
	})
}

func (d *maildir) location(name string) string { return filepath.Join(d.root.Name(), name) }

func (d *maildir) Scan(ctx context.Context, onMessage func()) (*Listing, error) {
	progress := scanProgress{ctx, onMessage}
	l := &Listing{Path: d.root.Name()}
	d.scanFolder(l, ".", folders.InboxName, progress)
	d.scanChildren(l, ".", nil, progress)
	l.subscribe(d.root, subscriptionsFile, ".", l.Folders)
	l.dropMoved(ctx)
	return l, ctx.Err()
}

// scanChildren scans the folders below dir, whose name has the given levels.
func (d *maildir) scanChildren(l *Listing, dir string, levels []string, progress scanProgress) {
	entries, err := readDir(d.root, dir)
	if err != nil {
		l.problemf("%s: %v", d.location(dir), withoutPath(err))
	}
	for _, e := range entries {
		child, childLevels := path.Join(dir, e.name), append(slices.Clip(levels), e.name)
		if rest, ok := strings.CutPrefix(e.name, "."); ok && dir == "." {
			childLevels = strings.Split(rest, ".")
		}
		switch {
		case slices.Contains([]string{"cur", "new", "tmp"}, e.name):
		case e.name == ".dovecot.sieve" && !e.kind.IsDir(): // the link to the active Sieve script
		case e.kind&fs.ModeSymlink != 0:
			l.skipLink(d.root, child)
		case e.kind.IsDir():
			if d.isFolder(child) {
				d.scanFolder(l, child, decodeLevels(childLevels), progress)
			}
			d.scanChildren(l, child, childLevels, progress)
		}
	}
}

// uniqueName returns the part of a file name that stays the same when the flags change.
func uniqueName(file string) string {
	name, _, _ := strings.Cut(file, ":")
	return name
}

// maildirFolder is the directory of one folder.
type maildirFolder struct {
	root  *os.Root
	dir   string
	files map[string]string // the current path of each unique name

	// shadowed holds the unique names of other files that have been listed, by path. A file is among them if it was
	// renamed meanwhile, or if a copy of the Maildir has kept its old name.
	shadowed map[string]string
}

// list updates f.files. It lists new before cur, which is the direction in which files move. It lists both twice,
// because a listing can miss a file that is being renamed.
func (f *maildirFolder) list() error {
	f.files, f.shadowed = map[string]string{}, map[string]string{}
	for _, sub := range []string{"new", "cur", "new", "cur"} {
		entries, err := readDir(f.root, path.Join(f.dir, sub))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		for _, e := range entries {
			if strings.HasPrefix(e.name, ".") {
				continue
			}
			unique, file := uniqueName(e.name), path.Join(f.dir, sub, e.name)
			if other := f.files[unique]; other != "" {
				f.shadowed[other] = unique
			}
			f.files[unique] = file
			delete(f.shadowed, file)
		}
	}
	return nil
}

// openMessageFile returns the message in a Maildir file, and its modification time.
func openMessageFile(root *os.Root, name string) (*messageReader, time.Time, error) {
	file, info, err := openRegular(root, name)
	if err != nil {
		return nil, time.Time{}, err
	}
	var r io.Reader
	if err = errTooLarge; info.Size() <= folders.MaxImportBytes {
		r, err = decompress(io.NewSectionReader(file, 0, info.Size()))
	}
	if err != nil {
		file.Close()
		return nil, time.Time{}, err
	}
	return &messageReader{mbox.NewReader(r, folders.MaxImportBytes), file}, info.ModTime(), nil
}

// open returns a message and its modification time, even if its file has been renamed since it was listed.
func (f *maildirFolder) open(name string) (*messageReader, time.Time, error) {
	for attempt := 0; f.files[name] != ""; attempt++ {
		r, date, err := openMessageFile(f.root, f.files[name])
		if !errors.Is(err, fs.ErrNotExist) {
			return r, date, err
		}
		if attempt == maxRelistings {
			return nil, time.Time{}, errors.New("the file is listed but cannot be found")
		}
		if err := f.list(); err != nil {
			return nil, time.Time{}, err
		}
	}
	return nil, time.Time{}, fs.ErrNotExist
}

func (d *maildir) scanFolder(l *Listing, dir, name string, progress scanProgress) {
	files := &maildirFolder{root: d.root, dir: dir}
	if err := files.list(); err != nil {
		l.problemf("%s: %v", d.location(dir), err)
		return
	}
	uids := uidList{files: files.files} // read after the files, so that it covers as many as possible
	uidsErr := readLines(d.root, path.Join(dir, uidListFile), uids.addLine)
	if uidsErr != nil {
		l.warnf("%v; the rest of this file is ignored, so clients will download its messages again; restore it from a backup before the first import", uidsErr)
	}
	keywords, err := readKeywords(d.root, dir)
	if err != nil {
		l.warnf("%v; keywords are missing", err)
	}
	f := &Folder{Name: name, UIDValidity: uids.validity, UIDNext: uids.next}
	if l.Folders = append(l.Folders, f); dir == "." {
		l.GUID = uids.guid
	}
	listed, shadowed := files.files, files.shadowed
	for _, unique := range slices.Sorted(maps.Keys(listed)) {
		if progress.ctx.Err() != nil {
			return
		}
		m := d.scanMessage(l, files, unique, listed[unique], progress)
		if m == nil {
			continue
		}
		// No client has seen a message in new that has no UID.
		if m.UID = uids.records[unique].uid; m.UID == 0 && uids.validity != 0 && uidsErr == nil && path.Base(path.Dir(listed[unique])) == "cur" {
			l.warnf("%s: %s does not list the message, so clients that have it will download it again; %s", m.Location, uidListFile, assignUIDsAdvice)
		}
		l.setFlags(m, path.Base(cmp.Or(files.files[unique], listed[unique])), &keywords)
		f.Messages = append(f.Messages, m)
	}
	slices.SortStableFunc(f.Messages, func(a, b *Message) int {
		return cmp.Or(cmp.Compare(a.UID-1, b.UID-1), a.Date.Compare(b.Date)) // UID 0 wraps around and sorts last
	})
	if uids.validity == 0 && uidsErr == nil && len(f.Messages) > 0 {
		d.warnNoUIDList(l, dir)
	}
	l.setUIDLs(f, d.opts, uids.records)
	for _, file := range slices.Sorted(maps.Keys(shadowed)) {
		d.checkShadowed(l, file, dir+"/"+shadowed[file])
	}
}

// warnNoUIDList reports a folder that has messages but no dovecot-uidlist.
func (d *maildir) warnNoUIDList(l *Listing, dir string) {
	advice := "if Dovecot keeps its control files elsewhere (CONTROL= in mail_location), copy them here before the first import"
	for _, name := range []string{"courierimapuiddb", "courierpop3dsizelist"} {
		if _, err := d.root.Lstat(path.Join(dir, name)); err == nil {
			advice = "convert Courier's control files with Dovecot's courier-dovecot-migrate.pl before the first import"
		}
	}
	l.warnf("%s: %s is missing or empty, so UIDs and saved UIDLs cannot be kept, and clients will download all messages again; %s", d.location(dir), uidListFile, advice)
}

// checkShadowed reports a file that has the same unique name as the message d.known[key], but another content.
func (d *maildir) checkShadowed(l *Listing, name, key string) {
	var other content
	r, _, err := openMessageFile(d.root, name)
	if err == nil {
		other, err = r.describe()
	}
	switch {
	case errors.Is(err, fs.ErrNotExist): // it has been renamed
	case err != nil:
		l.problemf("%s: %v", d.location(name), withoutPath(err))
	case other.Size > 0 && (d.known[key] == nil || other.SHA256 != d.known[key].SHA256):
		l.problemf("%s: another message has the same file name up to the colon; rename this file", d.location(name))
	}
}

// scanMessage returns the message with a unique name, or nil if it is gone, empty or unreadable.
func (d *maildir) scanMessage(l *Listing, files *maildirFolder, unique, file string, progress scanProgress) *Message {
	key := files.dir + "/" + unique
	m := &Message{Name: unique, Location: d.location(file), open: func() (*messageReader, error) {
		r, _, err := files.open(unique)
		return r, err
	}}
	if known := d.known[key]; known != nil && !known.changed {
		m.content, m.Date, d.known[key] = known.content, known.Date, m
		return m
	}
	r, date, err := files.open(unique)
	if m.Date = date; err == nil {
		m.content, err = r.describe()
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		l.problemf("%s: %v", m.Location, withoutPath(err))
	case m.Size == 0:
		l.warnf("%s: skipped an empty file", m.Location)
	default:
		d.known[key] = m
		progress.onMessage()
		return m
	}
	return nil
}

// setFlags sets the flags and keywords that a file name encodes.
func (l *Listing) setFlags(m *Message, file string, keywords *[maxKeywordLetters]string) {
	_, letters, _ := strings.Cut(file, ":2,")
	letters, _, _ = strings.Cut(letters, ",")
	for _, c := range []byte(letters) {
		switch i := strings.IndexByte(maildirFlags, c); {
		case i >= 0:
			m.Flags.Flags |= 1 << i
		case c < 'a' || c > 'z':
		case keywords[c-'a'] == "":
			l.warnf("%s: dropped the keyword %q, which %s does not define; copy that file into the folder, and repeat the command", m.Location, c, keywordsFile)
		default:
			l.addKeyword(m, keywords[c-'a'])
		}
	}
}
