package simtest

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/simtest/simnet"
)

// Message is a test message in the ledger. Its number appears in its data and its default sender address, so that
// it can be identified wherever it ends up.
type Message struct {
	Number int
	From   string
	To     []string
	Data   []byte // with CRLF line endings, without dot-stuffing

	Params      string // parameters of MAIL, each with a leading space
	NotifyNever bool   // every RCPT has NOTIFY=NEVER
	Converted   []byte // the 7-bit form that must arrive instead of Data; nil if Data must arrive

	mu              sync.Mutex // guards the fields below
	acceptances     []Acceptance
	unknownOutcomes int // number of attempts in which the message may or may not have been accepted
	lastReply       string
	lossAllowed     bool
	submitter       string // see submittingAccount
}

func (m *Message) requestsDSN() bool { return m.From != "" && !m.NotifyNever }

// AllowLoss exempts the message from checkNothingIsLost, for example because its bounce is expected to be
// undeliverable.
func (m *Message) AllowLoss() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lossAllowed = true
}

func (m *Message) isLossAllowed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lossAllowed
}

// Acceptance records that a node accepted a message with a 250 reply.
type Acceptance struct {
	ID      mail.ID
	To      []string // accepted recipients
	At      time.Time
	Latency time.Duration // from the end of data to the 250 reply
}

// Acceptances returns one entry for each time the message was accepted.
func (m *Message) Acceptances() []Acceptance {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.acceptances)
}

// IsAccepted reports whether the message was accepted at least once.
func (m *Message) IsAccepted() bool { return len(m.Acceptances()) > 0 }

// LastReply returns the last reply or error of the most recent attempt to send the message.
func (m *Message) LastReply() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lastReply
}

func (m *Message) numUnknownOutcomes() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.unknownOutcomes
}

// ledger records all test messages and the outcomes that their senders observed.
type ledger struct {
	mu         sync.Mutex // guards the fields below
	messages   map[int]*Message
	lastNumber int
}

func (l *ledger) all() []*Message {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]*Message, 0, len(l.messages))
	for n := 1; n <= l.lastNumber; n++ {
		out = append(out, l.messages[n])
	}
	return out
}

var (
	senderNumberPattern = regexp.MustCompile(`^m(\d+)@` + regexp.QuoteMeta(senderDomain) + `$`)
	headerNumberPattern = regexp.MustCompile(`(?m)^X-Letter: (\d+)\r?$`)
)

// numberFromSender returns the message number in a sender address, or 0 if there is none.
func numberFromSender(from string) int {
	return firstNumber(senderNumberPattern.FindStringSubmatch(from))
}

// numberFromData returns the message number in a message's header, or in the header that a DSN quotes. It returns 0
// if there is none.
func numberFromData(data []byte) int {
	return firstNumber(headerNumberPattern.FindStringSubmatch(string(data)))
}

// numberFromHeader is like numberFromData, but returns 0 for a DSN.
func numberFromHeader(data []byte) int {
	header, _, _ := bytes.Cut(data, []byte("\r\n\r\n"))
	return numberFromData(header)
}

func firstNumber(match []string) int {
	if match == nil {
		return 0
	}
	n, _ := strconv.Atoi(match[1])
	return n
}

// maxLineLen bounds the length of the body lines that NewMessage generates.
const maxLineLen = 70

// NewMessage creates a message and adds it to the ledger. The message has size bytes, but at least a header and one
// line. A recipient without "@" is an account name, and is replaced by an address in that account's domain.
func (w *World) NewMessage(size int, to ...string) *Message {
	l := &w.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastNumber++
	m := &Message{Number: l.lastNumber, From: fmt.Sprintf("m%d@%s", l.lastNumber, senderDomain)}
	for _, t := range to {
		if !strings.Contains(t, "@") {
			t = fmt.Sprintf("r%d@%s", l.lastNumber, w.peers.account(t).domain)
		}
		m.To = append(m.To, t)
	}
	var b bytes.Buffer
	b.Grow(size)
	fmt.Fprintf(&b, "From: <%s>\r\nSubject: letter %d\r\nX-Letter: %d\r\n\r\n", m.From, m.Number, m.Number)
	lineEnd := fmt.Sprintf(" of letter %d\r\n", m.Number)
	for i := int64(0); b.Len() < size-maxLineLen; i++ {
		b.WriteString(".."[:i%3])
		b.WriteString(" line ")
		b.Write(strconv.AppendInt(b.AvailableBuffer(), i, 10))
		b.WriteString(lineEnd)
	}
	fmt.Fprintf(&b, "%s\r\n", strings.Repeat("x", max(0, size-2-b.Len())))
	m.Data = b.Bytes()
	l.messages[m.Number] = m
	return m
}

