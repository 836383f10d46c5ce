package mailbox

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"io"
	"strings"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/listing"
)

// Message is one recipient's copy of a message as served to the customer, with envelope headers prepended. Its size
// is computed without reading the message data.
type Message struct {
	folders.Copy
	From    mail.Address // envelope sender
	Arrived mail.Time
	Size    int64 // number of bytes that Open returns

	record spool.Message
	spool  spool.Reader
	signer *policy.Signer

	isDetached bool // it comes from WithEnvelope, and has no spool

	listed        *listing.Summary // see summary
	summaryLoaded bool
}

// Message looks up a copy. It returns mail.NotFound if the copy has been removed or is on hold.
func (s *Session) Message(c folders.Copy) (*Message, error) {
	if s.hidesCopy(c) {
		return nil, errGone()
	}
	item := c.Item(s.Login)
	m, ok, err := s.service.deps.Spool.Message(item.Queue, item.ID)
	if err != nil {
		return nil, err
	}
	for i := 0; ok && m.Hold == nil && i < len(m.To); i++ {
		if m.To[i].Address == c.To {
			signer := s.service.signer()
			msg := &Message{
				Copy: c, From: m.From, Arrived: m.Arrived, Size: sizeFor(&m, c.To, signer),
				record: m, spool: s.service.deps.Spool, signer: signer,
			}
			if err := s.checkVisible(msg); err != nil {
				return nil, err
			}
			return msg, nil
		}
	}
	return nil, errGone()
}

// UIDL returns the ID under which POP3 lists the message. keepImported is the result of Importer.KeepsUIDLs.
func (m *Message) UIDL(keepImported bool) string {
	l := newListing(m.Copy, &m.record, m.signer, keepImported)
	return l.UIDL()
}

// TaggedAsSpam reports whether the filter tagged the message as spam. Headers that the sender wrote have no effect.
func (m *Message) TaggedAsSpam() bool {
	sum, before, _, _ := policy.CutSummary(m.record.PrependHeaders)
	return sum.Verdict == policy.Tag && sum.Category != policy.CategoryUnscanned || strings.Contains(before, policy.SpamFlag)
}

func errGone() error { return mail.Fail(mail.NotFound, "the message no longer exists") }

// The envelope headers. The recipient appears in three, because multidrop clients differ in which they use.
const (
	returnPathPrefix  = "Return-Path: <"
	deliveredToPrefix = "\r\nDelivered-To: "
	originalToPrefix  = "\r\nX-Original-To: "
	envelopeToPrefix  = "\r\nX-Envelope-To: "
	envelopeBytes     = len(returnPathPrefix + ">" + deliveredToPrefix + originalToPrefix + envelopeToPrefix + "\r\n")
)

func sizeFor(m *spool.Message, to mail.Address, signer *policy.Signer) int64 {
	if folders.IsPlaceholder(to) {
		return m.Size
	}
	size := m.Size + int64(envelopeBytes+len(m.From)+2*len(to)+len(cmp.Or(m.OriginalTo, to)))
	if isSigned(m, signer) {
		size += int64(signer.HeaderSize(m.Arrived))
	}
	return size
}

// isSigned reports whether a message is served with an added summary header. A move to another cluster does not
// change that.
func isSigned(m *spool.Message, signer *policy.Signer) bool {
	if m.Origin != nil {
		return m.Origin.Signed && signer.Signs(m.PrependHeaders)
	}
	return signer.SignsInMailbox(m.PrependHeaders, m.Arrived)
}

// summaryHeader returns the signed summary header for a message that was stored without one (guarantee F12), or "".
// small is the whole message, or nil if it is too large for spool.Reader.ReadSmall.
func (m *Message) summaryHeader(small []byte) (string, error) {
	if folders.IsPlaceholder(m.To) || !isSigned(&m.record, m.signer) {
		return "", nil
	}
	var r io.Reader = bytes.NewReader(small)
	if small == nil {
		stored, err := m.spool.Open(&m.record)
		if err != nil {
			return "", err
		}
		defer stored.Close()
		r = stored
	}
	parsed := mimeparse.Open(r, mimeparse.Primary)
	return m.signer.Header(m.Arrived, policy.IdentityOf(parsed.Header.Get)), parsed.Err()
}

// envelopeHeaders returns the headers to prepend for some recipients of a message, or "" for a message that the
// customer uploaded.
func envelopeHeaders(m *spool.Message, recipients ...spool.Recipient) string {
	headers := []byte(returnPathPrefix + string(m.From) + ">")
	for _, r := range recipients {
		if folders.IsPlaceholder(r.Address) {
			return ""
		}
		to := string(r.Address)
		headers = append(headers, deliveredToPrefix+to+originalToPrefix+cmp.Or(string(m.OriginalTo), to)+envelopeToPrefix+to...)
	}
	return string(headers) + "\r\n"
}

// WithEnvelope converts a stored message to the form that Message.Open returns, with the envelope headers of all its
// recipients. The message can be in any queue or in the trash.
func WithEnvelope(m *spool.Message, stored io.Reader) io.Reader {
	msg := &Message{Copy: folders.Copy{ID: m.ID}, record: *m, isDetached: true}
	return msg.prepend(envelopeHeaders(m, m.To...), stored, m.Size, "")
}

