package strict

import (
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

// model predicts the replies and stored messages for a client's complete input. It is derived from RFC 5321 and RFC
// 3030, ignores how the input is segmented, and shares no code with Conn.
type model struct {
	cfg     *Config
	in      string
	replies []string // reply codes
	stored  []string // message data

	hello, mail bool
	rcpts       int

	rejectCode int // reply to a rejected chunk and those after it; 0 if none was rejected
	discarded  int // octets in rejected chunks
}

func (m *model) reply(code int) { m.replies = append(m.replies, strconv.Itoa(code)) }

// run processes commands until the input ends or the server would disconnect.
func (m *model) run() {
	for m.command() {
	}
}

// readLine consumes the next command line. fault reports an invalid line, and end that no complete line remains.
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

// splitCommand returns the verb in upper case and its argument.
func splitCommand(line string) (verb, arg string) {
	verb, arg, _ = strings.Cut(strings.TrimRight(line, " \t"), " ")
	return upperASCII(verb), strings.TrimLeft(arg, " ")
}

// upperASCII converts only ASCII characters. Unicode case mapping would turn the long s in "r\u017fet" into an S.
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
		// Remove dot-stuffing: a leading dot, and one of two dots after a bare LF.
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

// normalizeText converts line endings to CRLF, and bare CR and NUL to spaces.
func normalizeText(text string) string {
	lines := lineEnd.Split(text, -1)
	for i, line := range lines {
		lines[i] = strings.NewReplacer("\r", " ", "\x00", " ").Replace(line)
	}
	return strings.Join(lines, "\r\n")
}

// isFaulty reports whether a message must be rejected under cfg.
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

// chunks processes BDAT commands until the message ends or is rejected.
func (m *model) chunks(arg string) bool {
	text := ""
	for {
		size, last, ok := m.parseSize(arg, m.discarded+len(text))
		if !ok {
			return false
		}
		if len(m.in) < size {
			return false // the reply is sent only after the whole chunk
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

// discardChunk counts the octets of a rejected chunk. The LAST chunk ends the rejected message.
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

// betweenChunks processes commands up to the next BDAT and returns its argument. ok is false if the message was
// aborted, and a nonempty arg then means that the session continues.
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