// NewRegularMessage is like NewMessage for an account, but all messages of the nth correspondent have the same envelope.
// They must not bounce, because a DSN is recognized by its recipient.
func (w *World) NewRegularMessage(n, size int, account string) *Message {
	m := w.NewMessage(size, "regular@"+string(w.peers.account(account).domain))
	m.From = fmt.Sprintf("regular%d@%s", n, senderDomain)
	return m
}

// smallMessageSize is the message size for tests in which size does not matter.
const smallMessageSize = 600

// SendMail sends n new messages over one connection to the given recipients, or by default to the first account. It
// fails the test unless all are accepted.
func (w *World) SendMail(n int, to ...string) []*Message {
	w.t.Helper()
	out := w.TrySendMail(n, to...)
	for _, m := range out {
		if !m.IsAccepted() {
			w.Fatalf("message %d was not accepted: %s", m.Number, m.LastReply())
		}
	}
	return out
}

// TrySendMail is like SendMail, but the messages need not be accepted.
func (w *World) TrySendMail(n int, to ...string) []*Message {
	if len(to) == 0 {
		to = []string{string(w.peers.defaultAccount)}
	}
	var out []*Message
	for range n {
		out = append(out, w.NewMessage(smallMessageSize, to...))
	}
	w.Send(out...)
	return out
}

// Send sends messages over one connection, as an external mail server would, and records each outcome in the
// ledger. If the connection is lost, the remaining messages are not attempted. Send is safe for concurrent use.
func (w *World) Send(messages ...*Message) error { return w.sendFrom(w.senders, messages...) }

func (w *World) sendFrom(machine *simnet.Machine, messages ...*Message) error {
	c, err := w.dialAnyNode(machine)
	if err != nil {
		for _, m := range messages {
			m.setLastReply(err.Error())
		}
		return err
	}
	defer c.conn.Close()
	for _, m := range messages {
		if err := c.send(m); err != nil {
			m.setLastReply(err.Error())
			return err
		}
	}
	c.command("QUIT")
	return nil
}

func (m *Message) setLastReply(reply string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lastReply = reply
}

// smtpClient is a sender's SMTP connection to a node.
type smtpClient struct {
	w    *World
	conn net.Conn
	r    *bufio.Reader
}

// SMTP client timeouts (RFC 5321 section 4.5.3.2).
const (
	dialTimeout  = 30 * time.Second
	replyTimeout = 5 * time.Minute
	dataTimeout  = 10 * time.Minute
)

// dial opens an SMTP session from the external senders' machine to the first node that responds.
func (w *World) dial() (c *smtpClient, err error) { return w.dialAnyNode(w.senders) }

func (w *World) dialAnyNode(machine *simnet.Machine) (c *smtpClient, err error) {
	for _, n := range w.cluster.shuffled() {
		if c, err = w.dialNode(machine, n, dialTimeout); err == nil {
			return c, nil
		}
	}
	return nil, err
}

func (w *World) dialNode(machine *simnet.Machine, n *Node, timeout time.Duration) (*smtpClient, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := machine.Dial(ctx, "tcp", netip.Addr{}, netip.AddrPortFrom(n.addr, 25).String())
	if err != nil {
		return nil, err
	}
	c := &smtpClient{w, conn, bufio.NewReader(conn)}
	err = c.expectOK(c.readReply(replyTimeout))
	if err == nil {
		err = c.expectOK(c.command("EHLO relay." + senderDomain))
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return c, nil
}

// smtpReply holds the code and the last line of a node's reply.
type smtpReply struct {
	code int
	text string
}

func (r smtpReply) isPositive() bool { return r.code/100 == 2 || r.code == 354 }

// readReply reads a reply of one or more lines.
func (c *smtpClient) readReply(timeout time.Duration) (smtpReply, error) {
	c.conn.SetReadDeadline(time.Now().Add(timeout))
	var r smtpReply
	for {
		line, err := c.r.ReadString('\n')
		if err != nil {
			return r, err
		}
		line = strings.TrimRight(line, "\r\n")
		if len(line) < 4 {
			return r, fmt.Errorf("the node said %q", line)
		}
		r.code, err = strconv.Atoi(line[:3])
		if err != nil {
			return r, fmt.Errorf("the node said %q", line)
		}
		r.text = line
		if line[3] == ' ' {
			return r, nil
		}
	}
}

func (c *smtpClient) command(line string) (smtpReply, error) {
	c.conn.SetWriteDeadline(time.Now().Add(replyTimeout))
	if _, err := c.conn.Write([]byte(line + "\r\n")); err != nil {
		return smtpReply{}, err
	}
	return c.readReply(replyTimeout)
}

// replyError is a negative reply that ends a transaction or a connection.
type replyError struct{ smtpReply }

func (r replyError) Error() string { return r.text }

func (c *smtpClient) expectOK(r smtpReply, err error) error {
	if err == nil && !r.isPositive() {
		err = replyError{r}
	}
	return err
}

// send sends one message and records the outcome in m. An error means that the connection is no longer usable.
func (c *smtpClient) send(m *Message) error {
	accepted, err := c.sendEnvelope(m)
	if err != nil || len(accepted) == 0 {
		return err
	}
	r, err := c.command("DATA")
	if err != nil {
		return err
	}
	m.setLastReply(r.text)
	if r.code != 354 {
		return c.errIfClosing(r)
	}
	c.conn.SetWriteDeadline(time.Now().Add(dataTimeout))
	if _, err := c.conn.Write(dotStuff(m.Data)); err != nil {
		return err // the end of data was not sent, so the message cannot have been accepted
	}
	sentAt := time.Now()
	r, err = c.readReply(dataTimeout)
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case err != nil:
		m.unknownOutcomes++
		return err
	case r.code == 250:
		id, err := mail.ParseID(r.text[strings.LastIndexByte(r.text, ' ')+1:])
		if err != nil {
			return fmt.Errorf("no ID in %q: %w", r.text, err)
		}
		m.acceptances = append(m.acceptances, Acceptance{ID: id, To: accepted, At: time.Now(), Latency: time.Since(sentAt)})
	case r.code == 451 || r.code == 421:
		m.unknownOutcomes++ // a node replies 451 if the outcome of the commit is unknown
	}
	m.lastReply = r.text
	return c.errIfClosing(r)
}

