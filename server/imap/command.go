package imap

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/emersion/go-imap/v2"
)

// Bounds of a command.
const (
	maxCommand = 48 << 10 // bytes, with all literals but a message; the library gives up at 50 KiB
	maxTag     = 200      // bytes, and so has a verb
	maxNesting = 32       // of parentheses
	maxLogic   = 500      // ORs and NOTs of a search: the library calls itself for each

	// A literal that was refused and comes all the same is read up to here. It is the greatest max_message.
	maxSkipped = 500 << 20
)

// errTooLong ends a session: nobody knows where the next command begins, or wants to wait for it.
var errTooLong = errors.New("command too long")

// command is one line whose quotes are closed, and in which literals have become quoted strings. So
// whoever gives up on it and goes to the end of the line never takes a stranger's text for a command.
type command struct {
	tag  string // "*": it has none
	verb string // in capitals: "UID FETCH"
	args string // with the blank before them; of an APPEND up to its message, which is wire.announced
}

// literal is the announcement of one.
type literal struct {
	left   int64
	coming bool // the client does not wait to be asked (RFC 7888), or has been
}

// command reads the next. After an *imap.Error the client gets that, and may go on.
func (w *wire) command() (c command, err error) {
	c.tag = "*"
	if err := cmp.Or(w.ctx.Err(), w.skip()); err != nil {
		return c, err
	}
	line := ""
	for line == "" && w.announced == nil {
		if line, err = w.commandLine(); err != nil {
			return c, err
		}
	}
	if c, err = begin(line); err != nil {
		return c, err
	}
	args := []byte(c.args)
	for w.announced != nil && (c.verb != "APPEND" || len(args) <= 1) {
		if w.announced.left > int64(maxCommand-len(args)) {
			return c, no(imap.ResponseCodeTooBig, "command exceeds %d bytes", maxCommand)
		}
		text, err := io.ReadAll(literalReader{w})
		if err == nil {
			line, err = w.commandLine()
		}
		if err != nil {
			return c, err
		}
		args = append(append(args, quote(string(text))...), line...)
	}
	c.args = string(args)
	err = c.tidy()
	return c, err
}

// begin reads the first line of a command.
func begin(line string) (command, error) {
	tag, rest, _ := strings.Cut(line, " ")
	if !isAtom(tag) || strings.Contains(tag, "+") || len(tag) > maxTag {
		return command{tag: "*"}, bad("missing or invalid tag")
	}
	verb, _, _ := strings.Cut(rest, " ")
	if strings.EqualFold(verb, "UID") && len(rest) > len(verb) {
		second, _, _ := strings.Cut(rest[len(verb)+1:], " ")
		verb = rest[:len(verb)+1+len(second)]
	}
	c := command{tag: tag, verb: strings.ToUpper(verb), args: rest[len(verb):]}
	if !isAtom(strings.TrimPrefix(c.verb, "UID ")) || c.verb == "UID" || len(verb) > maxTag {
		return c, bad("unknown command")
	}
	return c, nil
}

func isAtom(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r >= 0x7f || strings.ContainsRune(`(){%*"\]`, r) })
}

// tidy refuses what the library must not see, and drops blanks that are too many for it.
func (c *command) tidy() error {
	if len(c.args) > maxCommand {
		return no(imap.ResponseCodeTooBig, "command exceeds %d bytes", maxCommand)
	}
	if strings.ContainsAny(c.args, "\x00\r\n") {
		return bad("CR, LF and NUL are allowed only in message data")
	}
	var args []byte
	depth, logic := 0, 0
	for rest := c.args; rest != ""; {
		n := 1
		switch rest[0] {
		case '"':
			if _, n = unquote(rest); n < 0 {
				return bad("unterminated quoted string")
			}
		case '{':
			return bad("literal size must be at the end of the line")
		case '(':
			depth++
		case ')':
			depth--
		case ' ':
			if strings.HasPrefix(rest, "  ") || strings.HasPrefix(rest, " )") || bytes.HasSuffix(args, []byte("(")) {
				rest = rest[1:]
				continue
			}
		default:
			if n = strings.IndexAny(rest, `"{() `); n < 0 {
				n = len(rest)
			}
			if strings.EqualFold(rest[:n], "OR") || strings.EqualFold(rest[:n], "NOT") {
				logic++
			}
		}
		if depth > maxNesting || logic > maxLogic {
			return no(imap.ResponseCodeLimit, "command too complex: at most %d levels of parentheses and %d OR and NOT operators", maxNesting, maxLogic)
		}
		args, rest = append(args, rest[:n]...), rest[n:]
	}
	c.args = string(args)
	return nil
}

// words are the arguments of a command that has only atoms and strings.
func (c *command) words() (all []string) {
	for rest := c.args; ; {
		if rest = strings.TrimLeft(rest, " "); rest == "" {
			return all
		}
		word, _, _ := strings.Cut(rest, " ")
		n := len(word)
		if rest[0] == '"' {
			if word, n = unquote(rest); n < 0 {
				return nil
			}
		}
		all, rest = append(all, word), rest[n:]
	}
}

func quote(s string) string {
	return `"` + strings.ReplaceAll(strings.ReplaceAll(s, `\`, `\\`), `"`, `\"`) + `"`
}

// unquote reads the quoted string with which s begins. n is its length there, or -1 if it does not end.
func unquote(s string) (text string, n int) {
	var b strings.Builder
	for i := 1; i < len(s); i++ {
		if s[i] == '"' {
			return b.String(), i + 1
		}
		if s[i] == '\\' && i+1 < len(s) {
			i++
		}
		b.WriteByte(s[i])
	}
	return b.String(), -1
}

// line reads one, without its end. One that the connection's end has cut off is none.
func (w *wire) line() (string, error) {
	var line []byte
	for {
		piece, err := w.r.ReadSlice('\n')
		switch line = append(line, piece...); {
		case len(line) > maxCommand:
			return "", errTooLong
		case err == nil:
			return strings.TrimRight(string(line), " \r\n"), nil
		case err != bufio.ErrBufferFull:
			return "", err
		}
	}
}

// commandLine reads a line, and takes off the announcement of a literal.
func (w *wire) commandLine() (string, error) {
	w.announced = nil
	line, err := w.line()
	i := strings.LastIndexByte(line, '{')
	if i < 0 || !strings.HasSuffix(line, "}") {
		return line, err
	}
	digits, coming := strings.CutSuffix(line[i+1:len(line)-1], "+")
	size, err := strconv.ParseUint(digits, 10, 63)
	if errors.Is(err, strconv.ErrRange) {
		size = math.MaxInt64
	} else if err != nil {
		return line, nil
	}
	w.announced = &literal{left: int64(size), coming: coming}
	return line[:i], nil
}

// skip passes over the rest of a command that was refused, if the client sends it all the same.
func (w *wire) skip() error {
	for w.announced != nil && w.announced.coming {
		if w.announced.left > maxSkipped {
			return errTooLong
		}
		if _, err := io.Copy(io.Discard, literalReader{w}); err != nil {
			return err
		}
		if _, err := w.commandLine(); err != nil {
			return err
		}
	}
	w.announced = nil
	return nil
}

// literalReader reads the literal that is announced. The first Read asks for it.
type literalReader struct{ *wire }

func (r literalReader) Read(p []byte) (int, error) {
	l := r.announced
	if !l.coming {
		l.coming = true
		r.say("+ ready for literal data")
	}
	if l.left == 0 {
		return 0, io.EOF
	}
	n, err := r.r.Read(p[:min(int64(len(p)), l.left)])
	if l.left -= int64(n); err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}
