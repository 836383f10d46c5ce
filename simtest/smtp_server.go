package simtest

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"bsmtpd/simtest/simnet"
)

// Delivery is a message that a Server has stored for one recipient.
type Delivery struct {
	Number         int    // message number, parsed from Data
	From           string // envelope sender
	To             string
	At             time.Time
	Data           []byte
	unacknowledged bool // stored, but the client did not get the normal 250 reply
	conn           *connRecord
}

// connRecord describes one connection to a Server.
type connRecord struct {
	server   *Server
	from     netip.Addr
	start    time.Time
	end      time.Time
	clean    bool // ended with QUIT, after all replies were sent
	open     bool
	messages []int // message numbers, in the order of the MAIL commands
}

// wasClean reports whether the connection ended with QUIT, so that the node has received all replies.
func (c *connRecord) wasClean() bool {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	return c.clean
}

// Server is a simulated SMTP server of a customer or a remote domain.
type Server struct {
	w       *World
	name    string
	domain  string
	addr    netip.Addr
	machine *simnet.Machine

	mu            sync.Mutex // guards the fields below
	rng           *rand.Rand
	behavior      Behavior
	deliveries    []Delivery
	conns         []*connRecord
	greylist      map[string]time.Time // time of the first attempt, by sender and recipient
	poisonMessage int                  // see setPoisonMessage
}

// newServer starts a server for a domain.
func (w *World) newServer(name, domain string, addr netip.Addr) *Server {
	s := &Server{w: w, name: name, domain: domain, addr: addr, machine: w.Net.AddMachine(addr), rng: w.random.stream("server " + name),
		greylist: map[string]time.Time{}}
	w.peers.servers = append(w.peers.servers, s)
	s.listen()
	return s
}

func (s *Server) listen() {
	l, err := s.machine.Listen("tcp", netip.AddrPortFrom(s.addr, 25).String())
	if err != nil {
		s.w.Fatalf("server %s: %v", s.name, err)
	}
	simnet.ReadPerPacket(l)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go s.serve(c)
		}
	}()
}

// SetBehavior changes how the server handles subsequent commands.
func (s *Server) SetBehavior(behavior Behavior) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.behavior = behavior
}

// setPoisonMessage makes the server drop the connection instead of accepting the message with the given number.
// Zero clears the fault.
func (s *Server) setPoisonMessage(number int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.poisonMessage = number
}

func (s *Server) isPoisonSender(from string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.poisonMessage != 0 && s.poisonMessage == numberFromSender(strings.Trim(from, "<>"))
}

// Deliveries returns the deliveries so far, in order.
func (s *Server) Deliveries() []Delivery {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]Delivery(nil), s.deliveries...)
}

// MessageNumbers returns the message numbers of the deliveries so far, in order.
func (s *Server) MessageNumbers() []int {
	var out []int
	for _, delivery := range s.Deliveries() {
		out = append(out, delivery.Number)
	}
	return out
}

// Connections returns a record of each connection so far.
func (s *Server) Connections() []connRecord {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []connRecord
	for _, c := range s.conns {
		out = append(out, *c)
	}
	return out
}

func (s *Server) currentBehavior() Behavior {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.behavior
}

// shouldFault decides at random, by behavior.Probability, whether a fault occurs now.
func (s *Server) shouldFault(behavior *Behavior) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return behavior.Probability == 0 || s.rng.Float64() < behavior.Probability
}

// injectFault is like shouldFault, but also counts the fault for World.Coverage.
func (sess *serverSession) injectFault(behavior *Behavior, fault, stage string) bool {
	hit := sess.server.shouldFault(behavior)
	if hit {
		sess.server.w.countFault("a server %s at %s", fault, stage)
	}
	return hit
}

// serverSession is the state of one SMTP connection to a Server.
type serverSession struct {
	server *Server
	conn   net.Conn
	r      *bufio.Reader
	record *connRecord
	fixup  *pixFixup

	from     string
	to       []string
	body     bytes.Buffer // BDAT chunks received so far
	accepted int

	repliedEarly bool // a reply was sent during the message data; the client treats it as the final one
}

// disconnectError makes the server drop the connection.
type disconnectError struct{ error }

func (s *Server) serve(c net.Conn) {
	from := c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr()
	sess := &serverSession{server: s, conn: c, record: &connRecord{server: s, from: from, start: time.Now(), open: true}}
	s.mu.Lock()
	s.conns = append(s.conns, sess.record)
	pix := s.behavior.PIX
	s.mu.Unlock()
	if pix {
		sess.fixup = &pixFixup{r: c}
		sess.r = bufio.NewReader(sess.fixup)
	} else {
		sess.r = bufio.NewReader(c)
	}
	clean := sess.run() == nil
	c.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	sess.record.clean, sess.record.open, sess.record.end = clean, false, time.Now()
}

