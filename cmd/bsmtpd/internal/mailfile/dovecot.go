package mailfile

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"bsmtpd/mail/mbox"
	"bsmtpd/spool/folders"
)

// Dovecot's control files.
const (
	uidListFile       = "dovecot-uidlist"
	keywordsFile      = "dovecot-keywords"
	subscriptionsFile = "subscriptions" // with a leading dot among mbox files

	subscriptionsV2 = "V\t2" // the first line of a file that separates levels by tabs
)

// assignUIDsAdvice says how to make Dovecot write the UIDs of all messages to its files.
const assignUIDsAdvice = `run "doveadm mailbox status -u USER uidnext '*'" on the old server before the first import`

// readLines calls fn for each line of a control file, without its line ending. A missing file has no lines.
func readLines(root *os.Root, name string, fn func(line string) error) error {
	file, _, err := openRegular(root, name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(root.Name(), name), withoutPath(err))
	}
	defer file.Close()
	lines, n := bufio.NewScanner(file), 1
	for lines.Buffer(nil, maxLineBytes); err == nil && lines.Scan(); n++ {
		if line := strings.TrimPrefix(lines.Text(), "\ufeff"); strings.Contains(strings.TrimSpace(line), "\r") {
			err = mbox.ErrBareCR
		} else if strings.TrimSpace(line) != "" {
			err = fn(line)
		}
	}
	if err == nil && lines.Err() != nil {
		if err, n = lines.Err(), n+1; err == bufio.ErrTooLong {
			err = fmt.Errorf("the line exceeds the limit of %d bytes", maxLineBytes)
		}
	}
	if err != nil {
		return fmt.Errorf("%s:%d: %w", filepath.Join(root.Name(), name), n-1, err)
	}
	return nil
}

// uidList is the content of dovecot-uidlist, in version 1 or 3.
type uidList struct {
	validity, next uint32
	guid           string
	records        map[string]uidRecord // by the unique part of the file name

	files map[string]string // the folder's files by unique name; the records of others are skipped

	version string
	last    uint32
}

type uidRecord struct {
	uid        uint32
	order      uint32 // the position in POP3 listings; 0 if it has none
	uidl, guid string
}

func parseUint32(s string) uint32 {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return 0
	}
	return uint32(n)
}

// addLine parses the next line of the file, which must not be blank.
func (u *uidList) addLine(line string) error {
	if u.version == "" {
		return u.parseHeader(strings.Fields(line))
	}
	prefix, name, _ := strings.Cut(strings.TrimSpace(line), " :")
	if u.version == "1" {
		prefix, name, _ = strings.Cut(strings.TrimSpace(line), " ")
	}
	fields := strings.Fields(prefix)
	if len(fields) == 0 || name == "" {
		return errors.New("expected a UID and a file name")
	}
	r := uidRecord{uid: parseUint32(fields[0])}
	if r.uid <= u.last || r.uid == uint32(folders.MaxUID) {
		return fmt.Errorf("%.20q is not a UID above %d", fields[0], u.last)
	}
	for _, field := range fields[1:] {
		switch field[0] {
		case 'P':
			r.uidl = cmp.Or(field[1:], uniqueName(name)) // Dovecot omits a UIDL that equals the file name
		case 'O':
			r.order = parseUint32(field[1:])
		case 'G':
			r.guid = field[1:]
		}
	}
	if u.files[uniqueName(name)] != "" {
		u.records[uniqueName(name)] = r
	}
	u.last, u.next = r.uid, max(u.next, r.uid+1) // the header's next UID may be outdated
	return nil
}

func (u *uidList) parseHeader(fields []string) error {
	switch {
	case len(fields) == 3 && fields[0] == "1":
		u.validity, u.next = parseUint32(fields[1]), parseUint32(fields[2])
	case len(fields) > 1 && fields[0] == "3":
		for _, field := range fields[1:] {
			switch field[0] {
			case 'V':
				u.validity = parseUint32(field[1:])
			case 'N':
				u.next = parseUint32(field[1:])
			case 'G':
				u.guid = field[1:]
			}
		}
	}
	if u.validity == 0 {
		return errors.New("expected a header of version 1 or 3 with a UIDVALIDITY")
	}
	u.version, u.next, u.records = fields[0], max(u.next, 1), map[string]uidRecord{}
	return nil
}

// maxKeywordLetters is the number of keywords that Maildir file names can express, as the letters a to z.
const maxKeywordLetters = 26

// readKeywords returns the keyword of each letter in a folder.
func readKeywords(root *os.Root, dir string) (keywords [maxKeywordLetters]string, err error) {
	err = readLines(root, filepath.Join(dir, keywordsFile), func(line string) error {
		if fields := strings.Fields(line); len(fields) > 1 {
			if i, err := strconv.Atoi(fields[0]); err == nil && i >= 0 && i < len(keywords) {
				keywords[i] = strings.Join(fields[1:], " ")
			}
		}
		return nil
	})
	return keywords, err
}

// subscribe marks the folders that a subscriptions file lists. separator separates the levels in its old format.
// Without the file, all folders are subscribed, so that clients show them.
func (l *Listing) subscribe(root *os.Root, name, separator string, list []*Folder) {
	_, err := root.Stat(name)
	all, listed := err != nil, map[string]bool{}
	for _, f := range list {
		listed[f.Name] = f.Name == folders.InboxName
	}
	if err := readLines(root, name, func(line string) error {
		if line == subscriptionsV2 {
			separator = "\t"
		} else if folder := decodeLevels(strings.Split(line, separator)); !listed[folder] {
			if _, exists := listed[folder]; exists {
				listed[folder] = true
			}
		}
		return nil
	}); err != nil {
		l.warnf("%v; all folders are subscribed", err)
		all = true
	}
	for _, f := range list {
		f.Subscribed = all || listed[f.Name]
	}
}
