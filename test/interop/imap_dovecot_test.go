package interop

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/external"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// Limits on the messages that are taken from the corpus.
const (
	maxComparedMessages = 10_000
	maxComparedBytes    = 2 << 20 // per message
)

// Mail clients are developed against Dovecot, so bsmtpd must describe a message as Dovecot does. The exceptions are
// in intendedDifferences. The long tier includes the corpus's archives.
func TestIMAPDescribesMessagesAsDovecotDoes(t *testing.T) {
	tier.Integration(t)
	t.Run("own", func(t *testing.T) {
		compareWithDovecot(t, append(readMessages(t, "testdata/imap"), readMessages(t, "../../delivery/bounce/testdata")...))
	})
	t.Run("corpus", func(t *testing.T) { compareWithDovecot(t, readMessages(t, external.Path(t, "corpus"))) })
}

func compareWithDovecot(t *testing.T, messages []sample) {
	if len(messages) == 0 {
		t.Fatal("found no messages")
	}
	d := harness.NewDovecot(t)
	d.Start()
	s := newMailboxServer(t, "")
	account := s.addMailbox(t, "anna")
	s.CLI("account", "set", "anna", "--quota", "1GB")
	ours, theirs := dialIMAP(account), dialIMAP(dovecotAccount(t, d, "anna"))
	counts := map[string]int{}
	for i, m := range messages {
		c := comparison{ours: ours, theirs: theirs, number: i + 1}
		for _, server := range []*rawIMAP{ours, theirs} {
			server.do(fmt.Sprintf("APPEND INBOX {%d+}\r\n%s", len(m.body), m.body))
		}
		c.compareMessage()
		outcomes := map[string]bool{}
		for _, diff := range c.differences {
			reason := diff.reason(m.body)
			if reason == "" {
				t.Errorf("%s: %s", m.name, diff)
				reason = "UNINTENDED"
			}
			outcomes[reason] = true
		}
		if len(outcomes) == 0 {
			counts["no difference"]++
		}
		for reason := range outcomes {
			counts[reason]++
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%5d of %d messages: %s", counts[reason], len(messages), reason)
	}
}

// messageStart matches the first line of a message, after an optional mbox separator.
var messageStart = regexp.MustCompile(`^(From .*\n)?([A-Za-z][A-Za-z0-9_-]*:)`)

// readMessages returns the files below dir that start with a header field.
func readMessages(t *testing.T, dir string) (out []sample) {
	add := func(name string, r io.Reader) {
		data, err := io.ReadAll(io.LimitReader(r, maxComparedBytes))
		requireNoError(t, err)
		if m := messageStart.FindSubmatchIndex(data); m != nil && len(data) < maxComparedBytes && len(out) < maxComparedMessages {
			out = append(out, sample{name, toCRLF(data[m[4]:])})
		}
	}
	requireNoError(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		if !strings.HasSuffix(path, ".tar.gz") || tier.Pick(0, 0, 1) == 0 {
			add(path, f)
			return nil
		}
		unzipped, err := gzip.NewReader(f)
		if err != nil {
			return err
		}
		for archive := tar.NewReader(unzipped); ; {
			member, err := archive.Next()
			if err == io.EOF {
				return nil
			} else if err != nil {
				return err
			}
			add(path+":"+member.Name, archive)
		}
	}))
	return out
}

// rawIMAP is an IMAP client that does not interpret responses, unlike go-imap, which decodes words and dates.
type rawIMAP struct {
	t    *testing.T
	conn net.Conn
	r    *bufio.Reader
}

// dialIMAP logs in and selects the inbox.
func dialIMAP(a mailAccount) *rawIMAP {
	conn, err := net.Dial("tcp", a.imap)
	requireNoError(a.t, err)
	a.t.Cleanup(func() { conn.Close() })
	c := &rawIMAP{a.t, conn, bufio.NewReader(conn)}
	c.do("LOGIN " + a.user + " " + a.password)
	c.do("SELECT INBOX")
	return c
}