// applyFaults injects the delay and faults that the server's Behavior sets for a stage. It reports whether it sent
// a reply in place of the normal one.
func (sess *serverSession) applyFaults(stage string) (replied bool, err error) {
	behavior := sess.server.currentBehavior()
	if behavior.Delay > 0 {
		time.Sleep(behavior.Delay)
	}
	switch {
	case behavior.HangAt == stage && sess.injectFault(&behavior, "hangs", stage):
		io.Copy(io.Discard, sess.conn) // until the client disconnects
		return false, disconnectError{io.EOF}
	case behavior.DropAt == stage && sess.injectFault(&behavior, "drops the connection", stage):
		return false, disconnectError{io.EOF}
	case behavior.Replies[stage] != "" && sess.injectFault(&behavior, "says "+strings.Fields(behavior.Replies[stage])[0], stage):
		return true, sess.writeReply(behavior.Replies[stage])
	}
	return false, nil
}

func (sess *serverSession) writeReply(text string) error {
	_, err := sess.conn.Write([]byte(strings.ReplaceAll(text, "\n", "\r\n") + "\r\n"))
	return err
}

// reply applies the faults for a stage and, if none occurs, sends text. It reports whether it sent that normal
// reply.
func (sess *serverSession) reply(stage, text string) (normal bool, err error) {
	replied, err := sess.applyFaults(stage)
	if err != nil || replied {
		return false, err
	}
	return true, sess.writeReply(text)
}

// run serves the SMTP session. It returns nil after QUIT, or an error if the connection is lost.
func (sess *serverSession) run() error {
	if _, err := sess.applyFaults(stageConnect); err != nil {
		return err
	}
	banner := "220 " + sess.server.name + ".example ESMTP"
	if sess.fixup != nil {
		banner = "220 " + strings.Repeat("*", 30) + "2" + strings.Repeat("*", 12) + "0*" // as masked by a PIX firewall
	}
	if _, err := sess.reply(stageGreeting, banner); err != nil {
		return err
	}
	for {
		line, err := sess.r.ReadString('\n')
		if err != nil {
			return err
		}
		verb, arg, _ := strings.Cut(strings.TrimRight(line, "\r\n"), " ")
		if strings.EqualFold(verb, "QUIT") {
			_, err := sess.reply(stageQuit, "221 bye")
			return err
		}
		if err := sess.handleCommand(strings.ToUpper(verb), arg); err != nil {
			return err
		}
	}
}

func (sess *serverSession) handleCommand(verb, arg string) error {
	switch verb {
	case "EHLO":
		return sess.ehlo()
	case "HELO":
		_, err := sess.reply(stageHello, "250 "+sess.server.name)
		return err
	case "STARTTLS":
		return sess.startTLS()
	case "MAIL":
		return sess.mail(arg)
	case "RCPT":
		return sess.rcpt(arg)
	case "DATA":
		return sess.data()
	case "BDAT":
		return sess.bdat(arg)
	case "RSET":
		sess.reset()
		return sess.writeReply("250 2.0.0 ok")
	}
	return sess.writeReply("500 5.5.2 what?")
}

func (sess *serverSession) reset() {
	sess.from, sess.to, sess.repliedEarly = "", nil, false
	sess.body.Reset()
}

func (sess *serverSession) ehlo() error {
	behavior := sess.server.currentBehavior()
	switch {
	case behavior.HELOOnly || sess.fixup != nil:
		return sess.writeReply("500 5.5.1 what?")
	case behavior.NoPipelining:
		_, err := sess.reply(stageHello, "250-"+sess.server.name+"\n250-8BITMIME\n250 SIZE 52428800")
		return err
	}
	_, err := sess.reply(stageHello, "250-"+sess.server.name+sess.tlsExtensions(behavior)+"\n250-PIPELINING\n250-8BITMIME\n250-SIZE 52428800\n250-DSN\n250-ENHANCEDSTATUSCODES\n250 CHUNKING")
	return err
}

var pathPattern = regexp.MustCompile(`<([^>]*)>`)

func parsePath(arg string) string {
	if match := pathPattern.FindStringSubmatch(arg); match != nil {
		return match[1]
	}
	return ""
}

func (sess *serverSession) mail(arg string) error {
	sess.reset()
	from := parsePath(arg)
	if n := numberFromSender(from); n > 0 {
		sess.server.mu.Lock()
		sess.record.messages = append(sess.record.messages, n)
		sess.server.mu.Unlock()
	}
	behavior := sess.server.currentBehavior()
	if behavior.MaxPerConn > 0 && sess.accepted >= behavior.MaxPerConn {
		if behavior.LimitReply != "" {
			return sess.writeReply(behavior.LimitReply)
		}
		sess.writeReply("421 4.7.0 enough for today")
		return disconnectError{io.EOF}
	}
	if limit := behavior.MaxPerMinute; limit > 0 {
		if d := sess.server.Deliveries(); len(d) >= limit && time.Since(d[len(d)-limit].At) < time.Minute {
			sess.writeReply("421 4.4.2 rate limit exceeded")
			return disconnectError{io.EOF}
		}
	}
	normal, err := sess.reply(stageMail, "250 2.1.0 ok")
	if normal {
		sess.from = "<" + from + ">"
	}
	return err
}

