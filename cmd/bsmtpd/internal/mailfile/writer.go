package mailfile

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail/mbox"
	"bsmtpd/spool/folders"
)

// maxFileNameBytes leaves room in a file name of 255 bytes for a suffix from mboxSuffixes.
const maxFileNameBytes = 245

// Writer creates a Maildir or a directory of mbox files that Dovecot can serve. Only its owner can read the files.
type Writer struct {
	Warnings  []string       // each describes something that the format cannot store
	OnMessage func(size int) // is called after each message has been written

	root          *os.Root
	mbox          bool
	parents       map[string]bool // the names of folders that have subfolders
	subscriptions []string
}

// Messages passes the messages of a folder to write, in order of UID, until that fails.
type Messages func(write WriteFunc) error

// WriteFunc writes a message. It does not retain data.
type WriteFunc func(m *Message, data []byte) error

// Create returns a Writer for dir, which must be empty or not exist.
func Create(dir string, mbox bool) (*Writer, error) {
	root, err := createDir(dir)
	if err != nil {
		return nil, fmt.Errorf("cannot create %s: %w", dir, withoutPath(err))
	}
	if entries, err := fs.ReadDir(root.FS(), "."); err != nil || len(entries) > 0 {
		root.Close()
		return nil, errors.Join(err, fmt.Errorf("%s is not empty; export to a new directory", dir))
	}
	return &Writer{root: root, mbox: mbox, parents: map[string]bool{}, OnMessage: func(int) {}}, nil
}

// Write writes all folders and their messages, and syncs them to disk. Folder.Messages is needed only for keywords.
func (w *Writer) Write(all []*Folder, messages func(folder int) Messages) error {
	for _, f := range all {
		for i := range f.Name {
			if f.Name[i] == '/' {
				w.parents[f.Name[:i]] = true
			}
		}
	}
	for i, f := range all {
		if err := w.writeFolder(f, messages(i)); err != nil {
			return fmt.Errorf("folder %q: %w", f.Name, err)
		}
	}
	return w.finish()
}

func (w *Writer) writeFolder(f *Folder, messages Messages) error {
	levels := encodeLevels(f.Name, !w.mbox)
	if !w.mbox {
		levels = []string{strings.Join(levels, ".")}
	}
	for i, level := range levels {
		if levels[i] = shorten(level, maxFileNameBytes); levels[i] != level {
			w.Warnings = append(w.Warnings, fmt.Sprintf("the name of folder %q is too long for a file, and was shortened", f.Name))
		}
	}
	name := strings.Join(levels, "/")
	switch {
	case !w.mbox:
		if levels = strings.Split(name, "."); f.Name == folders.InboxName {
			name = ""
		}
	case f.Name == folders.InboxName:
		name = "inbox"
	case w.parents[f.Name]: // a file cannot have the name of a directory
		name += mboxSuffix
	}
	if f.Subscribed {
		w.subscriptions = append(w.subscriptions, strings.Join(levels, "\t")+"\n")
	}
	if w.mbox {
		return w.writeMbox(name, f, messages)
	}
	return w.writeMaildir("."+name, f, messages)
}

// finish writes the subscriptions and syncs the directory.
func (w *Writer) finish() error {
	name := subscriptionsFile
	if w.mbox {
		name = "." + name
	}
	if err := w.writeFile(name, []byte(subscriptionsV2+"\n\n"+strings.Join(w.subscriptions, ""))); err != nil {
		return err
	}
	return fs.WalkDir(w.root.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.IsDir() {
			return err
		}
		dir, err := w.root.Open(name)
		if err != nil {
			return err
		}
		return errors.Join(dir.Sync(), dir.Close())
	})
}

// Close releases the directory.
func (w *Writer) Close() error { return w.root.Close() }

// create creates a new file, calls write and syncs the file.
func (w *Writer) create(name string, write func(*bufio.Writer) error) error {
	file, err := w.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriter(file)
	return cmp.Or(write(buffered), buffered.Flush(), file.Sync(), file.Close())
}

func (w *Writer) writeFile(name string, data []byte) error {
	return w.create(name, func(out *bufio.Writer) error {
		out.Write(data) // Flush reports an error
		return nil
	})
}

func (w *Writer) writeMaildir(dir string, f *Folder, messages Messages) error {
	for _, sub := range []string{"cur", "new", "tmp"} {
		if err := w.root.MkdirAll(path.Join(dir, sub), 0o700); err != nil {
			return err
		}
	}
	var keywords []string
	err := w.create(path.Join(dir, uidListFile), func(uidList *bufio.Writer) error {
		fmt.Fprintf(uidList, "3 V%d N%d\n", f.UIDValidity, f.UIDNext) // Flush reports an error
		return messages(func(m *Message, data []byte) error {
			text := mbox.ToLF(data)
			name := fmt.Sprintf("%d.V%dU%d.bsmtpd,S=%d", max(0, m.Date.Unix()), f.UIDValidity, m.UID, len(text))
			tmp := path.Join(dir, "tmp", name)
			if err := w.writeFile(tmp, text); err != nil {
				return err
			}
			if err := w.root.Chtimes(tmp, m.Date, m.Date); err != nil {
				return err
			}
			if err := w.root.Rename(tmp, path.Join(dir, "cur", name+":2,"+w.flagLetters(f, m, &keywords))); err != nil {
				return err
			}
			if fmt.Fprintf(uidList, "%d ", m.UID); m.UIDL != "" {
				fmt.Fprintf(uidList, "P%s ", m.UIDL)
			}
			fmt.Fprintf(uidList, ":%s\n", name)
			w.OnMessage(len(data))
			return nil
		})
	})
	if err != nil {
		return err
	}
	var keywordList []byte
	for i, k := range keywords {
		keywordList = fmt.Appendf(keywordList, "%d %s\n", i, k)
	}
	return w.writeFile(path.Join(dir, keywordsFile), keywordList)
}