var (
	literalAtEnd = regexp.MustCompile(`\{(\d+)\}\r\n$`)
	resultPrefix = regexp.MustCompile(`^\* (\d+ FETCH|SORT|ESEARCH|THREAD) `)

	// imapToken matches NIL, a number or an item name, a quoted string, or the start of a literal (RFC 3501 section 9).
	imapToken = regexp.MustCompile(`^(?:[A-Z0-9.]+(?:\[[^\]]*\](?:<\d+>)?)?|"(?:[\x01-\x09\x0b\x0c\x0e-\x21\x23-\x5b\x5d-\x7f]|\\["\\])*"|\{\d+\}\r\n)`)
)

// do sends a command that must succeed, and returns the last FETCH, SORT, ESEARCH or THREAD response without its prefix.
func (c *rawIMAP) do(command string) (fetched []byte) {
	c.conn.SetDeadline(time.Now().Add(harness.Timeout))
	_, err := io.WriteString(c.conn, "a "+command+"\r\n")
	requireNoError(c.t, err)
	for response := []byte{}; ; {
		line, err := c.r.ReadBytes('\n')
		requireNoError(c.t, err)
		response = append(response, line...)
		if m := literalAtEnd.FindSubmatch(line); m != nil {
			size, _ := strconv.Atoi(string(m[1]))
			data := make([]byte, size)
			_, err := io.ReadFull(c.r, data)
			requireNoError(c.t, err)
			response = append(response, data...)
			continue
		}
		switch prefix := resultPrefix.Find(response); {
		case prefix != nil:
			fetched = response[len(prefix):]
		case bytes.HasPrefix(response, []byte("a OK")):
			return fetched
		case bytes.HasPrefix(response, []byte("a ")):
			c.t.Fatalf("%.100q: %s", command, response)
		}
		response = nil
	}
}

// fetch returns the items of a message by name.
func (c *rawIMAP) fetch(number int, items ...string) map[string]imapValue {
	response := c.do(fmt.Sprintf("FETCH %d (%s)", number, strings.Join(items, " ")))
	v, _ := c.parse(response)
	out := map[string]imapValue{}
	for pair := range slices.Chunk(v.list, 2) {
		out[strings.ReplaceAll(pair[0].text, `"`, "")] = pair[1]
	}
	return out
}

// imapValue is a list, a string or an atom. Quoted strings and literals are not distinguished.
type imapValue struct {
	list     []imapValue
	text     string
	isString bool
}

// parse returns the value at the start of data, and what follows it. It fails the test on a syntax error.
func (c *rawIMAP) parse(data []byte) (v imapValue, rest []byte) {
	if rest, ok := bytes.CutPrefix(data, []byte("(")); ok {
		for len(v.list) == 0 || !bytes.HasPrefix(rest, []byte(")")) {
			var item imapValue
			item, rest = c.parse(bytes.TrimPrefix(rest, []byte(" ")))
			v.list = append(v.list, item)
		}
		return v, rest[1:]
	}
	token := string(imapToken.Find(data))
	switch rest = data[len(token):]; {
	case token == "":
		c.t.Fatalf("invalid IMAP syntax at %.100q", data)
	case token[0] == '"':
		return imapValue{text: strings.NewReplacer(`\\`, `\`, `\"`, `"`).Replace(token[1 : len(token)-1]), isString: true}, rest
	case token[0] == '{':
		size, _ := strconv.Atoi(strings.Trim(token, "{}\r\n"))
		return imapValue{text: string(rest[:size]), isString: true}, rest[size:]
	}
	return imapValue{text: token}, rest
}

// String returns the value in IMAP syntax, with strings in quotes but not escaped.
func (v imapValue) String() string {
	if v.isString {
		return `"` + v.text + `"`
	}
	if v.list == nil {
		return v.text
	}
	return "(" + strings.Join(v.strings(), " ") + ")"
}

func (v imapValue) strings() (out []string) {
	for _, item := range v.list {
		out = append(out, item.String())
	}
	return out
}