// errIfClosing returns an error if r announces that the server is closing the connection.
func (c *smtpClient) errIfClosing(r smtpReply) error {
	if r.code == 421 {
		return replyError{r}
	}
	return nil
}

// sendEnvelope sends MAIL and RCPT and returns the accepted recipients. If there are none, the message was
// rejected.
func (c *smtpClient) sendEnvelope(m *Message) (accepted []string, err error) {
	r, err := c.command("MAIL FROM:<" + m.From + ">" + m.Params)
	if err != nil {
		return nil, err
	}
	m.setLastReply(r.text)
	if !r.isPositive() {
		return nil, c.errIfClosing(r)
	}
	params := ""
	if m.NotifyNever {
		params = " NOTIFY=NEVER"
	}
	for _, to := range m.To {
		if r, err = c.command("RCPT TO:<" + to + ">" + params); err != nil {
			return nil, err
		}
		m.setLastReply(r.text)
		if r.isPositive() {
			accepted = append(accepted, to)
		} else if r.code == 421 {
			return nil, replyError{r}
		}
	}
	if len(accepted) == 0 {
		_, err = c.command("RSET")
	}
	return accepted, err
}

// dotStuff returns data encoded for the DATA command, including the end-of-data marker.
func dotStuff(data []byte) []byte {
	b := bytes.ReplaceAll(data, []byte("\r\n."), []byte("\r\n.."))
	if bytes.HasPrefix(b, []byte(".")) {
		b = append([]byte("."), b...)
	}
	return append(b[:len(b):len(b)], ".\r\n"...)
}

// SendAndAbort sends a message up to the given stage, stays silent for the idle time, and disconnects. If the final
// dot was sent, the message may still have been accepted.
func (w *World) SendAndAbort(m *Message, stage string, idle time.Duration) {
	c, err := w.dialUntil(stage)
	if err != nil {
		return
	}
	defer c.conn.Close()
	c.sendUntil(m, stage)
	if idle > 0 {
		w.SleepUnlessDone(idle)
	}
}

// sendUntil runs a mail transaction up to the given stage.
func (c *smtpClient) sendUntil(m *Message, stage string) {
	for _, step := range []struct{ stage, line string }{{stageMail, "MAIL FROM:<" + m.From + ">"}, {stageRcpt, "RCPT TO:<" + m.To[0] + ">"}, {stageData, "DATA"}} {
		if stage == stageConnect || stage == stageHello {
			return
		}
		c.conn.SetWriteDeadline(time.Now().Add(replyTimeout))
		if _, err := c.conn.Write([]byte(step.line + "\r\n")); err != nil || step.stage == stage {
			return
		}
		if r, err := c.readReply(replyTimeout); err != nil || !r.isPositive() {
			return
		}
	}
	data := dotStuff(m.Data)
	switch stage {
	case stageBody:
		data = data[:len(data)/2]
	case stageEndOfData: // omit only the final dot
		data = data[:len(data)-len(".\r\n")]
	default:
		m.mu.Lock()
		m.unknownOutcomes++
		m.mu.Unlock()
	}
	c.conn.SetWriteDeadline(time.Now().Add(dataTimeout))
	c.conn.Write(data)
}

// dialUntil is like dial, but for stageConnect it skips the greeting and EHLO.
func (w *World) dialUntil(stage string) (*smtpClient, error) {
	if stage != stageConnect {
		return w.dial()
	}
	ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
	defer cancel()
	conn, err := w.senders.Dial(ctx, "tcp", netip.Addr{}, netip.AddrPortFrom(w.cluster.shuffled()[0].addr, 25).String())
	return &smtpClient{w, conn, bufio.NewReader(conn)}, err
}