// Open returns a reader for the message, with CRLF line endings and no NUL bytes. The reader holds no resources and
// may be read slowly. If it cannot supply Size bytes, it returns an error other than io.EOF, which is mail.NotFound
// if the message has been removed.
func (m *Message) Open() (io.Reader, error) {
	data, err := m.spool.ReadSmall(&m.record)
	var stored io.Reader = bytes.NewReader(data)
	if err == nil && data == nil {
		if err = m.spool.Bodies().Preload(m.record.Body, 1); err == nil { // fail here, not after the prepended headers
			stored, err = m.spool.Open(&m.record)
		}
	}
	if err != nil {
		return nil, m.notFoundOr(err)
	}
	summary, err := m.summaryHeader(data)
	if err != nil {
		return nil, m.notFoundOr(err)
	}
	return m.serve(stored, m.record.Size, summary), nil
}

// serve converts size bytes of the stored message to the form that Open returns. summary is from summaryHeader.
func (m *Message) serve(stored io.Reader, size int64, summary string) io.Reader {
	return m.prepend(envelopeHeaders(&m.record, spool.Recipient{Address: m.To}), stored, size, summary)
}

// prepend is serve with the given envelope headers.
func (m *Message) prepend(envelope string, stored io.Reader, size int64, summary string) io.Reader {
	r := &messageReader{msg: m, src: bufio.NewReaderSize(stored, 1<<10), remaining: size, inHeader: envelope != ""}
	return io.MultiReader(strings.NewReader(envelope+summary), r)
}

// notFoundOr returns mail.NotFound if the message has been removed, and err otherwise.
func (m *Message) notFoundOr(err error) error {
	if m.isDetached {
		return err
	}
	if _, ok, merr := m.spool.Message(m.record.Queue, m.ID); merr == nil && !ok {
		return errGone()
	}
	return err
}

// messageReader reads a stored message, renaming existing envelope headers and replacing NUL bytes. It never
// changes the length.
type messageReader struct {
	msg       *Message
	src       *bufio.Reader
	remaining int64
	inHeader  bool   // header lines are still being inspected
	midLine   bool   // in the middle of a long header line
	line      []byte // the part of the current header line not yet returned
}

func (r *messageReader) Read(p []byte) (n int, err error) {
	for n < len(p) && err == nil && (r.inHeader || len(r.line) > 0) {
		if len(r.line) == 0 {
			if err = r.nextLine(); len(r.line) > 0 {
				err = nil // the error recurs after this line
			}
		}
		c := copy(p[n:], r.line)
		r.line, n = r.line[c:], n+c
	}
	if n < len(p) && err == nil {
		var more int
		more, err = r.src.Read(p[n:])
		n += more
	}
	ReplaceNUL(p[:n])
	if r.remaining -= int64(n); r.remaining < 0 || err == io.EOF && r.remaining > 0 {
		err = mail.Failf(mail.Broken, "message %s does not match its recorded size of %d bytes", r.msg.ID, r.msg.record.Size)
	}
	if err != nil && err != io.EOF {
		err = r.msg.notFoundOr(err)
	}
	return n, err
}

// ReplaceNUL replaces the NUL bytes in data. Outlook hangs at a NUL byte and fetches nothing after it.
func ReplaceNUL(data []byte) {
	for i := bytes.IndexByte(data, 0); i >= 0; i = bytes.IndexByte(data, 0) {
		data[i], data = 0x80, data[i+1:]
	}
}

// nextLine reads a line of the header, or a part of a long one.
func (r *messageReader) nextLine() (err error) {
	if r.line, err = r.src.ReadSlice('\n'); !r.midLine {
		r.inHeader = len(bytes.TrimRight(r.line, "\r\n")) > 0
		renameEnvelopeHeader(r.line)
	}
	if r.midLine = err == bufio.ErrBufferFull; r.midLine {
		return nil
	}
	return err
}

// renameEnvelopeHeader renames, in place, a header of the original message that could be mistaken for an envelope
// header. Otherwise any sender could control how a customer's mail is sorted. The new name has the same length.
func renameEnvelopeHeader(line []byte) {
	for _, f := range [...]struct{ name, replacement string }{
		{"Return-Path", "Old-RetPath"},
		{"Delivered-To", "Old-Deliv-To"},
		{"X-Original-To", "Old-X-Orig-To"},
		{"X-Envelope-To", "Old-X-Envl-To"},
		{"Envelope-To", "Old-Envl-To"},
		{"X-RCPT-TO", "Old-XRCPT"},
	} {
		if n := len(f.name); len(line) > n && strings.IndexByte(": \t\r", line[n]) >= 0 && strings.EqualFold(string(line[:n]), f.name) {
			copy(line, f.replacement)
			return
		}
	}
}

// uidl returns the permanent unique ID of a copy (RFC 1939, UIDL). It depends only on values stored at arrival.
// Message IDs can repeat after a backup is restored, so it includes a hash of the arrival time in microseconds.
func uidl(c folders.Copy, arrived mail.Time) string {
	var buf [8 + 256]byte
	sum := sha256.Sum256(append(binary.BigEndian.AppendUint64(buf[:0], uint64(arrived)), c.To...))
	return c.ID.String() + "." + base32.HexEncoding.EncodeToString(sum[:10])
}
