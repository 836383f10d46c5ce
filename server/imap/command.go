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
	maxCommandBytes    = 48 << 10 // bytes, with all literals but a message; the library gives up at 50 KiB
	maxTagBytes        = 200      // bytes, and so has a verb
	maxNesting         = 32       // of parentheses
	maxSearchOperators = 500      // ORs and NOTs of a search: the library calls itself for each

	// A literal that was refused and comes all the same is read up to here. It is the greatest max_message.
	maxDiscardBytes = 500 << 20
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
	remaining int64
	sending   bool // the client does not wait to be asked (RFC 7888), or has been
}

// readCommand reads the next. After an *imap.Error the client gets that, and may go on.
func (t *transport) readCommand() (c command, err error) {
	c.tag = "*"
	if err := cmp.Or(t.ctx.Err(), t.discardLiterals()); err != nil {
		return c, err
	}
	line := ""
	for line == "" && t.pendingLiteral == nil {
		if line, err = t.readCommandLine(); err != nil {
			return c, err
		}
	}
	if c, err = parseCommand(line); err != nil {
		return c, err
	}
	args := []byte(c.args)
	for t.pendingLiteral != nil && (c.verb != "APPEND" || len(args) <= 1) {
		if t.pendingLiteral.remaining > int64(maxCommandBytes-len(args)) {
			return c, no(imap.ResponseCodeTooBig, "command exceeds %d bytes", maxCommandBytes)
		}
		text, err := io.ReadAll(literalReader{t})
		if err == nil {
			line, err = t.readCommandLine()
		}
		if err != nil {
			return c, err
		}
		args = append(append(args, quote(string(text))...), line...)
	}
	c.args = string(args)
	err = c.normalize()
	return c, err
}

// parseCommand reads the first line of a command.
func parseCommand(line string) (command, error) {
	tag, rest, _ := strings.Cut(line, " ")
	if !isAtom(tag) || strings.Contains(tag, "+") || len(tag) > maxTagBytes {
		return command{tag: "*"}, bad("missing or invalid tag")
	}
	verb, _, _ := strings.Cut(rest, " ")
	if strings.EqualFold(verb, "UID") && len(rest) > len(verb) {
		second, _, _ := strings.Cut(rest[len(verb)+1:], " ")
		verb = rest[:len(verb)+1+len(second)]
	}
	c := command{tag: tag, verb: strings.ToUpper(verb), args: rest[len(verb):]}
	if !isAtom(strings.TrimPrefix(c.verb, "UID ")) || c.verb == "UID" || len(verb) > maxTagBytes {
		return c, bad("unknown command")
	}
	return c, nil
}

func isAtom(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r >= 0x7f || strings.ContainsRune(`(){%*"\]`, r) })
}

// normalize refuses what the library must not see, and drops blanks that are too many for it.
func (c *command) normalize() error {
	if len(c.args) > maxCommandBytes {
		return no(imap.ResponseCodeTooBig, "command exceeds %d bytes", maxCommandBytes)
	}
	if strings.ContainsAny(c.args, "\x00\r\n") {
		return bad("CR, LF and NUL are allowed only in message data")
	}
	var args []byte
	depth, operators := 0, 0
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
				operators++
			}
		}
		if depth > maxNesting || operators > maxSearchOperators {
			return no(imap.ResponseCodeLimit, "command too complex: at most %d levels of parentheses and %d OR and NOT operators", maxNesting, maxSearchOperators)
		}
		args, rest = append(args, rest[:n]...), rest[n:]
	}
	c.args = string(args)
	return nil
}

// splitArgs are the arguments of a command that has only atoms and strings.
func (c *command) splitArgs() (args []string) {
	for rest := c.args; ; {
		if rest = strings.TrimLeft(rest, " "); rest == "" {
			return args
		}
		arg, _, _ := strings.Cut(rest, " ")
		n := len(arg)
		if rest[0] == '"' {
			if arg, n = unquote(rest); n < 0 {
				return nil
			}
		}
		args, rest = append(args, arg), rest[n:]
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

// readLine reads one, without its end. One that the connection's end has cut off is none.
func (t *transport) readLine() (string, error) {
	var line []byte
	for {
		chunk, err := t.r.ReadSlice('\n')
		switch line = append(line, chunk...); {
		case len(line) > maxCommandBytes:
			return "", errTooLong
		case err == nil:
			return strings.TrimRight(string(line), " \r\n"), nil
		case err != bufio.ErrBufferFull:
			return "", err
		}
	}
}

// readCommandLine reads a line, and takes off the announcement of a literal.
func (t *transport) readCommandLine() (string, error) {
	t.pendingLiteral = nil
	line, err := t.readLine()
	i := strings.LastIndexByte(line, '{')
	if i < 0 || !strings.HasSuffix(line, "}") {
		return line, err
	}
	digits, nonSync := strings.CutSuffix(line[i+1:len(line)-1], "+")
	size, err := strconv.ParseUint(digits, 10, 63)
	if errors.Is(err, strconv.ErrRange) {
		size = math.MaxInt64
	} else if err != nil {
		return line, nil
	}
	t.pendingLiteral = &literal{remaining: int64(size), sending: nonSync}
	return line[:i], nil
}

// discardLiterals passes over the rest of a command that was refused, if the client sends it all the same.
func (t *transport) discardLiterals() error {
	for t.pendingLiteral != nil && t.pendingLiteral.sending {
		if t.pendingLiteral.remaining > maxDiscardBytes {
			return errTooLong
		}
		if _, err := io.Copy(io.Discard, literalReader{t}); err != nil {
			return err
		}
		if _, err := t.readCommandLine(); err != nil {
			return err
		}
	}
	t.pendingLiteral = nil
	return nil
}

// literalReader reads the literal that is announced. The first Read asks for it.
type literalReader struct{ *transport }

func (r literalReader) Read(p []byte) (int, error) {
	l := r.pendingLiteral
	if !l.sending {
		l.sending = true
		r.writeLine("+ ready for literal data")
	}
	if l.remaining == 0 {
		return 0, io.EOF
	}
	n, err := r.r.Read(p[:min(int64(len(p)), l.remaining)])
	if l.remaining -= int64(n); err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}
