package main

import (
	"bufio"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"
)

// arrival is a message at a customer's server.
type arrival struct {
	to                 string    // its first recipient
	serverIP, clientIP string    // addresses, without ports: of the server and of who brought it
	connectedAt        time.Time // its connection
	firstByteAt        time.Time // the first command, the first octets that the server sends
	doneAt             time.Time // its end
}

// customerServers are many customers' servers, which offer the same extensions. They
// throw the mail away.
type customerServers struct {
	extensions []string
	onMessage  func(arrival) // called for every message before it is answered
	listeners  []net.Listener
	wg         sync.WaitGroup

	mu     sync.Mutex // guards what follows
	conns  map[net.Conn]bool
	closed bool
}

// startCustomerServers listens on all the addresses.
func startCustomerServers(addrs []string, onMessage func(arrival), extensions ...string) (*customerServers, error) {
	cs := &customerServers{extensions: append(extensions, "8BITMIME"), onMessage: onMessage, conns: map[net.Conn]bool{}}
	for _, addr := range addrs {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			cs.stop()
			return nil, err
		}
		cs.listeners = append(cs.listeners, l)
		cs.wg.Go(func() { cs.serve(l) })
	}
	return cs, nil
}

func (cs *customerServers) serve(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		cs.mu.Lock()
		if cs.closed {
			c.Close()
		} else {
			cs.conns[c] = true
			cs.wg.Go(func() { cs.serveConn(c) })
		}
		cs.mu.Unlock()
	}
}

func (cs *customerServers) stop() {
	for _, l := range cs.listeners {
		l.Close()
	}
	cs.mu.Lock()
	cs.closed = true
	for c := range cs.conns {
		c.Close()
	}
	cs.mu.Unlock()
	cs.wg.Wait()
}

// customerSession is one connection.
type customerSession struct {
	servers *customerServers
	r       *bufio.Reader
	w       *bufio.Writer
	current arrival
}

func (cs *customerServers) serveConn(c net.Conn) {
	defer func() {
		c.Close()
		cs.mu.Lock()
		delete(cs.conns, c)
		cs.mu.Unlock()
	}()
	s := customerSession{servers: cs, w: bufio.NewWriter(c), current: arrival{connectedAt: time.Now(), serverIP: hostOf(c.LocalAddr()), clientIP: hostOf(c.RemoteAddr())}}
	s.r = bufio.NewReaderSize(flushingReader{c, s.w}, 16<<10)
	s.reply("220 customer.example ESMTP")
	for {
		line, err := s.r.ReadString('\n')
		if s.current.firstByteAt.IsZero() {
			s.current.firstByteAt = time.Now()
		}
		if err != nil || !s.handleCommand(strings.TrimRight(line, "\r\n")) {
			s.w.Flush()
			return
		}
	}
}

func hostOf(a net.Addr) string {
	host, _, _ := strings.Cut(a.String(), ":")
	return host
}

// reply gives a reply; replies to commands that came together leave together.
func (s *customerSession) reply(text string) { s.w.WriteString(text + "\r\n") }

// flushingReader reads from a connection when nothing that was read before is left. Replies
// leave first, for a server "MUST send all pending responses immediately whenever the
// local TCP input buffer is emptied" (RFC 2920 section 3.2). One that waited for the
// rest of a body instead would answer a whole window at once, and leave the line idle
// for a round trip after each.
type flushingReader struct {
	c net.Conn
	w *bufio.Writer
}

func (r flushingReader) Read(b []byte) (int, error) {
	if err := r.w.Flush(); err != nil {
		return 0, err
	}
	return r.c.Read(b)
}

// handleCommand answers one; false: the conversation is over.
func (s *customerSession) handleCommand(line string) bool {
	verb, arg, _ := strings.Cut(line, " ")
	switch strings.ToUpper(verb) {
	case "EHLO":
		s.reply("250-customer.example\r\n250-" + strings.Join(s.servers.extensions, "\r\n250-") + "\r\n250 ENHANCEDSTATUSCODES")
	case "MAIL":
		s.current.to = ""
		s.reply("250 2.1.0 ok")
	case "RCPT":
		if s.current.to == "" {
			s.current.to = between(arg, '<', '>')
		}
		s.reply("250 2.1.5 ok")
	case "DATA":
		s.reply("354 go ahead")
		if !s.skipData() {
			return false
		}
		s.acceptMessage()
	case "BDAT":
		size, last, _ := strings.Cut(arg, " ")
		n, err := strconv.Atoi(size)
		if err != nil {
			return false
		}
		if _, err := s.r.Discard(n); err != nil {
			return false
		}
		if last == "" {
			s.reply("250 2.0.0 ok")
		} else {
			s.acceptMessage()
		}
	case "QUIT":
		s.reply("221 2.0.0 bye")
		return false
	default:
		s.reply("250 2.0.0 ok")
	}
	return true
}

func (s *customerSession) acceptMessage() {
	s.current.doneAt = time.Now()
	s.servers.onMessage(s.current)
	s.reply("250 2.0.0 kept")
}

// skipData reads a message to its final dot.
func (s *customerSession) skipData() bool {
	atLineStart := true // what was read last ended with its line
	for {
		b, err := s.r.ReadSlice('\n')
		if err != nil && err != bufio.ErrBufferFull {
			return false
		}
		if atLineStart && string(b) == ".\r\n" {
			return true
		}
		atLineStart = err == nil
	}
}

// between is what stands between two characters, or nothing.
func between(s string, left, right byte) string {
	i := strings.IndexByte(s, left)
	j := strings.IndexByte(s, right)
	if i < 0 || j < i {
		return ""
	}
	return s[i+1 : j]
}