func (sess *serverSession) rcpt(arg string) error {
	to := parsePath(arg)
	switch {
	case sess.from == "":
		return sess.writeReply("503 5.5.1 MAIL first")
	case strings.HasPrefix(to, "nobody"):
		return sess.writeReply("550 5.1.1 <" + to + ">: there is no such person here")
	case sess.server.isUserMissing(to):
		sess.server.w.countFault("a new server does not have a user yet")
		return sess.writeReply("550 5.1.1 <" + to + ">: " + newServerReply)
	case sess.isGreylisted(to):
		return sess.writeReply("451 4.7.1 greylisted, come again in 5 minutes")
	}
	normal, err := sess.reply(stageRcpt, "250 2.1.5 ok")
	if normal {
		sess.to = append(sess.to, to)
	}
	return err
}

// isGreylisted reports whether greylisting defers the recipient, and records a first attempt.
func (sess *serverSession) isGreylisted(to string) bool {
	s := sess.server
	s.mu.Lock()
	defer s.mu.Unlock()
	key := sess.from + " " + to
	first, known := s.greylist[key]
	if !known {
		first = time.Now()
		s.greylist[key] = first
	}
	return time.Since(first) < s.behavior.Greylist
}

func (sess *serverSession) data() error {
	if len(sess.to) == 0 {
		return sess.writeReply("503 5.5.1 RCPT first")
	}
	sess.fixup.setInData(true)
	defer sess.fixup.setInData(false)
	if normal, err := sess.reply(stageData, "354 go on"); err != nil || !normal {
		return err
	}
	var b bytes.Buffer
	for {
		line, err := sess.r.ReadBytes('\n')
		if err != nil {
			return err
		}
		if string(line) == ".\r\n" {
			return sess.acceptMessage(b.Bytes())
		}
		if b.Len() == 0 {
			if err := sess.applyBodyFaults(); err != nil {
				return err
			}
		}
		b.Write(bytes.TrimPrefix(line, []byte(".")))
	}
}

func (sess *serverSession) bdat(arg string) error {
	size, last, _ := strings.Cut(arg, " ")
	n, err := strconv.Atoi(size)
	if err != nil {
		return disconnectError{err}
	}
	if _, err := io.CopyN(&sess.body, sess.r, int64(n/2)); err != nil {
		return err
	}
	if err := sess.applyBodyFaults(); err != nil {
		return err
	}
	if _, err := io.CopyN(&sess.body, sess.r, int64(n-n/2)); err != nil {
		return err
	}
	if len(sess.to) == 0 {
		return sess.writeReply("503 5.5.1 RCPT first")
	}
	if last == "" {
		return sess.writeReply("250 2.0.0 ok")
	}
	return sess.acceptMessage(sess.body.Bytes())
}

// applyBodyFaults injects the faults for stageBody. A reply at this stage is an extra one: the message is still
// stored, but the client has reason to assume that it was not.
func (sess *serverSession) applyBodyFaults() error {
	replied, err := sess.applyFaults(stageBody)
	sess.repliedEarly = sess.repliedEarly || replied
	return err
}

// acceptMessage stores and acknowledges a message, unless a fault intervenes.
func (sess *serverSession) acceptMessage(data []byte) error {
	early := sess.repliedEarly
	if sess.server.isPoisonSender(sess.from) {
		return disconnectError{io.EOF}
	}
	if replied, err := sess.applyFaults(stageEndOfData); err != nil || replied {
		sess.reset()
		return err
	}
	if sess.server.rejectsEightBit(data) {
		sess.reset()
		return sess.writeReply("554 5.6.1 Body type not supported")
	}
	if behavior := sess.server.currentBehavior(); behavior.DiscardSilently && sess.server.shouldFault(&behavior) {
		sess.reset()
		return sess.writeReply("250 2.0.0 kept")
	}
	data = bytes.Clone(data)
	sess.server.mu.Lock()
	first := len(sess.server.deliveries)
	for _, to := range sess.to {
		sess.server.deliveries = append(sess.server.deliveries, Delivery{Number: numberFromData(data), From: strings.Trim(sess.from, "<>"), To: to, At: time.Now(), Data: data, conn: sess.record})
	}
	end := len(sess.server.deliveries)
	sess.server.mu.Unlock()
	sess.accepted++
	sess.reset()
	normal, err := sess.reply(stageStored, fmt.Sprintf("250 2.0.0 kept as %d", sess.accepted))
	sess.server.mu.Lock()
	defer sess.server.mu.Unlock()
	for i := first; i < end; i++ {
		sess.server.deliveries[i].unacknowledged = !normal || early
	}
	return err
}
