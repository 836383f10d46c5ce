package scenario

import (
	"bufio"
	"cmp"
	"crypto/tls"
	"io"
	"net"
	"net/textproto"
	"strconv"
	"strings"
	"time"
)

// The defaults of Postfix's smtpd_soft_error_limit, smtpd_hard_error_limit and smtpd_error_sleep_time.
const (
	softErrorLimit = 10
	hardErrorLimit = 20
	errorDelay     = time.Second
)

const (
	okReply      = "250 2.0.0 Ok"
	needMail     = "503 5.5.1 Error: need MAIL command"
	noRecipients = "554 5.5.1 Error: no valid recipients"
)

// segmentBytes is how much of a BDAT chunk is read at a time.
const segmentBytes = 1460

// session is one connection to a Server.
type session struct {
	server    *Server
	conn      net.Conn
	w         io.Writer // conn, or TLS on top of it
	r         *textproto.Reader
	number    int
	delivered int // messages
	bytes     int // of message data
	transfers int
	errors    int // since the last delivery
	transaction

	// These are guarded by Server.mu.
	opened    time.Duration
	beside    int // other open connections at that time
	drops     int // Server.drops at the start of its call; a later drop ends the connection at its next step
	isExcess  bool
	isTooSoon bool // it exceeded Scenario.ConnRate
	isRefused bool // see Connection.IsRefused
	isOpen    bool // admitted, and not yet closed
	isClosed  bool
}

type transaction struct {
	open           bool
	message        Message
	began          int      // see Event.Began
	received       int      // bytes of data that are not yet logged
	cutBy          Cause    // why the data was cut off
	named          []string // all recipients
	users          []string // accepted recipients
	reservedClient bool     // has passed Scenario.ClientRate
	reservedUser   bool     // has passed Scenario.UserRate
}

func (s *Server) newSession(conn net.Conn, drops int) *session {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &session{server: s, conn: conn, w: conn, r: textproto.NewReader(bufio.NewReader(conn)), number: len(s.sessions) + 1, drops: drops}
	s.sessions = append(s.sessions, c)
	return c
}

func (c *session) run() {
	defer c.conn.Close()
	c.server.admit(c)
	reply := cmp.Or(c.server.decide(c, Greeting), "220 customer.example ESMTP")
	for c.send(reply) {
		line, err := c.r.ReadLine()
		if err != nil {
			break
		}
		reply = c.handle(line)
	}
	c.endTransaction()
	c.server.release(c)
	tcp, ok := c.conn.(*net.TCPConn)
	if !ok {
		return
	}
	if reply == Reset {
		tcp.SetLinger(0)
		return
	}
	tcp.CloseWrite()
	io.Copy(io.Discard, tcp) // closing with unread input would reset the connection
}

// send sends a reply, and reports whether the session continues.
func (c *session) send(reply string) bool {
	if reply == Reset {
		return false
	}
	if c.server.scenario.ErrorLimits && reply[0] >= '4' {
		c.errors++
		if c.errors > softErrorLimit {
			c.server.sleep(errorDelay)
		}
	}
	_, err := io.WriteString(c.w, reply+"\r\n")
	if err != nil || reply[:3] == "421" || reply[:3] == "221" {
		return false
	}
	if c.errors >= hardErrorLimit {
		c.server.release(c) // the client need not wait for this reply
		return c.send(tooManyErrors)
	}
	return true
}

func (c *session) endTransaction() {
	c.server.endTransfer(c)
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	c.transaction = transaction{}
}

