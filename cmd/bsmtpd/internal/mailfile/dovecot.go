package mailfile

import (
	"bufio"
	"cmp"
	"crypto/md5"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"bsmtpd/spool/folders"
)

// Dovecot's control files.
const (
	uidListFile       = "dovecot-uidlist"
	keywordsFile      = "dovecot-keywords"
	subscriptionsFile = "subscriptions" // with a leading dot among mbox files

	subscriptionsV2 = "V\t2" // the first line of a file that separates levels by tabs
	maxLineBytes    = 64 << 10
)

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
		if line := strings.TrimPrefix(lines.Text(), "\ufeff"); strings.TrimSpace(line) != "" {
			err = fn(line)
		}
	}
	if err == nil && lines.Err() != nil {
		err, n = lines.Err(), n+1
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

	version string
	last    uint32
}

type uidRecord struct {
	uid        uint32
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
			r.uidl = field[1:]
		case 'G':
			r.guid = field[1:]
		}
	}
	u.records[uniqueName(name)], u.last, u.next = r, r.uid, max(u.next, r.uid+1) // the header's next UID may be outdated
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
	all, listed := err != nil, map[string]bool{folders.InboxName: true}
	if err := readLines(root, name, func(line string) error {
		if line == subscriptionsV2 {
			separator = "\t"
		} else {
			listed[decodeLevels(strings.Split(line, separator))] = true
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

// DefaultUIDLFormat is the default of Dovecot's setting pop3_uidl_format.
const DefaultUIDLFormat = "%08Xu%08Xv"

// UIDLFormat is a parsed value of Dovecot's setting pop3_uidl_format. The zero value yields no UIDLs.
type UIDLFormat struct{ parts []uidlPart }

// uidlPart is literal text followed by an optional variable.
type uidlPart struct {
	text      string
	variable  byte // 'u', 'v', 'f', 'g' or 0
	width     int
	modifiers string
}

// ParseUIDLFormat parses a pop3_uidl_format. It supports the variables %u, %v, %f and %g, zero padding, and the
// modifiers X, M, L and U. It also accepts the syntax of Dovecot 2.4 for the default format.
func ParseUIDLFormat(format string) (UIDLFormat, error) {
	if strings.ReplaceAll(format, " ", "") == "%{uid|hex(8)}%{uidvalidity|hex(8)}" {
		format = DefaultUIDLFormat
	}
	var out UIDLFormat
	variable, unique := regexp.MustCompile(`^(0[0-9]{1,2})?([XMLU]{0,4})([uvfg])`), false
	for rest := format; rest != ""; {
		text, spec, found := strings.Cut(rest, "%")
		part := uidlPart{text: text}
		if rest = spec; found {
			m := variable.FindStringSubmatch(spec)
			if m == nil {
				return UIDLFormat{}, fmt.Errorf("%.20q is not supported; use %%u, %%v, %%f or %%g, as in %s", "%"+spec, DefaultUIDLFormat)
			}
			part.width, _ = strconv.Atoi(m[1])
			part.modifiers, part.variable, rest = m[2], m[3][0], spec[len(m[0]):]
			unique = unique || part.variable != 'v'
		}
		out.parts = append(out.parts, part)
	}
	if !unique {
		return UIDLFormat{}, fmt.Errorf("%q gives all messages the same UIDL; it needs %%u, %%f or %%g", format)
	}
	return out, nil
}

// expand returns the UIDL of a message, or "" if the format needs a value that the message does not have.
func (f UIDLFormat) expand(uidValidity uint32, m *Message, guid string) string {
	var out strings.Builder
	for _, p := range f.parts {
		var value string
		switch out.WriteString(p.text); p.variable {
		case 0:
			continue
		case 'u':
			value = strconv.FormatUint(uint64(m.UID), 10)
		case 'v':
			value = strconv.FormatUint(uint64(uidValidity), 10)
		case 'f':
			value = m.Name
		case 'g':
			value = cmp.Or(guid, m.Name)
		}
		if value == "0" {
			return ""
		}
		for _, modifier := range p.modifiers {
			switch modifier {
			case 'X':
				value = strconv.FormatUint(uint64(parseUint32(value)), 16)
			case 'M':
				value = fmt.Sprintf("%x", md5.Sum([]byte(value)))
			case 'L':
				value = strings.ToLower(value)
			case 'U':
				value = strings.ToUpper(value)
			}
		}
		out.WriteString(strings.Repeat("0", max(0, p.width-len(value))) + value)
	}
	return out.String()
}

// needsFileName reports whether the format uses a variable that only a Maildir provides.
func (f UIDLFormat) needsFileName() bool {
	for _, p := range f.parts {
		if p.variable == 'f' || p.variable == 'g' {
			return true
		}
	}
	return false
}