// flagLetters returns the flags of a Maildir file name. It assigns letters to new keywords.
func (w *Writer) flagLetters(f *Folder, m *Message, keywords *[]string) string {
	letters := []byte(selectLetters(maildirFlags, m.Flags.Flags))
	for _, k := range m.Flags.Keywords {
		i := slices.IndexFunc(*keywords, func(known string) bool { return strings.EqualFold(known, k) })
		if i < 0 && len(*keywords) == maxKeywordLetters {
			w.Warnings = append(w.Warnings, fmt.Sprintf("folder %q, UID %d: dropped the keyword %q; a Maildir folder is limited to %d keywords", f.Name, m.UID, k, maxKeywordLetters))
			continue
		}
		if i < 0 {
			i, *keywords = len(*keywords), append(*keywords, k)
		}
		letters = append(letters, byte('a'+i))
	}
	slices.Sort(letters)
	return string(letters)
}

// selectLetters returns the letters whose bits are set in flags.
func selectLetters(letters string, flags folders.Flags) (out string) {
	for i := range letters {
		if flags&(1<<i) != 0 {
			out += letters[i : i+1]
		}
	}
	return out
}

func (w *Writer) writeMbox(name string, f *Folder, messages Messages) error {
	if err := w.root.MkdirAll(path.Dir(name), 0o700); err != nil {
		return err
	}
	return w.create(name, func(out *bufio.Writer) error {
		counters := fmt.Sprintf("%d %010d", f.UIDValidity, f.UIDNext-1)
		var keywords folders.FlagSet
		for _, m := range f.Messages {
			keywords = keywords.With(folders.FlagsAdd, m.Flags)
		}
		base := "X-IMAPbase: " + strings.Join(append([]string{counters}, keywords.Keywords...), " ") + "\n"
		err := messages(func(m *Message, data []byte) error {
			state := *m
			if state.UIDL == fmt.Sprintf("%08x%08x", m.UID, f.UIDValidity) { // DefaultUIDLFormat needs no header
				state.UIDL = ""
			}
			_, err := out.Write(encodeMboxMessage(&state, base, data))
			base = ""
			w.OnMessage(len(data))
			return err
		})
		if base != "" {
			fmt.Fprintf(out, "%sFrom: MAILER-DAEMON\nSubject: %s\nX-IMAP: %s\nStatus: RO\n\nThis is not a message. It stores the UID counters of an empty folder.\n\n",
				fromLine(nullSender, time.Now()), internalSubject, counters)
		}
		return err
	})
}

// The senders of a From_ line that are not addresses. Thunderbird also writes unknownSender.
const (
	nullSender    = "MAILER-DAEMON"
	unknownSender = "-"
)

// returnPathPattern matches a Return-Path that starts a message, if its address needs no quoting in a From_ line.
var returnPathPattern = regexp.MustCompile(`^(?i:Return-Path): *<([\w.+=-]{1,128}@[\w.-]{1,255})?>`)

// envelopeSender returns the sender for the From_ line of a message (RFC 4155 appendix A).
func envelopeSender(message []byte) string {
	match := returnPathPattern.FindSubmatch(message)
	if match == nil {
		return unknownSender
	}
	return cmp.Or(string(match[1]), nullSender)
}

func fromLine(sender string, date time.Time) string {
	return "From " + sender + " " + date.UTC().Format(time.ANSIC) + " +0000\n"
}

// encodeMboxMessage returns a message in the mboxrd format. Its state precedes the original header, which may be
// malformed.
func encodeMboxMessage(m *Message, base string, data []byte) []byte {
	out := bytes.NewBuffer(make([]byte, 0, len(data)+maxLineBytes)) // growing it would copy a large message
	fmt.Fprintf(out, "%s%sX-UID: %d\n", fromLine(envelopeSender(data), m.Date), base, m.UID)
	for _, field := range [][2]string{
		{"X-UIDL", m.UIDL},
		{"X-Keywords", strings.Join(m.Flags.Keywords, " ")},
		{"X-Status", selectLetters(statusFlags, m.Flags.Flags&^folders.Seen)},
		{"Status", selectLetters(statusFlags, m.Flags.Flags&folders.Seen) + "O"},
	} {
		if field[1] != "" {
			fmt.Fprintf(out, "%s: %s\n", field[0], field[1])
		}
	}
	mbox.Write(out, data)
	return out.Bytes()
}