// handle executes a command and returns its reply.
func (c *session) handle(line string) string {
	verb, arg, _ := strings.Cut(line, " ")
	_, address, _ := strings.Cut(arg, "<")
	address, _, _ = strings.Cut(address, ">")
	switch verb {
	case "STARTTLS":
		return c.startTLS()
	case "EHLO", "LHLO":
		if c.server.scenario.LMTP != (verb == "LHLO") {
			return "500 5.5.1 Unknown command"
		}
		reply := "250-customer.example\r\n"
		if c.server.scenario.StartTLS && c.w == c.conn {
			reply += "250-STARTTLS\r\n"
		}
		if c.server.scenario.Pipelining {
			reply += "250-PIPELINING\r\n"
		}
		if c.server.scenario.Chunking {
			reply += "250-CHUNKING\r\n"
		}
		return reply + "250-DSN\r\n250-8BITMIME\r\n250 ENHANCEDSTATUSCODES"
	case "MAIL":
		_, id, _ := strings.Cut(arg, " ENVID=")
		id, _, _ = strings.Cut(id, " ")
		return c.mail(id)
	case "RCPT":
		return c.rcpt(address)
	case "DATA":
		return c.data()
	case "BDAT":
		return c.bdat(arg)
	case "RSET":
		c.endTransaction()
	case "QUIT":
		return "221 2.0.0 Bye"
	}
	return okReply
}

// startTLS also answers the next command, because the handshake has no reply of its own.
func (c *session) startTLS() string {
	c.send("220 2.0.0 Ready to start TLS")
	secure := tls.Server(c.conn, c.server.scenario.TLS)
	c.w = secure
	c.r = textproto.NewReader(bufio.NewReader(secure))
	line, err := c.r.ReadLine()
	if err != nil {
		return Reset
	}
	return c.handle(line)
}

func (c *session) mail(id string) string {
	if c.open {
		return "503 5.5.1 Error: nested MAIL command"
	}
	c.endTransaction()
	c.message = c.server.scenario.message(id)
	refusal := c.server.decide(c, Mail, c.message.Users...)
	c.open = refusal == ""
	return cmp.Or(refusal, okReply)
}

func (c *session) rcpt(address string) string {
	user, _, _ := strings.Cut(address, "@")
	c.named = append(c.named, user)
	if !c.open {
		return needMail
	}
	if refusal := c.server.decide(c, Rcpt, user); refusal != "" {
		return strings.ReplaceAll(refusal, "ADDRESS", address)
	}
	c.users = append(c.users, user)
	return okReply
}

// dataRefusal returns the reply that refuses the message data, or "".
func (c *session) dataRefusal() string {
	if !c.open {
		return needMail
	}
	if len(c.users) == 0 {
		return noRecipients
	}
	return c.server.decide(c, Data, c.users...)
}

func (c *session) data() string {
	if refusal := c.dataRefusal(); refusal != "" {
		return refusal
	}
	defer c.endTransaction()
	c.send("354 End data with <CR><LF>.<CR><LF>")
	for {
		line, err := c.r.R.ReadSlice('\n')
		if string(line) == ".\r\n" {
			break
		}
		if err != nil || !c.server.receive(c, len(line)) {
			return Reset
		}
	}
	c.server.endTransfer(c)
	return c.endOfData()
}

func (c *session) bdat(arg string) string {
	size, last, _ := strings.Cut(arg, " ")
	n, _ := strconv.Atoi(size)
	for n > 0 {
		read, err := c.r.R.Discard(min(n, segmentBytes))
		if err != nil || !c.server.receive(c, read) {
			return Reset
		}
		n -= read
	}
	if last == "" {
		return okReply
	}
	defer c.endTransaction()
	c.server.endTransfer(c)
	refusal := c.dataRefusal()
	if refusal == "" {
		return c.endOfData()
	}
	for i := 1; i < c.finalReplies() && !endsSession(refusal); i++ {
		c.send(refusal)
	}
	return refusal
}

// finalReplies returns the number of replies to the end of data. LMTP has one for each user (RFC 2033 section 4.2).
func (c *session) finalReplies() int {
	if c.server.scenario.LMTP {
		return len(c.users)
	}
	return 1
}

// endOfData sends the final replies except the last, which it returns.
func (c *session) endOfData() string {
	c.server.sleep(c.server.scenario.ScanTime)
	delivered := c.delivered + 1
	for i := 0; ; i++ {
		reply := cmp.Or(c.server.decide(c, EndOfData, c.users[i:]...), okReply)
		if reply == okReply {
			c.delivered = delivered
			c.errors = 0
		}
		if i == c.finalReplies()-1 || endsSession(reply) {
			return reply
		}
		if !c.send(reply) {
			return Reset
		}
	}
}
