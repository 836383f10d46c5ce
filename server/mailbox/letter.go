package mailbox

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"io"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Letter is one recipient's copy of a message, as customers get it: behind the fields that tell its
// envelope. Its size is known without a look at its text.
type Letter struct {
	folders.Copy
	From    mail.Address // of the envelope
	Arrived mail.Time
	Size    int64 // bytes that Open gives

	message spool.Message
	spool   spool.Reader
}

// Letter finds a copy; mail.NotFound: it has left.
func (v *Visit) Letter(c folders.Copy) (*Letter, error) {
	it := c.Item(v.Login)
	m, ok, err := v.desk.deps.Spool.Message(it.Queue, it.ID)
	if err != nil {
		return nil, err
	}
	for i := 0; ok && m.Hold == nil && i < len(m.To); i++ {
		if m.To[i].Address == c.To {
			return &Letter{Copy: c, From: m.From, Arrived: m.Arrived, Size: sizeFor(&m, c.To), message: m, spool: v.desk.deps.Spool}, nil
		}
	}
	return nil, errGone()
}

func errGone() error { return mail.Fail(mail.NotFound, "the message no longer exists") }

// Programs that sort a whole domain's mail differ in the field in which they look for the recipient.
const (
	senderField   = "Return-Path: <"
	firstField    = ">\r\nDelivered-To: "
	secondField   = "\r\nX-Original-To: "
	thirdField    = "\r\nX-Envelope-To: "
	envelopeBytes = len(senderField + firstField + secondField + thirdField + "\r\n")
)

func sizeFor(m *spool.Message, to mail.Address) int64 {
	if folders.IsPlaceholder(to) {
		return m.Size
	}
	return m.Size + int64(envelopeBytes+len(m.From)+3*len(to))
}

// envelope stands before the text, but for a message that its customer has stored himself.
func (l *Letter) envelope() string {
	if folders.IsPlaceholder(l.To) {
		return ""
	}
	to := string(l.To)
	return senderField + string(l.From) + firstField + to + secondField + to + thirdField + to + "\r\n"
}

// Open gives the text, with CRLF at the end of its lines and without zero bytes. It holds nothing open, and
// may be read slowly. Where it cannot give all of Size it ends with an error, not with io.EOF: mail.NotFound
// if the message has left meanwhile.
func (l *Letter) Open() (io.Reader, error) {
	whole, err := l.spool.ReadSmall(&l.message)
	var stored io.Reader = bytes.NewReader(whole)
	if err == nil && whole == nil {
		stored, err = l.spool.Open(&l.message)
	}
	if err != nil {
		return nil, l.unless(err)
	}
	envelope := l.envelope()
	t := &text{of: l, from: bufio.NewReaderSize(stored, 1<<10), left: l.message.Size, header: envelope != ""}
	return io.MultiReader(strings.NewReader(envelope), t), nil
}

// unless is err if the message is still there.
func (l *Letter) unless(err error) error {
	if _, ok, merr := l.spool.Message(l.message.Queue, l.ID); merr == nil && !ok {
		return errGone()
	}
	return err
}

// text reads what is stored, and changes bytes of it but not their number.
type text struct {
	of     *Letter
	from   *bufio.Reader
	left   int64
	header bool   // fields are still looked at
	amid   bool   // in a line of the header
	line   []byte // what was read of that, and is not given yet
}

func (t *text) Read(p []byte) (n int, err error) {
	for n < len(p) && err == nil && (t.header || len(t.line) > 0) {
		if len(t.line) == 0 {
			if err = t.nextLine(); len(t.line) > 0 {
				err = nil // it is met again behind this line
			}
		}
		c := copy(p[n:], t.line)
		t.line, n = t.line[c:], n+c
	}
	if n < len(p) && err == nil {
		var more int
		more, err = t.from.Read(p[n:])
		n += more
	}
	for rest := p[:n]; ; { // Outlook hangs at a zero byte, and fetches nothing behind it
		i := bytes.IndexByte(rest, 0)
		if i < 0 {
			break
		}
		rest[i], rest = 0x80, rest[i+1:]
	}
	if t.left -= int64(n); t.left < 0 || err == io.EOF && t.left > 0 {
		err = mail.Fail(mail.Broken, fmt.Sprintf("message %s does not match its recorded size of %d bytes", t.of.ID, t.of.message.Size))
	}
	if err != nil && err != io.EOF {
		err = t.of.unless(err)
	}
	return n, err
}

// nextLine reads a line of the header, or a part of a long one.
func (t *text) nextLine() (err error) {
	if t.line, err = t.from.ReadSlice('\n'); !t.amid {
		t.header = len(bytes.TrimRight(t.line, "\r\n")) > 0
		disarm(t.line)
	}
	if t.amid = err == bufio.ErrBufferFull; t.amid {
		return nil
	}
	return err
}

// disarm renames a field that came with the message and would be taken for one of its envelope:
// any sender could steer how a customer's mail is sorted. The new name is as long as the old one.
func disarm(line []byte) {
	for _, f := range [...]struct{ name, as string }{
		{"Return-Path", "Old-RetPath"},
		{"Delivered-To", "Old-Deliv-To"},
		{"X-Original-To", "Old-X-Orig-To"},
		{"X-Envelope-To", "Old-X-Envl-To"},
		{"Envelope-To", "Old-Envl-To"},
		{"X-RCPT-TO", "Old-XRCPT"},
	} {
		if n := len(f.name); len(line) > n && strings.IndexByte(": \t\r", line[n]) >= 0 && strings.EqualFold(string(line[:n]), f.name) {
			copy(line, f.as)
			return
		}
	}
}

// identifier is a copy's for ever (RFC 1939, UIDL). It is made of what was stored when the message
// came, and never changes. An ID alone comes again after a backup was restored; with the microsecond
// of its arrival it does not.
func identifier(c folders.Copy, arrived mail.Time) string {
	var in [8 + 256]byte
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(in[:0], uint64(arrived)), c.To...))
	return c.ID.String() + "." + base32.HexEncoding.EncodeToString(sum[:10])
}
