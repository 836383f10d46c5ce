package strict

import (
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// model is what a client that says everything at once should hear and have
// stored. It is written from RFC 5321 and 3030 over the whole of what is said,
// with no regard to how the octets come, and shares no code with Conn.
type model struct {
	cfg     *Config
	in      string
	replies []string // codes
	stored  []string // bodies

	hello, mail bool
	rcpts       int

	rejectCode int // what a chunk has heard, and those behind it hear; 0: none was refused
	discarded  int // octets of them
}

func (m *model) reply(code int) { m.replies = append(m.replies, strconv.Itoa(code)) }

// run is false where the model stops: the connection is closed there.
func (m *model) run() {
	for m.command() {
	}
}

// readLine cuts off the next command line; "": it is not acceptable.
func (m *model) readLine() (line string, fault, end bool) {
	i := strings.IndexByte(m.in, '\n')
	if i < 0 {
		return "", false, true
	}
	line, m.in = m.in[:i+1], m.in[i+1:]
	long := len(line) > m.cfg.MaxCommand
	line, crlf := strings.CutSuffix(line, "\r\n")
	if !m.cfg.RejectBareLineEndings {
		line, crlf = strings.TrimRight(strings.TrimSuffix(line, "\n"), "\r"), true
	}
	return line, !crlf || long || strings.ContainsAny(line, "\r\x00") || !utf8.ValidString(line), false
}

func (m *model) command() bool {
	line, fault, end := m.readLine()
	if end {
		return false
	}
	if fault {
		m.reply(500)
		return true
	}
	verb, arg := splitCommand(line)
	if verb != "BDAT" {
		m.rejectCode, m.discarded = 0, 0
	}
	if arg != "" && (verb == "RSET" || verb == "QUIT") {
		m.reply(501)
		return true
	}
	switch verb {
	case "EHLO":
		m.hello = true
		m.reset()
		m.reply(250)
	case "RSET":
		m.reset()
		m.reply(250)
	case "NOOP":
		m.reply(250)
	case "QUIT":
		m.reply(221)
		return false
	case "MAIL":
		if m.require(m.hello, 503) {
			m.mail = true
			m.reply(250)
		}
	case "RCPT":
		if m.require(m.hello, 503) && m.require(m.mail, 502) {
			m.rcpts++
			m.reply(250)
		}
	case "DATA":
		return !m.require(m.hello, 503) || !m.require(m.rcpts > 0, 503) || m.data()
	case "BDAT":
		return m.chunks(arg)
	default:
		m.reply(500)
	}
	return true
}

// splitCommand are a verb in capitals and what stands behind it.
func splitCommand(line string) (verb, arg string) {
	verb, arg, _ = strings.Cut(strings.TrimRight(line, " \t"), " ")
	return upperASCII(verb), strings.TrimLeft(arg, " ")
}

// upperASCII knows the letters of ASCII only: to Unicode, the long s of "r\u017fet"
// is an S.
func upperASCII(s string) string {
	return strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' {
			return r - 'a' + 'A'
		}
		return r
	}, s)
}

func (m *model) reset() { m.mail, m.rcpts = false, 0 }

func (m *model) require(ok bool, code int) bool {
	if !ok {
		m.reply(code)
	}
	return ok
}

func (m *model) data() bool {
	m.reply(354)
	text, rest, end := strings.Cut("\r\n"+m.in, "\r\n.\r\n")
	if !end {
		return false
	}
	m.in = rest
	lines := strings.Split(text, "\r\n")[1:]
	for i, line := range lines {
		// The dot before a line is the client's; so is one of two behind a single LF.
		lines[i] = strings.ReplaceAll(strings.TrimPrefix(line, "."), "\n..", "\n.") + "\r\n"
	}
	m.endMessage(strings.Join(lines, ""))
	return true
}

func (m *model) endMessage(text string) {
	m.reset()
	switch {
	case isFaulty(text, m.cfg):
		m.reply(550)
	default:
		m.reply(250)
		m.stored = append(m.stored, normalizeText(text))
	}
}

var lineEnd = regexp.MustCompile("\r*\n")

// normalizeText is a text in which CR and LF only stand together, and NUL not at all.
func normalizeText(text string) string {
	lines := lineEnd.Split(text, -1)
	for i, line := range lines {
		lines[i] = strings.NewReplacer("\r", " ", "\x00", " ").Replace(line)
	}
	return strings.Join(lines, "\r\n")
}

// isFaulty is what a message may not have.
func isFaulty(text string, cfg *Config) bool {
	if cfg.RejectBareLineEndings && strings.ContainsAny(strings.ReplaceAll(text, "\r\n", ""), "\r\n\x00") {
		return true
	}
	for line := range strings.SplitSeq(text, "\n") {
		if cfg.MaxLine > 0 && len(strings.TrimSuffix(line, "\r")) > cfg.MaxLine {
			return true
		}
	}
	return false
}

// chunks takes BDATs up to the last one.
func (m *model) chunks(arg string) bool {
	text := ""
	for {
		size, last, ok := m.parseSize(arg, m.discarded+len(text))
		if !ok {
			return false
		}
		if len(m.in) < size {
			return false // the reply comes after the octets
		}
		octets := m.in[:size]
		m.in = m.in[size:]
		if m.rejectCode == 0 && (!m.hello || m.rcpts == 0) {
			m.rejectCode = 503
		}
		if m.rejectCode != 0 {
			m.reply(m.rejectCode)
			m.discardChunk(size, last)
			return true
		}
		text += octets
		// A CR at the end of a chunk may become CRLF in the next one.
		if last || isFaulty(strings.TrimSuffix(text, "\r"), m.cfg) {
			m.endMessage(text)
			m.rejectCode = 550
			m.discardChunk(len(text), last)
			return true
		}
		m.reply(250)
		if arg, ok = m.betweenChunks(); !ok {
			return arg != ""
		}
	}
}

// discardChunk counts a chunk that was refused; the last one ends the message.
func (m *model) discardChunk(octets int, last bool) {
	m.discarded += octets
	if last {
		m.rejectCode, m.discarded = 0, 0
	}
}

func (m *model) parseSize(arg string, got int) (n int, last, ok bool) {
	word, rest, _ := strings.Cut(arg, " ")
	last = upperASCII(rest) == "LAST"
	if word == "" || strings.Trim(word, "0123456789") != "" || rest != "" && !last {
		m.reply(501)
		return 0, false, false
	}
	n, err := strconv.Atoi(word)
	if err != nil || int64(n) > 100*m.cfg.MaxMessage-int64(got) {
		m.reply(552)
		return 0, false, false
	}
	return n, last, true
}

// betweenChunks takes the commands between two chunks, up to a BDAT, whose argument it
// returns. ok is false where the message was given up; then the text is not
// empty where the session goes on.
func (m *model) betweenChunks() (arg string, ok bool) {
	for {
		before := m.in
		line, fault, end := m.readLine()
		if end {
			return "", false
		}
		if fault {
			m.reply(500)
			continue
		}
		verb, arg := splitCommand(line)
		if arg != "" && (verb == "RSET" || verb == "QUIT") {
			m.reply(501)
			continue
		}
		switch verb {
		case "BDAT":
			return arg, true
		case "RSET", "EHLO", "QUIT":
			m.in = before
			m.reset()
			return "goes on", false
		case "NOOP":
			m.reply(250)
		case "MAIL", "RCPT", "DATA":
			m.reply(503)
		default:
			m.reply(500)
		}
	}
}
