package mailfile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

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
	known map[string]scannedFile // by folder directory and unique name; message files never change
}

type scannedFile struct {
	content
	date time.Time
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
	d := &maildir{root: root, opts: opts, known: map[string]scannedFile{}}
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
	entries, err := fs.ReadDir(d.root.FS(), dir)
	if err != nil {
		l.problemf("%s: %v", d.location(dir), withoutPath(err))
	}
	for _, e := range entries {
		child, childLevels := path.Join(dir, e.Name()), append(slices.Clip(levels), e.Name())
		if rest, ok := strings.CutPrefix(e.Name(), "."); ok && dir == "." {
			childLevels = strings.Split(rest, ".")
		}
		switch {
		case slices.Contains([]string{"cur", "new", "tmp"}, e.Name()):
		case e.Type()&fs.ModeSymlink != 0:
			l.skipLink(d.root, child)
		case e.IsDir():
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
		dir, err := f.root.OpenRoot(path.Join(f.dir, sub))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		entries, err := fs.ReadDir(dir.FS(), ".")
		if dir.Close(); err != nil {
			return err
		}
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), ".") {
				continue
			}
			unique, file := uniqueName(e.Name()), path.Join(f.dir, sub, e.Name())
			if other := f.files[unique]; other != "" {
				f.shadowed[other] = unique
			}
			f.files[unique] = file
			delete(f.shadowed, file)
		}
	}
	return nil
}

// read returns a message and its modification time, even if its file has been renamed since it was listed.
func (f *maildirFolder) read(name string) ([]byte, time.Time, error) {
	for attempt := 0; f.files[name] != ""; attempt++ {
		file, info, err := openRegular(f.root, f.files[name])
		if err == nil {
			defer file.Close()
			data, err := readMessageFile(file, info.Size())
			return data, info.ModTime(), err
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return nil, time.Time{}, err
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
	var uids uidList // read after the files, so that it covers as many as possible
	if err := readLines(d.root, path.Join(dir, uidListFile), uids.addLine); err != nil {
		l.warnf("%v; the rest of this file is ignored, so clients will download its messages again", err)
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
		record := uids.records[unique]
		m.UID = record.uid
		l.setUIDL(f, m, d.opts, record.uidl, record.guid)
		l.setFlags(m, path.Base(cmp.Or(files.files[unique], listed[unique])), &keywords)
		f.Messages = append(f.Messages, m)
	}
	slices.SortStableFunc(f.Messages, func(a, b *Message) int {
		return cmp.Or(cmp.Compare(a.UID-1, b.UID-1), a.Date.Compare(b.Date)) // UID 0 wraps around and sorts last
	})
	for _, file := range slices.Sorted(maps.Keys(shadowed)) {
		d.checkShadowed(l, file, dir+"/"+shadowed[file])
	}
}

// checkShadowed reports a file that has the same unique name as the message d.known[key], but another content.
func (d *maildir) checkShadowed(l *Listing, name, key string) {
	var data []byte
	file, info, err := openRegular(d.root, name)
	if err == nil {
		defer file.Close()
		data, err = readMessageFile(file, info.Size())
	}
	switch {
	case errors.Is(err, fs.ErrNotExist): // it has been renamed
	case err != nil:
		l.problemf("%s: %v", d.location(name), withoutPath(err))
	case len(data) > 0 && describe(data).SHA256 != d.known[key].SHA256:
		l.problemf("%s: another message has the same file name up to the colon; rename this file", d.location(name))
	}
}

// scanMessage returns the message with a unique name, or nil if it is gone, empty or unreadable.
func (d *maildir) scanMessage(l *Listing, files *maildirFolder, unique, file string, progress scanProgress) *Message {
	key := files.dir + "/" + unique
	scanned, ok := d.known[key]
	if !ok {
		data, date, err := files.read(unique)
		if err != nil {
			if !errors.Is(err, fs.ErrNotExist) {
				l.problemf("%s: %v", d.location(file), withoutPath(err))
			}
			return nil
		}
		if len(data) == 0 {
			l.warnf("%s: skipped an empty file", d.location(file))
			return nil
		}
		scanned = scannedFile{describe(data), date}
		d.known[key] = scanned
		progress.onMessage()
	}
	return &Message{Name: unique, Location: d.location(file), Date: scanned.date, content: scanned.content, load: func() ([]byte, error) {
		delete(d.known, key)
		data, _, err := files.read(unique)
		if err == nil {
			d.known[key] = scannedFile{describe(data), scanned.date}
		}
		return data, withoutPath(err)
	}}
}

// setFlags sets the flags and keywords that a file name encodes.
func (l *Listing) setFlags(m *Message, file string, keywords *[maxKeywordLetters]string) {
	_, letters, _ := strings.Cut(file, ":2,")
	letters, _, _ = strings.Cut(letters, ",")
	for _, c := range []byte(letters) {
		if i := strings.IndexByte(maildirFlags, c); i >= 0 {
			m.Flags.Flags |= 1 << i
		} else if c >= 'a' && c <= 'z' && keywords[c-'a'] != "" {
			l.addKeyword(m, keywords[c-'a'])
		}
	}
}
