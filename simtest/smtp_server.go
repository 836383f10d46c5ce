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
)

// Delivery is a message that a server has taken.
type Delivery struct {
	Number         int    // its number, read from its text
	From           string // envelope
	To             string
	At             time.Time
	Data           []byte
	unacknowledged bool // it was kept, and something else was said
	conn           *connRecord
}

// connRecord is one connection to a server.
type connRecord struct {
	server   *Server
	from     netip.Addr
	start    time.Time
	end      time.Time
	clean    bool // it ended with QUIT, after all replies were given
	open     bool
	messages []int // in the order in which MAIL named them
}

// wasClean reports whether the node has got all replies.
func (c *connRecord) wasClean() bool {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	return c.clean
}

// Server is a mail server, of a customer or of somebody in the world.
type Server struct {
	w       *World
	name    string
	domain  string
	addr    netip.Addr
	machine *Machine

	mu            sync.Mutex // guards what follows
	rng           *rand.Rand
	behavior      Behavior
	deliveries    []Delivery
	conns         []*connRecord
	greylist      map[string]time.Time // greylist: sender and recipient, first try
	poisonMessage int                  // a letter at which it breaks off; 0: none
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
	l.(*listener).perPacket = true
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

// SetBehavior changes the server's manner, for commands from now on.
func (s *Server) SetBehavior(behavior Behavior) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.behavior = behavior
}

// setPoisonMessage lets the server break off in the middle of a letter; 0: of none.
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

// Deliveries are the messages taken so far, in order.
func (s *Server) Deliveries() []Delivery {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]Delivery(nil), s.deliveries...)
}

// MessageNumbers are the numbers of the messages taken so far, in order.
func (s *Server) MessageNumbers() []int {
	var out []int
	for _, delivery := range s.Deliveries() {
		out = append(out, delivery.Number)
	}
	return out
}

// Connections is how many connections have come so far.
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

// shouldFault reports whether a manner's fault happens now.
func (s *Server) shouldFault(behavior *Behavior) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return behavior.Probability == 0 || s.rng.Float64() < behavior.Probability
}

// injectFault is strikes for a fault at a stage, which is counted.
func (sess *serverSession) injectFault(behavior *Behavior, fault, stage string) bool {
	hit := sess.server.shouldFault(behavior)
	if hit {
		sess.server.w.countFault("a server %s at %s", fault, stage)
	}
	return hit
}

// serverSession is one connection's.
type serverSession struct {
	server *Server
	conn   net.Conn
	r      *bufio.Reader
	record *connRecord
	fixup  *pixFixup

	from     string
	to       []string
	body     bytes.Buffer // of BDAT
	accepted int

	repliedEarly bool // something was said in the middle of the message, and taken for its answer
}

// disconnectError ends a dialogue.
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

// applyFaults does what the manner says for a stage; done: the reply is given already.
func (sess *serverSession) applyFaults(stage string) (replied bool, err error) {
	behavior := sess.server.currentBehavior()
	if behavior.Delay > 0 {
		time.Sleep(behavior.Delay)
	}
	switch {
	case behavior.HangAt == stage && sess.injectFault(&behavior, "hangs", stage):
		io.Copy(io.Discard, sess.conn) // until the other side has had enough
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

// reply is stage, and the usual reply where the manner has none.
func (sess *serverSession) reply(stage, text string) (normal bool, err error) {
	replied, err := sess.applyFaults(stage)
	if err != nil || replied {
		return false, err
	}
	return true, sess.writeReply(text)
}

// run speaks SMTP until QUIT, then nil, or until the connection is lost.
func (sess *serverSession) run() error {
	if _, err := sess.applyFaults(stageConnect); err != nil {
		return err
	}
	banner := "220 " + sess.server.name + ".example ESMTP"
	if sess.fixup != nil {
		banner = "220 " + strings.Repeat("*", 30) + "2" + strings.Repeat("*", 12) + "0*" // what is left of it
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
	if sess.server.currentBehavior().MaxPerConn > 0 && sess.accepted >= sess.server.currentBehavior().MaxPerConn {
		sess.writeReply("421 4.7.0 enough for today")
		return disconnectError{io.EOF}
	}
	sess.reset()
	from := parsePath(arg)
	if n := numberFromSender(from); n > 0 {
		sess.server.mu.Lock()
		sess.record.messages = append(sess.record.messages, n)
		sess.server.mu.Unlock()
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

// isGreylisted reports whether the greylist keeps a recipient off.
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

// applyBodyFaults is the stage in the middle of a message. What is said there is an answer too
// many: the message is kept, and the other side has reason to think that it was not.
func (sess *serverSession) applyBodyFaults() error {
	replied, err := sess.applyFaults(stageBody)
	sess.repliedEarly = sess.repliedEarly || replied
	return err
}

// acceptMessage takes a message and says so.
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
